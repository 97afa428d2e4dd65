//! `tidegate plan` simulates a workload in virtual time, and reports the capacity that it would need, how long it would
//! wait, and what it would cost.

pub(crate) mod for_server;
mod nodes;
mod operands;
mod progress;
mod reports;
mod result_files;
mod simulation;
mod text_report;
mod trace;

use crate::server_errors::from_plan;
use clap::{ArgGroup, Args};
use nodes::NodeArgs;
use operands::PlanOperands;
pub(crate) use operands::escape_questions;
use progress::PlanProgressBar;
use reports::ReportArgs;
use simulation::StudyArgs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::OutputFormat;
use tidegate_planner::policies::Policy;
use tidegate_planner::question::Question;
use tidegate_study::{ReportDepth, Sizes, Study, list_named_files};
use trace::TraceArgs;

#[derive(Debug, Args)]
#[command(after_help = operands::help())]
#[command(group = ArgGroup::new("workload").args(["against", "from_cluster", "trace", "asked"]).multiple(true))]
pub(crate) struct PlanArgs {
    /// Scenario file (.yml), and questions such as `p90 wait < 1h`; `tidegate help plan` lists them all
    #[arg(value_name = "FILE|QUESTION")]
    asked: Vec<String>,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    nodes: NodeArgs,
    /// Simulate this much of the cluster's history, such as `30d`, with its current pools, quotas and policies
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg, conflicts_with_all = ["trace", "nodes", "against"])]
    from_cluster: Option<Duration>,
    /// File or directory of policy to evaluate before you apply it, against a history, a trace or a scenario; compares waits, cost and
    /// interruptions by team
    #[arg(long, value_name = "FILE", requires = "workload")]
    policy: Option<PathBuf>,
    /// Evaluate the policy against this much of the cluster's history, such as `7d`
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg, requires = "policy", conflicts_with_all = ["trace", "nodes"])]
    against: Option<Duration>,
    /// File with prices that replace those of the catalogue: a line such as `Standard_D4s_v5: 0.15` for each size, or
    /// `Standard_D4s_v5: {low_priority: 0.02, reserved: 0.12, owned: 0.07}`, in dollars an hour
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
    /// Write the recommended pools and quotas to this new directory, for `tidegate apply`
    #[arg(long = "out", value_name = "DIR")]
    write: Option<PathBuf>,
    /// Also simulate the jobs by a reference policy, such as easy or conservative; can be repeated
    #[arg(long, value_name = "POLICY")]
    compare_with: Vec<Policy>,
    /// Also show the commands that apply a result, its alternatives, and the inputs and assumptions
    #[arg(long)]
    details: bool,
    #[command(flatten)]
    simulation: StudyArgs,
    #[command(flatten)]
    reports: ReportArgs,
}

impl PlanArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let PlanOperands { scenario, questions } = PlanOperands::read(&self.asked)?;
        let mut inputs =
            scenario.as_deref().map(list_named_files).transpose().map_err(from_plan)?.unwrap_or_default();
        inputs.extend(
            [&scenario, &self.trace.trace, &self.prices, &self.policy].into_iter().flatten().cloned(),
        );
        self.reports.check(&inputs)?;
        self.write.iter().try_for_each(|folder| result_files::check(folder, questions.len()))?;
        let mut study = self.study(scenario.as_deref(), &questions, global)?;
        if let Some(file) = &self.policy {
            study.add_policy(file).map_err(from_plan)?.into_iter().for_each(tidegate_console::output::note);
        }
        for policy in &self.compare_with {
            study.compare_with(*policy);
        }
        let progress = PlanProgressBar::begin()?;
        let settings = self.simulation.settings(&progress);
        let results = study.solve_questions(&questions, &settings).map_err(from_plan)?;
        let report = study.report(results, self.depth(&questions), &settings).map_err(from_plan)?;
        self.reports.write(&report, |to| Ok(study.write_jobs(to, &settings)?))?;
        for (folder, result) in self.write.iter().zip(&report.answers) {
            result_files::write(folder, result, global)?;
        }
        let headlines: String = report.answers.iter().map(|result| result.headline() + "\n").collect();
        let is_brief = !self.details && !questions.is_empty() && !self.compares_plans();
        let rest = if is_brief { text_report::brief } else { text_report::summary };
        format.print(&report, |report| format!("{headlines}{}", rest(report)))?;
        if report.is_complete { Ok(()) } else { Err(CliError::Interrupted) }
    }

    /// Returns how detailed the report must be for the given options and `questions`. Simulations are slow, so only
    /// those whose results are shown are run.
    fn depth(&self, questions: &[Question]) -> ReportDepth {
        if self.reports.are_wanted() {
            ReportDepth::Steps
        } else if questions.is_empty() || self.compares_plans() {
            ReportDepth::Plans
        } else {
            ReportDepth::Recommendations
        }
    }

    /// Returns whether an option adds a plan to compare with.
    fn compares_plans(&self) -> bool {
        self.policy.is_some() || !self.compare_with.is_empty()
    }

    /// Returns the length of the cluster's history to simulate, or `None` if the history is not used.
    fn span(&self) -> Option<Duration> {
        self.from_cluster.or(self.against)
    }

    fn study(
        &self,
        scenario: Option<&Path>,
        questions: &[Question],
        global: &GlobalOptions,
    ) -> Result<Study, CliError> {
        let sizes =
            Sizes::new(self.prices.as_deref()).map_err(from_plan)?.choosing_from(self.nodes.sizes.clone());
        if let Some(path) = scenario {
            if self.trace.trace.is_some() || self.nodes.are_given() || self.span().is_some() {
                let what = "a scenario file says itself which jobs and pools there are; leave out --trace, --from-cluster, --nodes, --size, --spot and --paid";
                return Err(CliError::Usage(what.to_owned()));
            }
            return Study::from_file(path, sizes).map_err(from_plan);
        }
        if let Some(span) = self.span() {
            if self.nodes.are_given() {
                let what =
                    "the cluster says itself which pools there are; leave out --size, --spot and --paid";
                return Err(CliError::Usage(what.to_owned()));
            }
            return Study::from_cluster(&global.client()?, span, sizes).map_err(from_plan);
        }
        let Some(trace) = &self.trace.trace else {
            let what = "say what to plan for: --from-cluster 30d, --trace FILE, or a scenario file";
            return Err(CliError::Usage(what.to_owned()));
        };
        Study::from_trace(trace, &self.trace.options(), self.nodes.pool(), questions, sizes)
            .map_err(from_plan)
    }
}
