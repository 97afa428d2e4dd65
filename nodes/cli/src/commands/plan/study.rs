//! Simulates what was asked for, and makes the report.

use super::caution;
use super::file::{ReadFile, read_scenario};
use super::history::History;
use super::policy::with_pool_file;
use super::progress::PlanProgressBar;
use super::sizes::Sizes;
use crate::error::CliError;
use clap::Args;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;
use tidegate_client::Client;
use tidegate_planner::Micros;
use tidegate_planner::back_test::{BackTest, RecordedNodes, back_test};
use tidegate_planner::cluster::{CostWindow, SimulationProgress, simulate};
use tidegate_planner::question::{Answer, exact_span};
use tidegate_planner::report::{JOB_COLUMNS, JobsPart, PlanPart, PlanReport, StepPart, WindowPart, job_rows};
use tidegate_planner::scenario::{Scenario, Seeds};
use tidegate_planner::study::{
    Case, Jobs, MissingTimeLimits, Simulated, SimulatedBy, StudyWorkload, simulate_cases, steps,
};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::time::Millis;

#[derive(Debug, Args)]
pub(super) struct StudyArgs {
    /// Number of simulations, each with different random boot times and evictions [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    seeds: Option<u32>,
    /// First random seed; the same seeds give the same results [default: 1]
    #[arg(long, value_name = "SEED")]
    first_seed: Option<u64>,
    /// Number of simulations at the same time [default: one for each CPU core]
    #[arg(long, value_name = "T", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
}

impl StudyArgs {
    /// The options come before what the scenario says.
    pub(super) fn seeds(&self, of_scenario: Option<Seeds>) -> Seeds {
        let seeds = of_scenario.unwrap_or_default();
        Seeds { first: self.first_seed.unwrap_or(seeds.first), count: self.seeds.unwrap_or(seeds.count) }
    }

    pub(super) fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.threads.map_or_else(cores, usize::from)
    }
}

/// What is simulated, and what its reader must know.
pub(super) struct Study {
    pub(super) title: String,
    /// Where the jobs come from.
    pub(super) source: String,
    /// At least one. The first is what the others are compared with.
    pub(super) cases: Vec<Case>,
    pub(super) seeds: Option<Seeds>,
    pub(super) assumptions: Vec<String>,
    /// The jobs ran on these pools, so that predictions can be compared with what happened.
    pub(super) has_history: bool,
    /// What the cluster knows of the time of its nodes.
    pub(super) recorded: Option<RecordedNodes>,
}

impl Study {
    pub(super) fn of_file(path: &Path, sizes: &Sizes) -> Result<Study, CliError> {
        let ReadFile { title, cases, seeds } = read_scenario(path, sizes)?;
        let name = path.file_name().map_or_else(String::new, |name| name.display().to_string());
        let notes = match cases.first().map(|case| &case.jobs.source) {
            Some(StudyWorkload::Trace(workload)) => workload.notes.clone(),
            _ => vec!["The jobs were drawn at random; each seed has others.".to_owned()],
        };
        let title = title.unwrap_or_else(|| format!("Plan for {name}"));
        Ok(Study {
            title,
            source: name,
            cases,
            seeds,
            assumptions: notes,
            has_history: false,
            recorded: None,
        })
    }

    /// The runs of a cluster on its pools, and on those of a pool file.
    pub(super) fn of_cluster(
        client: &Client,
        span: Duration,
        policy: Option<&Path>,
        sizes: &Sizes,
    ) -> Result<Study, CliError> {
        let History { workload, mut scenario, mut assumptions, recorded } =
            History::read(client, span, sizes)?;
        caution::warm_up(&mut scenario, &workload);
        assumptions.extend(workload.notes.iter().cloned());
        let jobs = Jobs { source: StudyWorkload::Trace(workload.into()), load: 100 };
        let today = Case { name: "today".to_owned(), by: SimulatedBy::Tidegate, scenario, jobs };
        let change = |file: &Path| {
            let scenario = with_pool_file(&today.scenario, file, sizes)?;
            Ok::<_, CliError>(Case { name: file.display().to_string(), scenario, ..today.clone() })
        };
        let changed = policy.map(change).transpose()?;
        let source =
            format!("the last {} of {}", exact_span(Micros::seconds(span.as_secs())), client.server());
        let title = match &changed {
            Some(changed) => format!("{} against today's pools", changed.name),
            None => "Plan for this cluster".to_owned(),
        };
        let cases = std::iter::once(today).chain(changed).collect();
        Ok(Study { title, source, cases, seeds: None, assumptions, has_history: true, recorded })
    }

    /// What the planner predicts for the recorded runs. Nothing is left to chance, and each run comes when it came.
    fn back_test(&self, workload: &Workload) -> Result<Option<BackTest>, CliError> {
        if !self.has_history {
            return Ok(None);
        }
        let scenario = Scenario { shake: Millis(0), ..self.cases[0].scenario.clone() };
        let outcome = simulate(workload, &scenario, 1, &|_| ControlFlow::Continue(()));
        let outcome = outcome.map_err(|error| CliError::Usage(error.to_string()))?;
        let nodes = self.recorded.as_ref().map(|recorded| recorded.compare(&scenario, &outcome));
        Ok(back_test(workload, &outcome).map(|test| BackTest { nodes, ..test }))
    }

    /// Writes what became of each job in each plan, with the first seed. The jobs of all plans would not fit into memory
    /// together, so each plan is simulated again.
    pub(super) fn write_jobs(
        &self,
        mut to: &mut dyn Write,
        options: &StudyArgs,
        progress: &PlanProgressBar,
    ) -> anyhow::Result<()> {
        let seed = options.seeds(self.seeds).first;
        let cases: Vec<&Case> = self.cases.iter().filter(|case| case.by == SimulatedBy::Tidegate).collect();
        writeln!(to, "{JOB_COLUMNS}")?;
        for (at, case) in cases.iter().enumerate() {
            let workload = case.jobs.of_seed(seed)?;
            let watch = |now: SimulationProgress| {
                progress.tell((at as f64 + now.done as f64 / now.jobs.max(1) as f64) / cases.len() as f64)
            };
            let outcome = simulate(&workload, &case.scenario, seed, &watch);
            progress.end();
            job_rows(&mut to, case, &workload, &outcome?)?;
        }
        Ok(())
    }

    /// What time limits would save, if many jobs of the first plan have none and wait for it.
    fn time_limits(
        &self,
        workload: &Workload,
        base: &Simulated,
        progress: &PlanProgressBar,
    ) -> Result<Option<String>, CliError> {
        let Some(missing) = MissingTimeLimits::of(&self.cases[0], workload) else { return Ok(None) };
        let Some((case, first)) = missing.case(base).zip(base.seeds.first()) else { return Ok(None) };
        let with = simulate_cases(&[case], Seeds { first: *first, count: 1 }, 1, &|done| progress.tell(done));
        progress.end();
        let with = with.map_err(|error| CliError::Usage(error.to_string()))?;
        Ok(with.first().and_then(|with| missing.saving(base, with)))
    }

    /// Simulates the cases if `simulations` says so, and steps of the first one too if `with_steps` does. The report has the answers in
    /// any case.
    pub(super) fn report(
        &self,
        options: &StudyArgs,
        answers: Vec<Answer>,
        (simulations, with_steps): (bool, bool),
        progress: &PlanProgressBar,
    ) -> Result<PlanReport, CliError> {
        let seeds = options.seeds(self.seeds);
        let cases = if simulations { &self.cases[..] } else { &[] };
        // What one node more or less would change is only in reports, since it takes several times as many simulations.
        let steps = if with_steps { steps(&self.cases[0]) } else { Vec::new() };
        let all = [cases, &steps].concat();
        let simulated = if simulations {
            simulate_cases(&all, seeds, options.threads(), &|done| progress.tell(done))
        } else {
            Ok(Vec::new())
        };
        progress.end();
        let simulated = simulated.map_err(|error| CliError::Usage(error.to_string()))?;
        // The jobs of the first seed stand for all of them.
        let workload =
            self.cases[0].jobs.of_seed(seeds.first).map_err(|error| CliError::Usage(error.to_string()))?;
        let base = simulated.first();
        let part =
            |(at, (case, simulated))| PlanPart::of(case, simulated, base.filter(|_| at > 0), workload.begins);
        let mut plans: Vec<PlanPart> = cases.iter().zip(&simulated).enumerate().map(part).collect();
        let mut assumptions = self.assumptions.clone();
        assumptions.extend(caution::not_judged(&self.cases[0].scenario, &workload));
        assumptions.extend(plans.first().and_then(|plan| caution::longer_waits(&workload, plan)));
        if let Some((base, verdict)) = base.zip(plans.first_mut().and_then(|plan| plan.verdict.as_mut())) {
            verdict.binds.extend(self.time_limits(&workload, base, progress)?);
        } else {
            let window = CostWindow::of(&workload, &self.cases[0].scenario);
            assumptions.push(WindowPart::of(window, workload.begins).in_words());
            let missing = MissingTimeLimits::of(&self.cases[0], &workload);
            assumptions
                .extend(missing.map(|missing| missing.fact() + " `--report` says what limits would save."));
        }
        let of_steps = steps.iter().zip(simulated.iter().skip(cases.len()));
        let step =
            |(step, simulated): (&Case, &Simulated)| Some(StepPart::of(step.name.clone(), simulated, base?));
        Ok(PlanReport {
            title: self.title.clone(),
            is_complete: !progress.is_interrupted(),
            seeds: base.map(|simulated| simulated.seeds.clone()).unwrap_or_default(),
            jobs: JobsPart::of(self.source.clone(), &workload)
                .simulated_in(cases.first().map(|case| &case.scenario), &workload),
            back_test: self.back_test(&workload)?,
            answers,
            plans,
            steps: of_steps.filter_map(step).collect(),
            assumptions,
        })
    }
}
