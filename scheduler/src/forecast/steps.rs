//! Forecasts for runs with steps: which run is holding up a parent, and when the steps of a new parent would end.

use super::advice::{Advice, advise};
use super::dry_run::{Price, as_if_submitted};
use super::expected_durations::LikelyDurations;
use super::fork::{Fork, IndexedFork};
use super::simulation::Simulation;
use crate::command::{ClientCommand, Outcome, RunResult, StepRecord, TreeCommand};
use crate::event::What;
use crate::ids::{NodeId, PoolId, RunId};
use crate::job::Submit;
use crate::refusal::Refusal;
use crate::state::State;
use crate::time::Millis;
use crate::tree::{StepGraph, TreeAction};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of decisions and events that a dry run of steps simulates.
const EFFORT: usize = 40_000;

/// The result of a dry run of a parent: what would happen to its steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepsForecast {
    /// Whether the same parent was submitted before, in which case nothing would be added.
    pub known: bool,
    /// The pool in which each step would be queued and, if known, when it would start, by the step's position.
    pub starts: BTreeMap<u32, (String, Option<Millis>)>,
    /// The time at which the last step would end, or `None` if the simulation did not get that far.
    pub ends: Option<Millis>,
    /// The price of the nodes that the steps use, for as long as they use them, by pool name.
    pub prices: BTreeMap<String, Price>,
    /// If `ends` is `None`, the position of the step that is stuck, or `None` if the parent itself is waiting. `advice`
    /// explains why.
    pub waiting: Option<u32>,
    pub advice: Advice,
    /// Runs that would be preempted for steps, and queued again.
    pub stops: BTreeSet<String>,
}

/// Returns the descendant of `parent` that is holding it up, or `None` if no child is still open. Queued runs are
/// preferred, and among them the one with the longest chain of steps that depend on it.
///
/// `needs` lists, for each of the parent's steps, the positions of the steps that it depends on. A step depends only on
/// earlier ones.
pub fn holding_run(state: &State, parent: RunId, needs: &[Vec<u32>]) -> Option<RunId> {
    // For each step, find the length of the longest chain of steps that depend on it.
    let mut chain_lengths = vec![0_u32; needs.len()];
    for (step, needs) in needs.iter().enumerate().rev() {
        for need in needs.iter().map(|need| *need as usize).filter(|need| *need < step) {
            chain_lengths[need] = chain_lengths[need].max(chain_lengths[step] + 1);
        }
    }

    // A child that is not queued may itself be a parent, and is then represented by the run that holds it up.
    let is_queued =
        |run| state.run(run).is_some_and(|run| run.has_pool() && run.elements.counts().waiting > 0);
    let open =
        state.trees().children(parent).filter(|run| state.run(*run).is_some_and(|run| run.ended.is_none()));
    let candidates = open.map(|child| {
        let chain = state.trees().step(child).and_then(|step| chain_lengths.get(step.position as usize));
        let run = if is_queued(child) { child } else { holding_run(state, child, &[]).unwrap_or(child) };
        (is_queued(run), chain.copied(), Reverse(run))
    });

    let (.., Reverse(run)) = candidates.max()?;
    Some(run)
}

/// Simulates submitting `parent` now and running its steps. Each step takes its expected time, or ends immediately if
/// `steps` gives it a result.
///
/// A parent, such as a pipeline, executes nothing itself. `graph` has the dependencies of its steps, which it names by their
/// positions in `steps`.
///
/// # Errors
/// The reason for which the parent or a step would be refused.
pub fn dry_run_steps(
    mut fork: Fork,
    parent: Submit,
    graph: &StepGraph,
    steps: &[(Submit, Option<RunResult>)],
) -> Result<StepsForecast, Refusal> {
    let outcome = fork.apply_request(ClientCommand::Submit(Box::new(parent)))?;
    let Outcome::Submitted { run: parent, known } = outcome else { return Err(Refusal::Uncertain) };
    let mut forecast = StepsForecast { known, ..StepsForecast::default() };
    // The same parent was submitted before, so nothing would be added.
    if known {
        return Ok(forecast);
    }

    let present = IndexedFork::around(fork, parent);
    let durations = LikelyDurations::of(&present, parent);
    let mut simulation = Simulation::from(present, durations);

    let mut decided_revision = None;
    let mut used = UsedNodes::default();
    for _ in 0..EFFORT {
        // Act as the server does for a parent: whenever its children have changed, ask the graph what comes next. The
        // revision counts those changes, and is `None` while the parent may not proceed.
        let revision = simulation.state().steered_revision(parent);
        if revision.is_some() && decided_revision != revision {
            decided_revision = revision;
            match graph.next(&simulation.state().child_states(parent, steps.len())) {
                Some(TreeAction::Submit(positions)) => {
                    for position in positions {
                        forecast.submit(&mut simulation, parent, position, steps)?;
                    }
                    // Steps that came with a result have already ended, perhaps without changing the revision, so decide
                    // again.
                    decided_revision = None;
                }
                Some(TreeAction::End(_)) => {
                    forecast.ends = Some(simulation.elapsed());
                    break;
                }
                Some(TreeAction::Cancel(_)) | None => {}
            }
            continue;
        }

        // Otherwise let time pass.
        let Some(events) = simulation.step() else { break };
        for event in &events {
            forecast.see(&simulation, parent, &event.what);
        }
        used.update(simulation.state(), parent, simulation.elapsed());
    }

    // Price the nodes for as long as the steps have used them.
    forecast.prices = used.prices(simulation.state(), forecast.ends.is_some());

    // If the steps did not end, explain the run that holds them up.
    if forecast.ends.is_none() {
        let waiting = holding_run(simulation.state(), parent, &graph.needs);
        forecast.waiting = waiting.and_then(|run| position(simulation.state(), parent, run));
        let is_submitted = false;
        let Advice { reasons, .. } =
            advise(simulation.into_present(), waiting.unwrap_or(parent), is_submitted);
        forecast.advice = as_if_submitted(Advice { reasons, ..Advice::default() });
    }
    Ok(forecast)
}

/// Returns the position of `run` among the steps of `parent`, or `None` if it is not one of them.
fn position(state: &State, parent: RunId, run: RunId) -> Option<u32> {
    let step = state.trees().step(run)?;
    (state.trees().parent(run) == Some(parent)).then_some(step.position)
}

fn pool_of(state: &State, run: RunId) -> Option<String> {
    Some(state.pool(state.run(run)?.pool)?.settings.name.clone())
}

impl StepsForecast {
    fn submit(
        &mut self,
        simulation: &mut Simulation<LikelyDurations>,
        parent: RunId,
        position: u32,
        steps: &[(Submit, Option<RunResult>)],
    ) -> Result<(), Refusal> {
        let (job, result) = steps[position as usize].clone();
        let record = StepRecord { position, ..StepRecord::default() };
        let step = TreeCommand::Step { parent, job: Box::new(job), record, result };
        if let Outcome::Submitted { run, .. } = simulation.ask(ClientCommand::Tree(Box::new(step)))? {
            self.starts.extend(pool_of(simulation.state(), run).map(|pool| (position, (pool, None))));
        }
        Ok(())
    }

    fn see(&mut self, simulation: &Simulation<LikelyDurations>, parent: RunId, what: &What) {
        let state = simulation.state();
        if let What::Started { slot, .. } = what
            && let Some(start) = position(state, parent, slot.run).and_then(|step| self.starts.get_mut(&step))
            && start.1.is_none()
        {
            *start = (pool_of(state, slot.run).unwrap_or_default(), Some(simulation.elapsed()));
        }

        if let What::Preempted { slot, by, .. } = what
            && position(state, parent, *by).is_some()
        {
            self.stops.extend(state.run(slot.run).map(|run| run.name.to_string()));
        }
    }
}

/// The usage of nodes by a parent's steps, by pool. A node that several steps share is counted once.
#[derive(Default)]
struct UsedNodes {
    since: Millis,
    pools: BTreeMap<PoolId, PoolUse>,
}

#[derive(Default)]
struct PoolUse {
    now: u32,
    peak: u32,
    node_ms: u64,
}

impl UsedNodes {
    fn update(&mut self, state: &State, parent: RunId, now: Millis) {
        // Charge the time since the last update to the nodes that were in use.
        let passed = now.since(std::mem::replace(&mut self.since, now));
        for pool in self.pools.values_mut() {
            pool.node_ms = pool.node_ms.saturating_add(passed.0.saturating_mul(pool.now.into()));
            pool.now = 0;
        }

        // Count the nodes that are in use from now on.
        let placed = state.trees().children(parent).filter_map(|run| state.run(run));
        let fences = placed.flat_map(|run| run.elements.placed().map(|(_, fence)| fence));
        let nodes: BTreeSet<NodeId> = fences.filter_map(|fence| Some(state.attempt(fence)?.node)).collect();
        for node in nodes.into_iter().filter_map(|node| state.node(node)) {
            let pool = self.pools.entry(node.pool).or_default();
            pool.now += 1;
            pool.peak = pool.peak.max(pool.now);
        }
    }

    fn prices(&self, state: &State, has_ended: bool) -> BTreeMap<String, Price> {
        let price = |(pool, used): (&PoolId, &PoolUse)| {
            let settings = &state.pool(*pool)?.settings;
            let hourly_micros = settings.size.hourly_price_micros;
            let has_price = hourly_micros > 0;
            let price = Price {
                size: settings.size.name.clone(),
                tier: settings.tier,
                nodes: used.peak,
                hour_micros: has_price.then_some(hourly_micros.saturating_mul(used.peak.into())),
                whole_micros: if has_price && has_ended {
                    Some(settings.size.cost_micros(1, Millis(used.node_ms)))
                } else {
                    None
                },
            };
            Some((settings.name.clone(), price))
        };
        self.pools.iter().filter_map(price).collect()
    }
}
