//! Answers one planning question on behalf of a server, which has spawned this process for `GET /api/v1/plan`.

use super::progress::PlanProgressBar;
use super::simulation::StudyArgs;
use super::text_report;
use crate::server_errors::from_plan;
use std::time::Duration;
use tidegate_api::{PlanAnswer, PlanOrder, PlanPoint, PlanReply};
use tidegate_client::{Client, ServerTrust, Servers};
use tidegate_console::error::CliError;
use tidegate_console::output;
use tidegate_planner::back_test::BackTest;
use tidegate_planner::question::{CurvePoint, Question};
use tidegate_study::{ReportDepth, Sizes, Study};

/// The nice value of the planner process, which gives it a lower CPU priority than controllers and runs.
const NICENESS: i32 = 10;

pub(crate) fn run() -> Result<(), CliError> {
    let order = serde_json::from_reader(std::io::stdin()).map_err(anyhow::Error::from)?;
    rustix::process::nice(NICENESS).map_err(anyhow::Error::from)?;
    let reply = match run_order(order) {
        Ok(result) => PlanReply::Answer(Box::new(result)),
        Err(CliError::Usage(why)) => PlanReply::Refused(why),
        Err(error) => return Err(error),
    };
    output::print_line(&serde_json::json!(reply).to_string())
}

fn run_order(order: PlanOrder) -> Result<PlanAnswer, CliError> {
    let question = order.question.parse::<Question>().map_err(|error| CliError::Usage(error.to_string()))?;
    let client = Client::of(Servers::new(vec![order.server])?, Some(order.token));
    let client = client.trusting(ServerTrust::Ca(order.authority))?.in_workspace(Some(order.workspace));
    let mut study = Study::from_cluster(
        &client,
        Duration::from_secs(order.seconds),
        Sizes::new(None).map_err(from_plan)?,
    )
    .map_err(from_plan)?;
    let progress = PlanProgressBar::begin()?;
    let settings = StudyArgs::default().settings(&progress);
    let results = study.solve_questions(&[question], &settings).map_err(from_plan)?;
    let report = study.report(results, ReportDepth::Recommendations, &settings).map_err(from_plan)?;
    let result = report.answers.first().filter(|_| report.is_complete).ok_or(CliError::Interrupted)?;
    let point = |point: &CurvePoint| PlanPoint {
        what: point.what.clone(),
        cost_per_month: point.cost_per_month,
        wait_seconds: point.wait_seconds,
        is_answer: point.is_answer,
    };
    let failures = report.back_test.iter().flat_map(BackTest::list_failures);
    Ok(PlanAnswer {
        sentence: result.headline.sentence.clone(),
        caveats: failures.chain(result.headline.details.clone()).chain(result.caveats.clone()).collect(),
        commands: result.best.iter().flat_map(|best| best.commands.clone()).collect(),
        curve_shows: result.curve_shows.clone(),
        curve: result.curve.iter().map(point).collect(),
        report: text_report::summary(&report),
    })
}
