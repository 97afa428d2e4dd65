//! Finds a node on which unrelated runs fail or stall far more often than on the rest of its pool.
//!
//! The test asks how likely the node's latest failures would be on a healthy node. The probability of each failure is the highest
//! of three failure rates on other nodes: of all attempts, of the same owner's, and of gangs of a similar size. A program that
//! fails everywhere is therefore no evidence. A program that has only run on this node may simply be broken, so only a few such
//! failures count for each owner.
//! Stalls are much rarer than other failures, so they are also tested alone.

use crate::ids::{NodeId, RunId, Slot};
use crate::page_map::PageMap;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of a node's latest attempts that the test considers. A pool stores this many outcomes for each node,
/// within the bounds `FEWEST_REMEMBERED` and `MAX_REMEMBERED`.
const WINDOW: usize = 32;
const FEWEST_REMEMBERED: usize = 256;
const MAX_REMEMBERED: usize = 4096;
/// The minimum number of unrelated runs that must have failed on a node.
const FEWEST_INCIDENTS: usize = 5;
/// The maximum number of one owner's runs that count against a node although they have not succeeded elsewhere.
const UNPROVEN_PER_OWNER: usize = 2;

const STALLS: &[OutcomeKind] = &[OutcomeKind::Stalled];
const ALL_FAILURES: &[OutcomeKind] = &[OutcomeKind::Failed, OutcomeKind::Stalled];

/// The probability 1, in fixed point.
const CERTAIN: u128 = 1 << 64;
/// The probability below which failures are blamed on the node. It is low because every failure of every node is
/// tested.
const SIGNIFICANCE: u128 = CERTAIN / 10_000_000;
/// The probability below which the failures must remain when the gangs that included any one other node are left out.
const SIGNIFICANCE_WITHOUT_NEIGHBOUR: u128 = CERTAIN / 1000;

/// The kind of an attempt's outcome, as evidence about its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutcomeKind {
    Succeeded,
    Failed,
    Stalled,
}

/// The outcome of an attempt of one element, or of a whole gang.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttemptOutcome {
    pub(crate) slot: Slot,
    /// The root of the run's tree. The trials of a sweep are related, and so are the steps of a pipeline.
    pub(crate) root: RunId,
    /// A hash of the owner's name.
    pub(crate) owner: u64,
    /// The number of nodes on which the attempt ran.
    pub(crate) size: u32,
    /// The attempt's nodes, in ascending order. If the element has failed several times, these are only the nodes that
    /// all those attempts had in common.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) kind: OutcomeKind,
    pub(crate) ended: WallMicros,
}

impl AttemptOutcome {
    fn ran_on(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    fn is_failure(&self) -> bool {
        self.kind != OutcomeKind::Succeeded
    }
}

/// The fraction of attempts that have failed or stalled. A gang counts once, and so do the repeated failures of an
/// element.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRate {
    pub failures: u32,
    pub attempts: u32,
}

impl FailureRate {
    fn of<'a>(outcomes: impl Iterator<Item = &'a AttemptOutcome>, kinds: &[OutcomeKind]) -> FailureRate {
        outcomes.fold(FailureRate::default(), |rate, outcome| FailureRate {
            failures: rate.failures + u32::from(kinds.contains(&outcome.kind)),
            attempts: rate.attempts + 1,
        })
    }

    /// Multiplies the probability `chance` by the probability of one more failure at this rate. The estimate uses
    /// Laplace's rule of succession, so a short record proves little.
    fn times(self, chance: u128) -> u128 {
        chance * u128::from(self.failures + 1) / u128::from(self.attempts + 2)
    }
}

/// A failure that counts against a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIncident {
    /// The name of the run.
    pub run: String,
    /// Whether the attempt stalled, as opposed to failing.
    pub has_stalled: bool,
    pub ended: WallMicros,
}

/// The evidence for which a node is quarantined for its rate of failures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineEvidence {
    /// Failures of unrelated runs, the latest first.
    pub incidents: Vec<NodeIncident>,
    /// The failure rate of the attempts on the node since the earliest incident.
    pub here: FailureRate,
    /// The failure rate of the recent attempts on the rest of the pool.
    pub elsewhere: FailureRate,
}

impl std::fmt::Display for QuarantineEvidence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let QuarantineEvidence { incidents, here, elsewhere } = self;
        let runs: Vec<&str> =
            incidents.iter().take(FEWEST_INCIDENTS).map(|incident| incident.run.as_str()).collect();
        write!(f, "{} of its last {} attempts failed or stalled, ", here.failures, here.attempts)?;
        write!(f, "against {} of {} on other nodes; ", elsewhere.failures, elsewhere.attempts)?;
        write!(f, "the runs include {}", runs.join(", "))
    }
}

/// The latest outcomes in a pool, numbered in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecentOutcomes(PageMap<u64, AttemptOutcome>);

impl RecentOutcomes {
    pub(crate) fn add(&mut self, outcome: AttemptOutcome, pool_size: u32) {
        debug_assert!(outcome.nodes.is_sorted(), "`ran_on` needs sorted nodes: {outcome:?}");

        // A repeated failure of the same element is not new evidence, but it clears the nodes that were not involved
        // this time.
        if outcome.is_failure()
            && let Some(earlier) = self.find_failure(outcome.slot)
        {
            earlier.nodes.retain(|node| outcome.ran_on(*node));
            return;
        }

        self.0.insert(self.0.last().map_or(0, |(number, _)| number + 1), outcome);
        while self.0.len() > (pool_size as usize * WINDOW).clamp(FEWEST_REMEMBERED, MAX_REMEMBERED) {
            self.0.pop_first();
        }
    }

    fn find_failure(&mut self, slot: Slot) -> Option<&mut AttemptOutcome> {
        let (number, _) =
            self.0.iter().rev().find(|(_, outcome)| outcome.slot == slot && outcome.is_failure())?;
        self.0.get_mut(&number)
    }

    /// Drops the outcomes in which a node took part.
    pub(crate) fn forget(&mut self, node: NodeId) {
        let of_node = self.0.iter().filter(|(_, outcome)| outcome.ran_on(node));
        for number in of_node.map(|(number, _)| number).collect::<Vec<_>>() {
            self.0.remove(&number);
        }
    }

    /// Returns the evidence against `node` if it is enough for a quarantine, otherwise `None`. `name` returns the name
    /// of a run.
    pub(crate) fn evidence_against(
        &self,
        node: NodeId,
        name: &dyn Fn(RunId) -> String,
    ) -> Option<QuarantineEvidence> {
        let latest = || self.0.iter().rev().map(|(_, outcome)| outcome);
        let here: Vec<_> = latest().filter(|outcome| outcome.ran_on(node)).take(WINDOW).collect();
        if here.iter().filter(|outcome| outcome.is_failure()).count() < FEWEST_INCIDENTS {
            return None;
        }

        let elsewhere: Vec<_> = latest().filter(|outcome| !outcome.ran_on(node)).collect();
        let UnlikelyFailures { incidents, attempts } = [STALLS, ALL_FAILURES]
            .into_iter()
            .find_map(|kinds| own_failures(node, &here, &elsewhere, kinds))?;

        let describe = |incident: &AttemptOutcome| NodeIncident {
            run: name(incident.slot.run),
            has_stalled: incident.kind == OutcomeKind::Stalled,
            ended: incident.ended,
        };
        Some(QuarantineEvidence {
            incidents: incidents.into_iter().map(describe).collect(),
            here: FailureRate::of(here.into_iter().take(attempts), ALL_FAILURES),
            elsewhere: FailureRate::of(elsewhere.into_iter(), ALL_FAILURES),
        })
    }
}

/// A set of failures of unrelated runs that would be very unlikely on a healthy node.
struct UnlikelyFailures<'a> {
    incidents: Vec<&'a AttemptOutcome>,
    /// The number of attempts on the node since the earliest incident, including it.
    attempts: usize,
}

/// Returns the [`unlikely_failures`] of `node`, or `None` if there are none or another node could explain them.
fn own_failures<'a>(
    node: NodeId,
    here: &[&'a AttemptOutcome],
    elsewhere: &[&'a AttemptOutcome],
    kinds: &[OutcomeKind],
) -> Option<UnlikelyFailures<'a>> {
    let failures = unlikely_failures(here, elsewhere, kinds, FEWEST_INCIDENTS, SIGNIFICANCE)?;

    // A healthy node fails as often as a bad node in the same gangs, so the evidence must also hold without each
    // neighbour.
    let neighbours: BTreeSet<NodeId> =
        failures.incidents.iter().flat_map(|incident| &incident.nodes).copied().collect();
    for neighbour in neighbours.into_iter().filter(|neighbour| *neighbour != node) {
        let apart: Vec<_> = here.iter().copied().filter(|outcome| !outcome.ran_on(neighbour)).collect();
        unlikely_failures(&apart, elsewhere, kinds, 2, SIGNIFICANCE_WITHOUT_NEIGHBOUR)?;
    }
    Some(failures)
}

/// Scans a node's outcomes `here`, the latest first, until it has found at least `fewest` failures of unrelated runs
/// that together are less likely than `limit`. Returns `None` if there are no such failures.
/// `elsewhere` has the outcomes on the pool's other nodes, and only failures of these `kinds` count. Probabilities are in fixed
/// point, with `CERTAIN` as 1.
fn unlikely_failures<'a>(
    here: &[&'a AttemptOutcome],
    elsewhere: &[&'a AttemptOutcome],
    kinds: &[OutcomeKind],
    fewest: usize,
    limit: u128,
) -> Option<UnlikelyFailures<'a>> {
    let mut incidents: Vec<&AttemptOutcome> = Vec::new();
    let mut unproven_owners = Vec::new();
    let mut successes = 0;

    // The product of the incidents' probabilities, times the number of ways to mix them with the successes. That number is a
    // binomial coefficient, which grows by one factor with each success and each incident.
    let mut chance = CERTAIN;

    for (position, outcome) in here.iter().copied().enumerate() {
        let counted = incidents.len() as u128;
        if !outcome.is_failure() {
            successes += 1;
            chance = chance * (counted + successes) / successes;
            continue;
        }

        // Runs with the same root, such as the trials of a sweep, are related, and count once.
        if !kinds.contains(&outcome.kind) || incidents.iter().any(|incident| incident.root == outcome.root) {
            continue;
        }

        // A run that has not succeeded elsewhere may simply be broken, so only a few count for each owner.
        let is_proven = elsewhere.iter().any(|other| other.slot == outcome.slot && !other.is_failure());
        if !is_proven {
            if unproven_owners.iter().filter(|owner| **owner == outcome.owner).count() >= UNPROVEN_PER_OWNER {
                continue;
            }
            unproven_owners.push(outcome.owner);
        }

        // Give the node the benefit of the doubt, by taking the highest of the three rates. A gang's size is similar if it is
        // more than half of this one's.
        let known = || elsewhere.iter().chain(&incidents).copied();
        let of_all = FailureRate::of(known(), kinds);
        let of_owner = FailureRate::of(known().filter(|other| other.owner == outcome.owner), kinds);
        let of_size = FailureRate::of(known().filter(|other| other.size * 2 > outcome.size), kinds);
        chance = of_all.times(chance).max(of_owner.times(chance)).max(of_size.times(chance));
        chance = chance * (counted + 1 + successes) / (counted + 1);
        incidents.push(outcome);

        if incidents.len() >= fewest && chance < limit {
            return Some(UnlikelyFailures { incidents, attempts: position + 1 });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use OutcomeKind::{Failed, Stalled, Succeeded};

    fn add(pool: &mut RecentOutcomes, run: u64, owner: u64, nodes: &[u64], kind: OutcomeKind) {
        let slot = Slot { run: RunId(run), element: 0 };
        let size = nodes.len() as u32;
        let nodes = nodes.iter().copied().map(NodeId).collect();
        pool.add(
            AttemptOutcome { slot, root: slot.run, owner, size, nodes, kind, ended: WallMicros(1) },
            100,
        );
    }

    /// A pool in which four owners have had 400 runs, every `nth` of which has failed.
    fn pool_failing_every(nth: u64) -> RecentOutcomes {
        let mut pool = RecentOutcomes::default();
        for run in 1000..1400 {
            add(&mut pool, run, run % 4, &[98, 99], if run.is_multiple_of(nth) { Failed } else { Succeeded });
        }
        pool
    }

    fn is_blamed(pool: &RecentOutcomes, node: u64) -> bool {
        pool.evidence_against(NodeId(node), &|run| run.to_string()).is_some()
    }

    #[test]
    fn failures_count_against_a_node_only_if_they_are_rare_elsewhere() {
        for (nth, kind, is_bad) in [(101, Failed, true), (3, Failed, false), (3, Stalled, true)] {
            let mut pool = pool_failing_every(nth);
            for run in 0..8 {
                add(&mut pool, 100 + run, 0, &[1], Succeeded);
                add(&mut pool, run, run % 4, &[1], kind);
            }
            assert_eq!(is_blamed(&pool, 1), is_bad, "{nth} {kind:?}");
        }
    }

    #[test]
    fn failures_from_only_two_owners_count_once_the_runs_succeed_elsewhere() {
        let mut pool = pool_failing_every(101);
        (0..30).for_each(|run| add(&mut pool, run, run % 2, &[1], Failed));
        assert!(!is_blamed(&pool, 1));
        (0..30).for_each(|run| add(&mut pool, run, run % 2, &[2], Succeeded));
        assert!(is_blamed(&pool, 1));
    }

    #[test]
    fn a_run_that_also_fails_elsewhere_does_not_count_against_a_node() {
        let mut pool = pool_failing_every(101);
        (0..8).for_each(|run| add(&mut pool, run, run % 4, &[1], Failed));
        assert!(is_blamed(&pool, 1));
        (0..8).for_each(|run| add(&mut pool, run, run % 4, &[2], Failed));
        assert!(!is_blamed(&pool, 1) && !is_blamed(&pool, 2));
    }

    #[test]
    fn repeated_failures_of_one_run_count_once() {
        let mut pool = pool_failing_every(101);
        (0..30).for_each(|_| add(&mut pool, 7, 0, &[1], Failed));
        add(&mut pool, 7, 0, &[2], Succeeded);
        assert!(!is_blamed(&pool, 1));
    }

    #[test]
    fn a_node_is_not_blamed_for_a_bad_node_in_the_same_gangs() {
        let mut pool = pool_failing_every(101);
        (0..8).for_each(|run| add(&mut pool, run, run % 4, &[1, 2], Stalled));
        assert!(!is_blamed(&pool, 1) && !is_blamed(&pool, 2));
        (8..11).for_each(|run| add(&mut pool, run, run % 4, &[1, 3], Stalled));
        assert_eq!([1, 2, 3].map(|node| is_blamed(&pool, node)), [true, false, false]);
    }
}
