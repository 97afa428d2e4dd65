//! Predicts what would happen to a run if it were submitted now.

use super::advice::{Advice, advise};
use super::blocker::Blocker;
use super::estimate::{Estimate, starts};
use super::expected_durations::NothingEnds;
use super::fork::{Fork, IndexedFork};
use super::simulation::Simulation;
use super::start_range::StartRange;
use crate::command::{ClientCommand, Outcome, Submit};
use crate::event::{Event, What};
use crate::ids::RunId;
use crate::plan::{elements_on, elements_per_node};
use crate::refusal::Refusal;
use crate::resources::Tier;
use crate::state::State;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum simulated time for which a dry run waits for the provider's response, before the run counts as queued in
/// its first pool.
const REFUSAL_WAIT: Millis = Millis::seconds(5);
const REFUSAL_STEPS: usize = 64;

/// The result of a dry run: what would happen to a run if it were submitted now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    /// The name of the pool in which the run would be queued.
    pub pool: String,
    /// Whether the same run was submitted before, in which case nothing would be added.
    pub known: bool,
    /// The names of the runs that would immediately be preempted for the run, and queued again.
    pub stops: Vec<String>,
    pub price: Price,
    /// The estimate of when the run would start and, if it would have to wait, why and what would help.
    pub advice: Advice,
}

/// The price of a run's nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Price {
    pub size: String,
    pub tier: Tier,
    /// The maximum number of nodes that the run fills, rounded up.
    pub nodes: u32,
    /// The hourly price of all `nodes` together, in millionths of a US dollar, or `None` if the catalogue has no price.
    pub hour_micros: Option<u64>,
    /// The price of all elements for their expected duration, in millionths of a US dollar, or `None` if that is
    /// unknown.
    pub whole_micros: Option<u64>,
}

/// Predicts what would happen to the run `submit` if it were submitted now.
///
/// # Errors
/// The reason for which the run would be refused.
pub fn dry_run(mut fork: Fork, submit: &Submit) -> Result<DryRun, Refusal> {
    let outcome = fork.apply_request(ClientCommand::Submit(Box::new(submit.clone())))?;
    // `known` is whether the same run was submitted before.
    let Outcome::Submitted { run, known } = outcome else { return Err(Refusal::Uncertain) };

    let present = IndexedFork::around(fork, run);
    let durations = NothingEnds::of(&present, run);
    let mut simulation = Simulation::from(present, durations);

    // Apply every decision that the planner makes right now, without advancing time.
    let mut starts_now = false;
    let mut stopped = BTreeSet::new();
    while let Some(events) = simulation.step_now() {
        starts_now |= events.iter().any(|event| starts(event, run));
        stopped.extend(events.iter().filter_map(|event| stops(event, run)));
    }

    // If the provider is refusing nodes for the run's pool, simulate its next refusal, which may move the run to a fallback
    // pool.
    let present = if starts_now { simulation.into_present() } else { after_refusal(simulation, run) };
    let state = present.state();
    let stops = stopped.into_iter().filter_map(|run| Some(state.run(run)?.name.to_string())).collect();

    // If the run was already submitted earlier, its pool may have been deleted since.
    let pool = state.run(run).and_then(|run| state.pool(run.pool));
    let pool = pool.map(|pool| pool.settings.name.clone()).unwrap_or_default();
    let no_price =
        Price { size: String::new(), tier: Tier::Dedicated, nodes: 0, hour_micros: None, whole_micros: None };
    let price = price(state, run).unwrap_or(no_price);

    let advice = if starts_now {
        Advice {
            estimate: Some(Estimate::NOW),
            range: StartRange::from_estimate(&Estimate::NOW),
            ..Advice::default()
        }
    } else {
        let is_submitted = false;
        // Explain the wait. Nodes that only this simulation has requested are reported as "would be requested".
        as_if_submitted(advise(present, run, is_submitted))
    };
    Ok(DryRun { pool, known, stops, price, advice })
}

/// Returns the cluster after `run` has moved to a fallback pool, or the unchanged cluster if the run does not move.
///
/// If the run's pool has recently failed to get a node, the provider is first asked for one again, and the run moves to
/// a fallback once that request fails.
fn after_refusal(simulation: Simulation<NothingEnds>, run: RunId) -> IndexedFork {
    let pool_of = |state: &State| state.run(run).map(|run| run.pool);
    let pool = pool_of(simulation.state());
    let has_failed = pool
        .and_then(|pool| simulation.state().pool(pool))
        .is_some_and(|pool| simulation.state().has_failed(pool));
    if !has_failed {
        return simulation.into_present();
    }

    let mut later = simulation.clone();
    for _ in 0..REFUSAL_STEPS {
        if later.elapsed() > REFUSAL_WAIT || later.step().is_none() {
            break;
        }
        if pool_of(later.state()) != pool {
            // Let the planner decide what it can in the new pool.
            while later.step_now().is_some() {}
            return later.into_present();
        }
    }
    simulation.into_present()
}

/// Returns the preempted run if `event` is a preemption on behalf of `run`.
fn stops(event: &Event, run: RunId) -> Option<RunId> {
    match event.what {
        What::Preempted { slot, by, .. } if by == run => Some(slot.run),
        _ => None,
    }
}

/// Reports nodes that only the dry run has requested as "would be requested" instead of "booting".
pub(super) fn as_if_submitted(mut advice: Advice) -> Advice {
    for reason in &mut advice.reasons {
        if let Blocker::Booting { pool, nodes, for_ms: ..1000 } = reason {
            *reason = Blocker::Grows { pool: std::mem::take(pool), nodes: *nodes };
        }
    }
    advice
}

/// Returns the price of the nodes that `run` fills, or `None` if the run or its pool does not exist.
fn price(state: &State, run: RunId) -> Option<Price> {
    let run = state.run(run)?;
    let pool = state.pool(run.pool)?;
    let settings = &pool.settings;

    // With unequal machines, assume the worst case, in which the run gets the smallest ones that can hold it.
    let mut fewest_elements = None;
    let mut suitable_nodes: u32 = 0;
    for (size, nodes) in pool.sizes.iter().flatten() {
        let fitting = elements_on(size, &run.need);
        if fitting > 0 {
            fewest_elements = Some(fitting.min(fewest_elements.unwrap_or(u32::MAX)));
            suitable_nodes += *nodes;
        }
    }
    let elements_per_node = fewest_elements.unwrap_or_else(|| elements_per_node(pool.capacity(), &run.need));

    // An elastic run may grow as far as its pool allows. Its total cost uses its minimum size, to which its expected
    // time refers.
    // `places` is the number of elements that the pool holds at its maximum size.
    let elements = run.submitted_count();
    let places = settings.max_instances.saturating_mul(elements_per_node);
    let max_elements = run.elastic().and_then(|elastic| elastic.round_down(places)).unwrap_or(elements);
    let max_concurrent = run.terms.as_ref().and_then(|terms| terms.max_concurrent).unwrap_or(u32::MAX);
    let mut nodes = max_elements.min(max_concurrent).div_ceil(elements_per_node);

    // A gang needs all of its nodes at once, so its node count is not capped at `max_instances`.
    if run.gang().is_none() {
        nodes = nodes.min(settings.max_instances.max(1));
    }
    // A pool of unequal machines has no more nodes for the run than those that are large enough.
    if suitable_nodes > 0 {
        nodes = nodes.min(suitable_nodes);
    }

    // Round up to whole nodes, because an element that is alone on a node pays for the entire node.
    let time = run.expected_time();
    let total_micros = settings.size.cost_micros(elements.div_ceil(elements_per_node).into(), time);

    // Prices are in millionths of a dollar, and 0 means that the catalogue has none.
    let hourly_micros = settings.size.hourly_price_micros;
    let has_price = hourly_micros > 0;
    Some(Price {
        size: settings.size.name.clone(),
        tier: settings.tier,
        nodes,
        hour_micros: has_price.then_some(hourly_micros.saturating_mul(nodes.into())),
        whole_micros: (has_price && time != Millis::NEVER).then_some(total_micros),
    })
}
