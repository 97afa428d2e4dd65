//! `tidegate plan` simulates a workload in virtual time, and says what it would need, wait and cost.

mod answer_files;
mod ask;
mod boots;
mod caution;
mod evictions;
mod file;
pub(crate) mod for_server;
mod history;
mod node_time;
mod nodes;
mod policy;
mod printed;
mod progress;
mod reports;
mod sizes;
mod study;
mod trace;
mod turnaround;

use crate::duration::duration;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::OutputFormat;
pub(crate) use ask::mark_questions;
use ask::{Asked, Choosing};
use clap::Args;
use nodes::NodeArgs;
use progress::PlanProgressBar;
use reports::ReportArgs;
use sizes::Sizes;
use std::path::{Path, PathBuf};
use std::time::Duration;
use study::{Study, StudyArgs};
use tidegate_planner::policies::Policy;
use tidegate_planner::question::Question;
use tidegate_planner::study::{Case, Jobs, SimulatedBy, StudyWorkload};
use trace::TraceArgs;

#[derive(Debug, Args)]
#[command(after_help = ask::help())]
pub(crate) struct PlanArgs {
    /// Scenario file (.yml), and questions such as `p90 wait < 1h`; `tidegate help plan` lists them all
    #[arg(value_name = "FILE|QUESTION")]
    asked: Vec<String>,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    nodes: NodeArgs,
    /// Simulate this much of the cluster's history, such as `30d`, with its current pools, quotas and policies
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with_all = ["trace", "nodes", "against"])]
    from_cluster: Option<Duration>,
    /// Pool file to evaluate before you apply it; compares waits, cost and interruptions by team
    #[arg(long, value_name = "FILE", requires = "against")]
    policy: Option<PathBuf>,
    /// Evaluate the policy against this much of the cluster's history, such as `7d`
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "policy", conflicts_with_all = ["trace", "nodes"])]
    against: Option<Duration>,
    /// File with prices that replace those of the catalogue: a line such as `Standard_D4s_v5: 0.15` for each size, or
    /// `Standard_D4s_v5: {low_priority: 0.02, reserved: 0.12, owned: 0.07}`, in dollars an hour
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
    /// Write the recommended pools and quotas to this new directory, for `tidegate apply`
    #[arg(long = "out", alias = "write", value_name = "DIR")]
    write: Option<PathBuf>,
    /// Also simulate the jobs by a reference policy, such as easy or conservative; can be repeated
    #[arg(long, value_name = "POLICY")]
    compare_with: Vec<Policy>,
    #[command(flatten)]
    simulation: StudyArgs,
    #[command(flatten)]
    reports: ReportArgs,
}

impl PlanArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let Asked { scenario, questions } = Asked::read(&self.asked)?;
        let mut inputs = scenario.as_deref().map(file::named_files).transpose()?.unwrap_or_default();
        inputs.extend(
            [&scenario, &self.trace.trace, &self.prices, &self.policy].into_iter().flatten().cloned(),
        );
        self.reports.check(&inputs)?;
        self.write.iter().try_for_each(|folder| answer_files::check(folder, questions.len()))?;
        let sizes = Sizes::new(self.prices.as_deref())?;
        let mut study = self.study(scenario.as_deref(), (&sizes, &questions), global)?;
        sizes.check_prices(&study.cases)?;
        let base = study.cases.first().cloned();
        let reference = |policy: &Policy| Some(Case { by: SimulatedBy::Reference(*policy), ..base.clone()? });
        study.cases.extend(self.compare_with.iter().filter_map(reference));
        let progress = PlanProgressBar::begin()?;
        let choosing = Choosing { nodes: &self.nodes, sizes: &sizes, file: scenario.as_deref() };
        let answers = ask::answers(&questions, (&mut study, &choosing), &self.simulation, &progress)?;
        // Simulations of the whole workload take longer than an answer, so they are made only if there is something to show.
        let simulations = questions.is_empty() || self.reports.are_wanted() || !self.compare_with.is_empty();
        let report =
            study.report(&self.simulation, answers, (simulations, self.reports.are_wanted()), &progress)?;
        self.reports.write(&report, |to| study.write_jobs(to, &self.simulation, &progress))?;
        for (folder, answer) in self.write.iter().zip(&report.answers) {
            answer_files::write(folder, answer, global)?;
        }
        let headlines: String = report.answers.iter().map(|answer| answer.headline() + "\n").collect();
        format.print(&report, |report| format!("{headlines}{}", printed::summary(report)))?;
        if report.is_complete { Ok(()) } else { Err(CliError::Interrupted) }
    }

    /// How much of the cluster's history is simulated.
    fn span(&self) -> Option<Duration> {
        self.from_cluster.or(self.against)
    }

    fn study(
        &self,
        scenario: Option<&Path>,
        (sizes, questions): (&Sizes, &[Question]),
        global: &GlobalOptions,
    ) -> Result<Study, CliError> {
        if let Some(path) = scenario {
            let others = [self.trace.trace.is_some(), self.nodes.are_given(), self.span().is_some()];
            if others.contains(&true) {
                let what = "a scenario file says itself which jobs and pools there are; leave out --trace, --from-cluster, --nodes, --size, --spot and --paid";
                return Err(CliError::Usage(what.to_owned()));
            }
            return Study::of_file(path, sizes);
        }
        if let Some(span) = self.span() {
            if self.nodes.are_given() {
                let what =
                    "the cluster says itself which pools there are; leave out --size, --spot and --paid";
                return Err(CliError::Usage(what.to_owned()));
            }
            return Study::of_cluster(&global.client()?, span, self.policy.as_deref(), sizes);
        }
        if self.trace.trace.is_none() {
            let what = "say what to plan for: --from-cluster 30d, --trace FILE, or a scenario file";
            return Err(CliError::Usage(what.to_owned()));
        }
        let (source, workload) = self.trace.read()?;
        let (mut scenario, mut assumptions) = self.nodes.scenario(&workload, sizes, questions)?;
        caution::warm_up(&mut scenario, &workload);
        assumptions.extend(workload.notes.iter().cloned());
        let name =
            scenario.pools.first().map_or_else(String::new, |pool| format!("{} nodes", pool.max_nodes));
        let jobs = Jobs { source: StudyWorkload::Trace(workload.into()), load: 100 };
        let cases = vec![Case { name, by: SimulatedBy::Tidegate, scenario, jobs }];
        Ok(Study {
            title: format!("Plan for {source}"),
            source,
            cases,
            seeds: None,
            assumptions,
            has_history: false,
            recorded: None,
        })
    }
}
