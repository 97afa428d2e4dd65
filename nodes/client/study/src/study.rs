//! The study: jobs that are simulated on one or more sets of pools.

use crate::error::PlanError;
use crate::file::{ReadFile, read_scenario};
use crate::history::History;
use crate::one_pool::OnePool;
use crate::policy::PlannedPolicy;
use crate::sizes::Sizes;
use crate::{caution, trace};
use std::path::Path;
use std::time::Duration;
use tidegate_client::Client;
use tidegate_planner::Micros;
use tidegate_planner::back_test::RecordedNodes;
use tidegate_planner::policies::Policy;
use tidegate_planner::question::{Question, exact_span};
use tidegate_planner::scenario::{Checkpoints, Scenario, Seeds};
use tidegate_planner::study::{Case, Jobs, SimulatedBy, StudyWorkload};
use tidegate_planner::workload::{TraceOptions, Workload, WorkloadJob};
use tidegate_spec::PlanSpec;

/// The cases to simulate, each a workload on a set of pools, with the assumptions that a reader of the report must
/// know.
pub struct Study {
    pub(crate) title: String,
    /// A description of where the jobs come from.
    pub(crate) source: String,
    pub(crate) origin: StudyOrigin,
    /// The cases to simulate; never empty. The first is the baseline that the others are compared with.
    pub(crate) cases: Vec<Case>,
    pub(crate) sizes: Sizes,
    pub(crate) seeds: Seeds,
    pub(crate) assumptions: Vec<String>,
}

/// The source of a study's pools.
pub(crate) enum StudyOrigin {
    File(Box<PlanSpec>),
    Options(OnePool),
    /// A real cluster. The jobs ran on its pools, so predictions can be compared with what happened.
    Cluster {
        recorded: Option<RecordedNodes>,
    },
}

impl Study {
    /// Creates a study from the scenario file at `path`, with its variations.
    pub fn from_file(path: &Path, sizes: Sizes) -> Result<Study, PlanError> {
        let ReadFile { title, spec, cases, seeds } = read_scenario(path, &sizes)?;
        sizes.check_prices(&cases)?;
        let assumptions = match &cases[0].jobs.source {
            StudyWorkload::Trace(workload) => workload.notes.clone(),
            StudyWorkload::Drawn(_) => {
                vec!["The jobs were drawn at random; each seed has others.".to_owned()]
            }
        };
        let source = file_name(path);
        let title = title.unwrap_or_else(|| format!("Plan for {source}"));
        let origin = StudyOrigin::File(Box::new(spec));
        Ok(Study { title, source, origin, cases, sizes, seeds, assumptions })
    }

    /// Creates a study that replays the trace at `path` on one pool. The `questions` must be able to choose whatever
    /// `pool` leaves open.
    pub fn from_trace(
        path: &Path,
        options: &TraceOptions,
        pool: OnePool,
        questions: &[Question],
        sizes: Sizes,
    ) -> Result<Study, PlanError> {
        let mut workload = trace::read_file(path, options)?;
        let (scenario, mut assumptions) = pool.build_scenario(&mut workload, &sizes, questions)?;
        assumptions.extend(workload.notes.iter().cloned());
        let name = format!("{} nodes", scenario.pools[0].max_nodes);
        let cases = vec![replay(name, scenario, workload)];
        sizes.check_prices(&cases)?;
        let source = file_name(path);
        let title = format!("Plan for {source}");
        let origin = StudyOrigin::Options(pool);
        let mut study = Study { title, source, origin, cases, sizes, seeds: Seeds::default(), assumptions };
        study.assume_checkpoints();
        Ok(study)
    }

    /// Creates a study that replays a cluster's runs of the last `span` on its current pools.
    pub fn from_cluster(client: &Client, span: Duration, sizes: Sizes) -> Result<Study, PlanError> {
        let History { workload, scenario, mut assumptions, recorded } = History::read(client, span, &sizes)?;
        assumptions.extend(workload.notes.iter().cloned());
        let cases = vec![replay("today".to_owned(), scenario, workload)];
        let title = "Plan for this cluster".to_owned();
        sizes.check_prices(&cases)?;
        let source =
            format!("the last {} of {}", exact_span(Micros::seconds(span.as_secs())), client.server());
        let origin = StudyOrigin::Cluster { recorded };
        let mut study = Study { title, source, origin, cases, sizes, seeds: Seeds::default(), assumptions };
        study.assume_checkpoints();
        Ok(study)
    }

    /// Adds a case that is the first case with the policy in `file` applied, which may be a directory.
    /// Returns notes on what the plan leaves out of it.
    pub fn add_policy(&mut self, file: &Path) -> Result<Vec<String>, PlanError> {
        let today = &self.cases[0];
        let sizes = match &self.origin {
            StudyOrigin::Options(pool) if pool.nodes.is_none() => return Err(PlanError::PolicyWithoutNodes),
            StudyOrigin::Options(_) => None,
            StudyOrigin::File(_) | StudyOrigin::Cluster { .. } => Some(&self.sizes),
        };
        let mut policy = PlannedPolicy::read(file)?;
        let mut case = Case {
            name: file.display().to_string(),
            scenario: policy.apply(&today.scenario, sizes)?,
            ..today.clone()
        };
        policy.assign_teams(&mut case.jobs.source);
        self.cases.push(case);
        self.title = format!("{} against today's pools", file.display());
        self.assume_checkpoints();
        self.assumptions.extend(policy.notes.iter().cloned());
        Ok(policy.notes)
    }

    /// Lets recorded jobs save checkpoints if a policy, or a run that may be resized or moved, depends on them. They then do so in every case, so that the cases can be
    /// compared. A scenario file says itself whether its jobs save.
    fn assume_checkpoints(&mut self) {
        let may_move = |job: &WorkloadJob| {
            job.range.is_some()
                || job.rental.as_ref().is_some_and(|wish| wish.resumes || wish.deadline.is_some())
        };
        let has_movers = |case: &Case| match &case.jobs.source {
            StudyWorkload::Trace(trace) => trace.jobs.iter().any(may_move),
            StudyWorkload::Drawn(_) => false,
        };
        let needs_them = |case: &Case| {
            case.scenario.checkpoints.is_none()
                && (case.scenario.depends_on_checkpoints() || has_movers(case))
        };
        if !matches!(self.origin, StudyOrigin::File(_)) && self.cases.iter().any(needs_them) {
            self.cases.iter_mut().for_each(|case| case.scenario.checkpoints = Some(Checkpoints::ASSUMED));
            let note = match &self.cases[0].jobs.source {
                StudyWorkload::Trace(trace) => trace.describe_saves(),
                StudyWorkload::Drawn(_) => Checkpoints::ASSUMPTION,
            };
            self.assumptions.push(note.to_owned());
        }
    }

    /// Adds a case in which the reference `policy` schedules the first case.
    pub fn compare_with(&mut self, policy: Policy) {
        self.cases.push(Case { by: SimulatedBy::Reference(policy), ..self.cases[0].clone() });
    }
}

/// Builds a case that replays recorded jobs at their recorded load, on a cluster that is empty at first.
fn replay(name: String, mut scenario: Scenario, workload: Workload) -> Case {
    caution::warm_up(&mut scenario, &workload);
    let jobs = Jobs { source: StudyWorkload::Trace(workload.into()), load: 100 };
    Case { name, by: SimulatedBy::Tidegate, scenario, jobs }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).display().to_string()
}
