//! Computes what a suggested change costs other runs: which ones are stopped for it, and which ones start later.

use super::change::Change;
use super::expected_durations::{LikelyDurations, UnknownEnds};
use super::fork::IndexedFork;
use super::simulation::Simulation;
use super::wording::list_runs;
use crate::command::Outcome;
use crate::event::What;
use crate::ids::RunId;
use crate::index::Rank;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of waiting runs whose start times are compared.
const COMPARED: usize = 8;
/// The maximum number of steps in each of the two simulated futures.
const STEPS: usize = 2048;
/// The number of promotions after which a simulated future ends early. Runs are promoted after a day, so a longer
/// future would modify every queued run.
const PROMOTIONS: usize = 2048;

/// The names of the runs that a change stops or delays.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CostToOthers {
    /// The runs that are stopped and queued again.
    pub(super) stops: Vec<String>,
    /// The runs that start later than they would without the change.
    pub(super) delays: Vec<String>,
}

impl CostToOthers {
    /// Returns a clause about the affected runs, to append to the suggestion. It is empty if no other run is affected.
    pub(super) fn clause(&self) -> String {
        let list = |runs: &[String]| list_runs(&runs.iter().map(String::as_str).collect::<Vec<_>>());
        let stops = match self.stops.as_slice() {
            [] => String::new(),
            [_] => format!("; this stops {}, which is queued again", list(&self.stops)),
            _ => format!("; this stops {}, which are queued again", list(&self.stops)),
        };
        match self.delays.as_slice() {
            [] => stops,
            [_] => format!("{stops}; {} starts later then", list(&self.delays)),
            _ => format!("{stops}; {} start later then", list(&self.delays)),
        }
    }
}

/// Returns the runs that `changes` to the run `id` would stop or delay, by simulating one future with the changes and
/// one without.
pub(super) fn cost_to_others(present: &IndexedFork, id: RunId, changes: &[Change]) -> CostToOthers {
    let state = present.state();
    let name = |run: &RunId| state.run(*run).map(|run| run.name.to_string());

    let compared = first_waiting(present, id, changes);
    let (stopped, with) = follow(present, id, changes, &compared);
    let stops = stopped.iter().filter_map(name).collect();
    if compared.is_empty() {
        return CostToOthers { stops, delays: Vec::new() };
    }

    // A delay counts if it is more than an eighth of the run's wait, and more than a second.
    let (_, without) = follow(present, id, &[], &compared);
    let is_later = |run: &&RunId| match (with.get(run), without.get(run)) {
        (Some(with), Some(without)) => *with > without.after(Millis((without.0 / 8).max(1000))),
        (None, Some(_)) => true,
        (_, None) => false,
    };
    CostToOthers { stops, delays: compared.iter().filter(is_later).filter_map(name).collect() }
}

/// Returns the first `COMPARED` other runs that wait for the pool in which the run `id` would be after `changes`.
fn first_waiting(present: &IndexedFork, id: RunId, changes: &[Change]) -> BTreeSet<RunId> {
    let state = present.state();
    let Some(run) = state.run(id) else { return BTreeSet::new() };

    let other = changes.iter().find_map(|change| match change {
        Change::Instead(instead) => state.find_pool(run.workspace, instead.pool.as_ref()?),
        _ => None,
    });
    let pool = other.map_or(run.pool, |(pool, _)| pool);
    let Some(queue) = present.index.queue(pool) else { return BTreeSet::new() };

    // Take one more from each lane, since the run itself may be among them.
    let heads = queue.lanes().flat_map(|lane| lane.order().runs().take(COMPARED + 1));
    let mut ranks: Vec<Rank> = heads.map(|(rank, _)| rank).filter(|rank| rank.run() != id).collect();
    ranks.sort_unstable();
    ranks.iter().take(COMPARED).map(Rank::run).collect()
}

/// Simulates one future with `changes` applied. Returns the runs that are stopped for the run `id`, and the start times
/// of the `compared` runs.
fn follow(
    present: &IndexedFork,
    id: RunId,
    changes: &[Change],
    compared: &BTreeSet<RunId>,
) -> (BTreeSet<RunId>, BTreeMap<RunId, Millis>) {
    // The caller compares this future with another. A fixed seed, and one hour for each run of unknown duration, make the two
    // differ only by the changes.
    let durations = LikelyDurations::of(present, id).seeded(1).assuming(UnknownEnds::AfterAnHour);
    let mut simulation = Simulation::from(present.clone(), durations);

    // A resubmission gives the run a new id.
    let mut run = id;
    for request in changes.iter().flat_map(|change| change.requests(present.state(), id)) {
        if let Ok(Outcome::Submitted { run: other, .. }) = simulation.ask(request) {
            run = other;
        }
    }

    // Go on until the run and all compared runs have started. A promotion lifts a run to a higher band after a day of
    // waiting. Stop after `PROMOTIONS` of them, or a long future would modify every queued run.
    let mut stopped = BTreeSet::new();
    let mut starts = BTreeMap::new();
    let mut has_started = false;
    let mut promotions = 0;
    for _ in 0..STEPS {
        if (has_started && starts.len() == compared.len()) || promotions > PROMOTIONS {
            break;
        }

        let Some(events) = simulation.step() else { break };
        for event in &events {
            match &event.what {
                What::Preempted { slot, by, .. } if *by == run => {
                    stopped.insert(slot.run);
                }
                What::Started { slot, .. } if slot.run == run => has_started = true,
                What::Started { slot, .. } if compared.contains(&slot.run) => {
                    starts.entry(slot.run).or_insert(simulation.elapsed());
                }
                What::Promoted { .. } => promotions += 1,
                _ => {}
            }
        }
    }
    (stopped, starts)
}
