//! Answers a question: checks it, lets a search find scenarios, and gives each its figures and commands.

use std::collections::BTreeSet;

use super::answer::{Answer, Choice};
use super::change_quota::ChangedQuota;
use super::commands::commands;
use super::figures::choice_figures;
use super::find_nodes::NodeSearch;
use super::findings::Findings;
use super::forms::{Ask, Question};
use super::simulations::{Halt, SEEDS_OF_OTHERS, SearchWatch, Simulations};
use super::subject::Subject;
use super::survey::{Survey, survey};
use super::target::{JobsOf, Target};
use super::{obstacle, words};
use crate::cluster::SimulationError;
use crate::scenario::Scenario;
use crate::workload::Workload;

/// Why a question cannot be answered at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    #[error(transparent)]
    ClusterSimulation(#[from] SimulationError),
    #[error("there are no jobs to plan for; the workload is empty, or all of it is warm-up")]
    NoJobs,
    #[error("there is no {what} {name}; there are: {known}")]
    Unknown { what: &'static str, name: String, known: String },
    #[error("the search was stopped before it had found anything")]
    Stopped,
}

/// Answers a question about the jobs of a workload. The same arguments give the same answer on every machine and with any
/// number of threads. If `watch` breaks, the answer holds what was found until then.
///
/// # Errors
/// The question names what is not there, the scenario is refused, or the search was stopped too early.
pub fn answer(
    question: &Question,
    scenario: &Scenario,
    workload: &Workload,
    threads: usize,
    watch: SearchWatch<'_>,
) -> Result<Answer, AnswerError> {
    scenario.check().map_err(SimulationError::from)?;
    let quota = check(question, scenario, workload)?;
    let teams: BTreeSet<&String> = question
        .targets
        .iter()
        .filter_map(|target| match &target.jobs {
            JobsOf::Team(team) => Some(team),
            JobsOf::All | JobsOf::Pool(_) => None,
        })
        .collect();
    let mut subject = Subject::new(workload, scenario, teams.into_iter().cloned().collect());
    if (0..workload.jobs.len()).all(|number| subject.leaves_out(number)) {
        return Err(AnswerError::NoJobs);
    }
    let survey = survey(&mut subject, scenario, &question.targets, watch)?;
    let never_start = survey.never_start.clone();
    let mut simulations = Simulations::new(subject, scenario.seeds, threads, watch);
    let found = if survey.pools.is_empty() {
        Ok(Findings { why_none: Some(nothing_to_choose(&survey)), ..Findings::default() })
    } else {
        search(question, (scenario, &survey), quota, &mut simulations)
    };
    let (findings, mut is_complete) = match found {
        Ok(findings) => (findings, true),
        Err(Halt::Failed(error)) => return Err(error.into()),
        Err(Halt::Stopped) => {
            let best = Some(simulations.best_so_far.take().ok_or(AnswerError::Stopped)?);
            (Findings { targets: question.targets.clone(), best, ..Findings::default() }, false)
        }
    };
    let seeds = simulations.seeds_of_answer();
    simulations.left = 0;
    let mut choices = Choices {
        simulations: &mut simulations,
        scenario,
        survey: &survey,
        targets: &findings.targets,
        is_complete,
    };
    let best = choices.of(findings.best.as_ref(), seeds)?;
    let one_less = choices.of(findings.less.as_ref(), seeds)?;
    let today = choices.of(Some(scenario), SEEDS_OF_OTHERS)?;
    let mut others: Vec<Choice> = Vec::new();
    for other in &findings.others {
        let shown = [&best, &one_less, &today].into_iter().flatten().chain(&others);
        if shown.into_iter().all(|shown| shown.scenario != *other) {
            others.extend(choices.of(Some(other), SEEDS_OF_OTHERS)?);
        }
    }
    is_complete &= choices.is_complete;
    let mut notes = findings.notes;
    notes.extend(obstacle::unknown_price(scenario, &survey).map(|unknown| format!("Here {unknown}.")));
    if !is_complete {
        notes.push("The search was stopped: there may be a better answer.".to_owned());
    }
    let (question, why_none, targets) = (question.clone(), findings.why_none, findings.targets);
    Ok(Answer { question, never_start, targets, best, why_none, one_less, today, others, notes, is_complete })
}

fn nothing_to_choose(survey: &Survey) -> String {
    let why = if survey.never_start.is_empty() {
        "no job in question uses nodes that could be bought"
    } else {
        "no job in question can ever start"
    };
    why.to_owned()
}

fn search(
    question: &Question,
    (scenario, survey): (&Scenario, &Survey),
    quota: Option<(ChangedQuota<'_>, i64)>,
    simulations: &mut Simulations<'_>,
) -> Result<Findings, Halt> {
    if let Some((quota, change)) = quota {
        return quota.answer(simulations, change);
    }
    let mut nodes = NodeSearch { simulations, scenario, survey };
    match &question.ask {
        Ask::LowPriority => nodes.low_priority(&question.targets),
        Ask::Targets if !question.targets.is_empty() => nodes.for_targets(&question.targets),
        Ask::Targets | Ask::Nodes | Ask::Quota(_) => nodes.enough(),
    }
}

/// Refuses a question about what is not there. Returns the quota that it is about, if it is about one.
fn check<'a>(
    question: &Question,
    scenario: &'a Scenario,
    workload: &Workload,
) -> Result<Option<(ChangedQuota<'a>, i64)>, AnswerError> {
    let unknown = |what, name: &str, known: BTreeSet<&str>| {
        let known = known.into_iter().collect::<Vec<_>>().join(", ");
        let known = if known.is_empty() { "none".to_owned() } else { known };
        Err(AnswerError::Unknown { what, name: name.to_owned(), known })
    };
    for Target { jobs, .. } in &question.targets {
        let (what, name, known): (_, _, BTreeSet<&str>) = match jobs {
            JobsOf::All => continue,
            JobsOf::Team(team) => {
                ("team", team, workload.jobs.iter().filter_map(|job| job.team.as_deref()).collect())
            }
            JobsOf::Pool(pool) => ("pool", pool, scenario.pools.iter().map(|pool| &*pool.name).collect()),
        };
        if !known.contains(&**name) {
            return unknown(what, name, known);
        }
    }
    let Ask::Quota(change) = &question.ask else { return Ok(None) };
    match ChangedQuota::find(scenario, change) {
        Some(quota) => Ok(Some((quota, change.vcpu))),
        None => {
            let sizes = scenario.pools.iter().filter(|pool| pool.tier == change.tier);
            let known = sizes.filter_map(|pool| Some(&*scenario.size(&pool.size)?.family));
            unknown("pool with VMs of family", &change.family, known.collect())
        }
    }
}

/// Gives scenarios their figures.
struct Choices<'c, 'a> {
    simulations: &'c mut Simulations<'a>,
    scenario: &'c Scenario,
    survey: &'c Survey,
    targets: &'c [Target],
    /// False once the search was stopped: then only figures that are known already are shown.
    is_complete: bool,
}

impl Choices<'_, '_> {
    fn of(&mut self, of: Option<&Scenario>, seeds: u32) -> Result<Option<Choice>, AnswerError> {
        let Some(scenario) = of else { return Ok(None) };
        if self.is_complete {
            match self.simulations.simulate(scenario, seeds) {
                Ok(_) => {}
                Err(Halt::Stopped) => self.is_complete = false,
                Err(Halt::Failed(error)) => return Err(error.into()),
            }
        }
        let Some(figures) = choice_figures(self.simulations, (scenario, &self.survey.pools), self.targets)
        else {
            return Ok(None);
        };
        Ok(Some(Choice {
            what: words::describe(self.scenario, scenario, &self.survey.pools),
            commands: commands(self.scenario, scenario),
            figures,
            scenario: scenario.clone(),
        }))
    }
}

impl From<Halt> for AnswerError {
    fn from(halt: Halt) -> AnswerError {
        match halt {
            Halt::Stopped => AnswerError::Stopped,
            Halt::Failed(error) => AnswerError::ClusterSimulation(error),
        }
    }
}
