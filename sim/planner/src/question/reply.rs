//! Answers a question: validates it, and runs a search for each set of pools that is worth trying.

use std::collections::BTreeSet;

use super::add_servers::{AddedServers, add_servers};
use super::answer::Answer;
use super::answer::policies::compare_policies;
use super::answer::servers::rank_servers;
use super::baseline::{UnlimitedBaseline, measure_baseline, pools_with_jobs};
use super::change_quota::ChangedQuota;
use super::effort::{Halt, SearchEffort, SearchWatch};
use super::find_nodes::NodeSearch;
use super::findings::Findings;
use super::forms::{Question, QuestionKind};
use super::headline;
use super::kinds::layouts;
use super::offers::OfferedSize;
use super::presentation::Presentation;
use super::simulations::Simulations;
use super::subject::Subject;
use super::target::{JobsOf, Statistic, Target, TargetLimit};
use crate::cluster::SimulationError;
use crate::scenario::Scenario;
use crate::study::Jobs;
use crate::workload::Workload;
use crate::workload::generate::GeneratorError;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_sim_base::Micros;

/// The targets that are used if a question about what to buy names none. Most runs are small, so a percentile alone can be
/// met while most of the work waits, and the weighted mean alone while most runs do.
pub(super) const DEFAULT_TARGETS: [Target; 2] =
    [within_an_hour(Statistic::P90), within_an_hour(Statistic::Weighted)];

const fn within_an_hour(statistic: Statistic) -> Target {
    Target { limit: TargetLimit::Wait { statistic, below: Micros::seconds(3600) }, jobs: JobsOf::All }
}

/// Why a question cannot be answered at all.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum QuestionFailure {
    #[error(transparent)]
    ClusterSimulation(#[from] SimulationError),
    #[error("workload: {0}")]
    Jobs(#[from] GeneratorError),
    #[error("there are no jobs to plan for; the workload is empty, or all of it is warm-up")]
    NoJobs,
    #[error("there is no {what} {name}; there are: {known}")]
    Unknown { what: &'static str, name: String, known: String },
    #[error(
        "jobs name the pool {name}, but the plan has only: {known}; a scenario file can give {name} nodes of its own"
    )]
    PoolOfJobs { name: String, known: String },
    #[error("there are several pools: {known}; name one, as in `+2 nodes for pool NAME`")]
    WhichPool { known: String },
    #[error("there is no pool of your own machines that a server could join; with a trace, add `--paid`")]
    NoOwnPool,
    #[error("the size of the server {0} is unknown")]
    UnknownServer(String),
    #[error("the search was stopped before it had found anything")]
    Stopped,
}

/// The inputs and settings for answering a question.
#[derive(Clone, Copy)]
pub struct Inquiry<'a> {
    pub scenario: &'a Scenario,
    pub jobs: &'a Jobs,
    /// The sizes that can be bought, and the known prices of the scenario's own sizes.
    pub offers: &'a [OfferedSize],
    /// The server that the question adds, if it names one.
    pub new_server: Option<&'a OfferedSize>,
    /// The servers with a price that could join a pool of own machines.
    pub servers: &'a [OfferedSize],
    /// Whether the scenario's pools exist in no cluster yet, so that the answer's commands create all of them.
    pub is_new: bool,
    /// Whether the scenario's sizes were left open, so that every question about nodes chooses sizes too.
    pub is_size_open: bool,
    /// Whether the current number of nodes was specified.
    pub has_today: bool,
    pub threads: usize,
    pub watch: SearchWatch<'a>,
}

impl<'a> Inquiry<'a> {
    pub(super) fn offer(&self, size: &str) -> Option<&'a OfferedSize> {
        self.offers.iter().find(|offer| offer.size.name == size)
    }
}

/// One candidate set of pools, and the results of its search.
pub(super) struct Contender<'a> {
    pub(super) layout: Scenario,
    pub(super) simulations: Simulations<'a>,
    pub(super) baseline: UnlimitedBaseline,
    pub(super) findings: Findings,
    /// Whether the search ran to its end without being stopped.
    pub(super) is_complete: bool,
}

impl Contender<'_> {
    /// Returns the weekly cost of this contender's best scenario in dollars, or `None` if it has no best scenario.
    pub(super) fn cost(&self) -> Option<f64> {
        self.findings.best.as_ref().map(|best| self.simulations.weekly_cost(best))
    }
}

/// The change that a question is about.
enum RequestedChange<'a> {
    Quota(ChangedQuota<'a>, i64),
    Nodes(usize, i32),
    Servers(Box<AddedServers>),
}

/// A validated question with the parameters of its search.
struct QuestionSearch<'a> {
    question: &'a Question,
    inquiry: &'a Inquiry<'a>,
    change: Option<RequestedChange<'a>>,
    targets: Vec<Target>,
    buys: bool,
}

/// Answers `question`. The same arguments give the same answer on every machine and with any number of threads. If
/// `inquiry.watch` returns `Break`, the answer holds what was found until then.
///
/// # Errors
/// The question names what is not there, the scenario is refused, or the search was stopped too early.
pub fn answer(question: &Question, inquiry: &Inquiry<'_>) -> Result<Answer, QuestionFailure> {
    let mut answer = search_answer(question, inquiry)?;
    headline::complete(&mut answer, &list_targets(question));
    Ok(answer)
}

/// Returns the targets that `question` names or implies.
fn list_targets(question: &Question) -> Vec<Target> {
    if question.kind == QuestionKind::Buy && question.targets.is_empty() {
        DEFAULT_TARGETS.to_vec()
    } else {
        question.targets.clone()
    }
}

/// Finds all of an answer except its headline.
fn search_answer(question: &Question, inquiry: &Inquiry<'_>) -> Result<Answer, QuestionFailure> {
    let scenario = inquiry.scenario;
    scenario.check().map_err(SimulationError::from)?;
    let workload = inquiry.jobs.for_seed(scenario.seeds.first)?;
    let change = check(question, inquiry, &workload)?;
    let teams = question.targets.iter().filter_map(|target| match &target.jobs {
        JobsOf::Team(team) => Some(team.clone()),
        JobsOf::All | JobsOf::Pool(_) => None,
    });
    let today = Subject::new(&workload, scenario, teams.collect::<BTreeSet<_>>().into_iter().collect());
    if workload.jobs.iter().all(|job| job.submitted < Micros::millis(scenario.warm_up.0)) {
        return Err(QuestionFailure::NoJobs);
    }
    if question.kind == QuestionKind::Policies {
        return compare_policies(question, inquiry, &today);
    }
    let (search, layouts, notes) = QuestionSearch::of(question, inquiry, change, &today);
    let effort = SearchEffort::new(&workload.jobs, scenario.seeds.count, inquiry.threads, inquiry.watch);
    let mut contenders: Vec<Contender<'_>> = Vec::new();
    let mut is_complete = true;
    for layout in layouts {
        // Jobs that only a new server can hold count too.
        let largest = if let Some(RequestedChange::Servers(added)) = &search.change {
            &added.scenario
        } else {
            &layout
        };
        let subject = Subject::new(&workload, largest, today.teams.clone());
        let one = || search.build_contender(layout, Simulations::new(subject, inquiry.jobs, &effort));
        let found =
            if contenders.is_empty() { one().map(Some) } else { effort.optional("more VM sizes", one) };
        let contender = match found {
            Err(Halt::Stopped) if !contenders.is_empty() => None,
            found => match found? {
                None => break,
                contender => contender,
            },
        };
        is_complete = contender.as_ref().is_some_and(|contender| contender.is_complete);
        contenders.extend(contender);
        // Costs of different VM sizes are comparable only under a wait target, so try no more sizes if all targets are
        // costs.
        if !is_complete || search.targets.iter().all(Target::is_cost) {
            break;
        }
    }
    let order = |one: &Contender<'_>| (one.cost().is_none() || !one.is_complete, one.cost().unwrap_or(0.0));
    contenders.compact_sort_by(|one, other| {
        order(one).0.cmp(&order(other).0).then(order(one).1.total_cmp(&order(other).1))
    });
    let Contender { layout, simulations, baseline, findings, .. } = &mut contenders[0];
    if is_complete {
        let mut nodes = NodeSearch { simulations, scenario: layout, baseline, buys: search.buys };
        match nodes.add_hint(findings).and_then(|()| nodes.settle(findings)) {
            Err(Halt::Stopped) => is_complete = false,
            hinted => hinted?,
        }
    }
    let today = Simulations::new(today, inquiry.jobs, &effort);
    let for_servers = Simulations::new(today.subject.clone(), inquiry.jobs, &effort);
    let mut answer = Presentation { question, inquiry, buys: search.buys, is_complete }
        .answer(contenders, today, notes)?;
    if let Some(RequestedChange::Servers(added)) = &search.change {
        answer.caveats.extend(added.caveat.clone());
    }
    let ranked = rank_servers(&mut answer, inquiry, &search.targets, for_servers);
    keep_if_stopped(answer, ranked)
}

/// Returns `answer` even if the ranking of servers was stopped, because the rest of it still holds.
fn keep_if_stopped(mut answer: Answer, ranked: Result<(), Halt>) -> Result<Answer, QuestionFailure> {
    match ranked {
        Err(Halt::Stopped) => {
            answer.caveats.push("The search was stopped before it had ranked the servers.".to_owned());
            answer.is_complete = false;
        }
        ranked => ranked?,
    }
    Ok(answer)
}

impl<'a> QuestionSearch<'a> {
    /// Prepares the search for `question`. Returns the search, the pool layouts to try, and notes about them for the
    /// reader.
    fn of(
        question: &'a Question,
        inquiry: &'a Inquiry<'a>,
        change: Option<RequestedChange<'a>>,
        today: &Subject<'_>,
    ) -> (QuestionSearch<'a>, Vec<Scenario>, Vec<String>) {
        let targets = list_targets(question);
        let mut notes = Vec::new();
        if targets != question.targets {
            let [of_runs, of_work] = DEFAULT_TARGETS;
            notes.push(format!(
                "The target is {of_runs}, {of_work}; `{question}, p95 wait < 10min` names another."
            ));
        }
        let mut buys =
            question.kind == QuestionKind::Buy || (inquiry.is_size_open && !question.needs_today());
        if buys && targets.iter().any(|target| matches!(target.jobs, JobsOf::Pool(_))) {
            notes.push("The question names a pool, so the pools keep their VM sizes.".to_owned());
            buys = false;
        }
        let (layouts, more) =
            if buys { layouts(today, inquiry) } else { (vec![inquiry.scenario.clone()], Vec::new()) };
        notes.extend(more);
        (QuestionSearch { question, inquiry, change, targets, buys }, layouts, notes)
    }

    fn build_contender<'s>(
        &self,
        layout: Scenario,
        mut simulations: Simulations<'s>,
    ) -> Result<Contender<'s>, Halt> {
        let mut baseline =
            measure_baseline(&simulations.subject, self.inquiry, &self.targets, simulations.effort)?;
        if self.targets.iter().any(|target| matches!(target.jobs, JobsOf::Pool(_))) {
            // Skip commitments, which move nodes into another pool and so out of the figures of the targeted pool.
            baseline.commitments.fill(None);
        }
        let changed_pool = match &self.change {
            Some(RequestedChange::Nodes(pool, _)) => Some(*pool),
            Some(RequestedChange::Servers(added)) => Some(added.pool),
            Some(RequestedChange::Quota(..)) | None => None,
        };
        baseline.pools.extend(changed_pool.filter(|pool| !baseline.pools.contains(pool)));
        let are_fixed = baseline.pools.is_empty() && self.change.is_none();
        if are_fixed {
            baseline.pools = pools_with_jobs(&simulations.subject, &self.targets);
        }
        let mut nodes = NodeSearch {
            simulations: &mut simulations,
            scenario: &layout,
            baseline: &baseline,
            buys: self.buys,
        };
        let found = match (&self.change, &self.question.kind) {
            (Some(RequestedChange::Nodes(pool, more)), _) => nodes.evaluate_node_change(*pool, *more),
            (Some(RequestedChange::Servers(added)), _) => {
                let found = nodes.evaluate_change(added.scenario.clone(), &[added.pool], true);
                found.map(|found| Findings {
                    notes: [found.notes, vec![added.note.clone()]].concat(),
                    ..found
                })
            }
            _ if baseline.pools.is_empty() => {
                let why = if nodes.simulations.subject.never.iter().all(Option::is_none) {
                    "no job in question uses nodes that could be bought"
                } else {
                    "no job in question can ever start"
                };
                Ok(Findings { why_none: Some(why.to_owned()), ..Findings::default() })
            }
            (Some(RequestedChange::Quota(quota, more)), _) => quota.evaluate(&mut nodes, *more),
            (None, _) if are_fixed => nodes.as_they_are(&self.targets),
            (None, QuestionKind::LowPriority) => nodes.low_priority(&self.targets),
            (None, _) if self.targets.is_empty() => nodes.find_enough(),
            (None, _) => nodes.for_targets(&self.targets),
        };
        let (findings, is_complete) = match (found, simulations.best_so_far.take()) {
            (Err(Halt::Stopped), best @ Some(_)) => {
                (Findings { targets: self.targets.clone(), best, ..Findings::default() }, false)
            }
            (found, _) => (found?, true),
        };
        Ok(Contender { layout, simulations, baseline, findings, is_complete })
    }
}

/// Checks that everything that `question` names exists. Returns the change that the question is about, if any.
fn check<'a>(
    question: &Question,
    inquiry: &Inquiry<'a>,
    workload: &Workload,
) -> Result<Option<RequestedChange<'a>>, QuestionFailure> {
    let scenario = inquiry.scenario;
    let list = |known: BTreeSet<&str>| {
        if known.is_empty() { "none".to_owned() } else { known.into_iter().collect::<Vec<_>>().join(", ") }
    };
    let unknown = |what, name: &str, known| {
        if what == "pool" && workload.jobs.iter().any(|job| job.pool.as_deref() == Some(name)) {
            return QuestionFailure::PoolOfJobs { name: name.to_owned(), known };
        }
        QuestionFailure::Unknown { what, name: name.to_owned(), known }
    };
    let pools = || scenario.pools.iter().map(|pool| &*pool.name);
    for Target { jobs, .. } in &question.targets {
        let (what, name, known): (_, _, BTreeSet<&str>) = match jobs {
            JobsOf::All => continue,
            JobsOf::Team(team) => {
                ("team", team, workload.jobs.iter().filter_map(|job| job.team.as_deref()).collect())
            }
            JobsOf::Pool(pool) if scenario.find_pool(pool).is_some() => continue,
            JobsOf::Pool(pool) => ("pool", pool, pools().collect()),
        };
        if !known.contains(&**name) {
            return Err(unknown(what, name, list(known)));
        }
    }
    let change = match &question.kind {
        QuestionKind::MoreNodes(more, Some(name)) => {
            let pool = scenario.find_pool(name);
            RequestedChange::Nodes(pool.ok_or_else(|| unknown("pool", name, list(pools().collect())))?, *more)
        }
        QuestionKind::MoreNodes(more, None) if scenario.pools.len() == 1 => RequestedChange::Nodes(0, *more),
        QuestionKind::MoreNodes(..) => {
            return Err(QuestionFailure::WhichPool { known: list(pools().collect()) });
        }
        QuestionKind::MoreServers(change) => {
            RequestedChange::Servers(Box::new(add_servers(change, inquiry)?))
        }
        QuestionKind::Quota(change) => {
            let teams: BTreeSet<&str> =
                scenario.pools.iter().filter_map(|pool| pool.team.as_deref()).collect();
            if let Some(team) = change.team.as_deref().filter(|team| !teams.contains(team)) {
                return Err(unknown("pool-owning team", team, list(teams)));
            }
            let sizes = scenario.pools.iter().filter(|pool| pool.tier == change.tier);
            let known = list(sizes.filter_map(|pool| Some(&*scenario.size(&pool.size)?.family)).collect());
            let quota = ChangedQuota::find(scenario, change);
            RequestedChange::Quota(
                quota.ok_or_else(|| unknown("pool with VMs of family", &change.family, known))?,
                change.vcpu,
            )
        }
        QuestionKind::Targets
        | QuestionKind::Buy
        | QuestionKind::Nodes
        | QuestionKind::LowPriority
        | QuestionKind::Policies => {
            return Ok(None);
        }
    };
    Ok(Some(change))
}

impl From<Halt> for QuestionFailure {
    fn from(halt: Halt) -> QuestionFailure {
        match halt {
            Halt::Stopped | Halt::Spent => QuestionFailure::Stopped,
            Halt::Failed(error) => error,
        }
    }
}
