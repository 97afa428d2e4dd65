//! S10: checks that a run for which others were stopped starts on the capacity that they freed. No run that is less or
//! equally entitled takes that capacity, and the run starts soon after the victims have ended. A run that is moved has
//! the same guarantee for its new place.

use super::capacity_over_time::CapacityOverTime;
use super::steady_pool::{has_surplus, is_budget_spent, is_near_running_limit};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::constraints::{NaiveConstraints, is_constrained};
use crate::naive::demand::NaiveDemand;
use crate::naive::elastic::is_resizing;
use crate::naive::gpus::{count_gpus, find_model_name, find_outage};
use crate::naive::run_quota::{NaiveRunQuota, list_member_nodes};
use crate::naive::runs::{self, STUCK_AFTER};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::ReleaseReason;
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{Fence, NodeId, PoolId, RunId};
use tidegate_scheduler::isolation::Isolation;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::Band;
use tidegate_scheduler::state::runs::{Attempt, Run};
use tidegate_scheduler::time::Millis;

/// A run that fits must start within this time or this many passes, whichever takes longer.
const SOON: (Millis, u32) = (Millis::seconds(15), 3);

#[derive(Default)]
pub(crate) struct FreedCapacityIsKept {
    promises: BTreeMap<RunId, PreemptionPromise>,
}

/// The guarantee that a preemption gives to the run for which it was made.
struct PreemptionPromise {
    entry: u64,
    since: Millis,
    pool: PoolId,
    demand: NaiveDemand,
    band: Band,
    victims: BTreeSet<Fence>,
    /// The nodes that the run may be counting on.
    nodes: BTreeSet<NodeId>,
    /// The time since which the run has fitted, and the number of passes that have left it waiting since. `None` while
    /// it does not fit.
    fits_since: Option<(Millis, u32)>,
}

impl PreemptionPromise {
    fn new(at: &AppliedEntry<'_>, run: &Run) -> PreemptionPromise {
        let demand = NaiveDemand::of(run);
        // A gang may also rely on nodes where no run had to be stopped.
        let ready = at.before.nodes().filter(|(_, node)| node.pool == run.pool && node.is_ready());
        let is_used = |id: &NodeId| demand.members > 1 && at.silent.is_none_or(|silent| !silent.contains(id));
        PreemptionPromise {
            entry: at.index,
            since: at.after.now(),
            pool: run.pool,
            demand,
            band: Band::of(run.priority),
            victims: BTreeSet::new(),
            nodes: ready.map(|(id, _)| id).filter(is_used).collect(),
            fits_since: None,
        }
    }

    /// Returns whether the promise no longer applies, because a fault, a client, a limit or a more entitled run has
    /// intervened.
    fn has_lapsed(&self, at: &AppliedEntry<'_>, id: RunId, silent: &BTreeSet<NodeId>) -> bool {
        let (Some(run), Some(pool)) = (at.after.run(id), at.after.pool(self.pool)) else { return true };
        let is_lost =
            |id: &NodeId| silent.contains(id) || !at.after.node(*id).is_some_and(|node| node.is_ready());
        let is_changed = |what: &What| match what {
            What::RunSet { run, .. }
            | What::Held { run, .. }
            | What::Moved { run, .. }
            | What::CancelRequested { run, .. } => *run == id,
            What::Node { node, change, .. } => self.nodes.contains(node) && *change != NodeChange::Ready,
            What::PoolApplied { pool: name, .. } => *name == pool.settings.name,
            _ => false,
        };
        // Only a run that was queued after the stops may take over the claim, for its band or its team's guarantee.
        let outranks = |(other, later): (RunId, &Run)| {
            let may_own = || {
                at.before.run_quota().has_owners(&pool.settings)
                    && at.before.charged_team(other) != at.before.charged_team(id)
            };
            later.pool == self.pool
                && later.queued >= self.since
                && runs::startable(later) > 0
                && (Band::of(later.priority) > self.band || may_own())
        };
        let is_moving = run.elements.placed().any(|(_, fence)| self.victims.contains(&fence));
        (runs::startable(run) == 0 && !is_moving)
            || pool.deleting
            || self.has_lost_resources(at)
            || self.nodes.iter().any(is_lost)
            || self.waits_for_stuck_attempt(at.after)
            || at.changes.events.iter().any(|event| is_changed(&event.what))
            || at.before.runs().iter().any(outranks)
            || has_surplus(at.after, self.pool, pool, at.after.moment())
            || is_near_running_limit(at, pool)
            || [at.before, at.after].into_iter().any(|state| self.is_forbidden(at, state, id))
    }

    fn waits_for_stuck_attempt(&self, state: &State) -> bool {
        state.attempts().any(|(_, attempt)| {
            let is_stuck = attempt.stopping.is_some() && attempt.until.after(STUCK_AFTER) < state.now();
            is_stuck && self.nodes.contains(&attempt.node)
        })
    }

    /// Returns whether a booking or a change of GPUs may keep the run from the nodes that it counts on.
    fn has_lost_resources(&self, at: &AppliedEntry<'_>) -> bool {
        let has_changed = |node: NodeId| {
            (0..count_gpus(at.after, node)).any(|device| {
                let [before, after] = [at.before, at.after]
                    .map(|state| (find_outage(state, node, device), find_model_name(state, node, device)));
                before != after
            })
        };
        let bookings = [at.before, at.after].map(|state| list_upcoming(state, at.after.wall(), at.commands));
        self.nodes.iter().any(|node| {
            has_changed(*node) || bookings.iter().flatten().any(|booking| booking.parts.contains_key(node))
        })
    }

    /// Returns whether quota, or the resources that must stay free for GPUs, forbid run `id` to start on the nodes that
    /// it has claimed.
    fn is_forbidden(&self, at: &AppliedEntry<'_>, state: &State, id: RunId) -> bool {
        let claim = at.before.claim(id).or(at.after.claim(id)).filter(|_| is_constrained(state, self.pool));
        claim.zip(state.pool(self.pool)).is_some_and(|(claim, pool)| {
            let mut quota = NaiveRunQuota::for_pass(state, at.after.moment());
            quota.refund_claim(id);
            !NaiveConstraints::new(state, self.pool, pool, &quota).admits(
                id,
                self.demand.need,
                &list_member_nodes(&claim.nodes),
            )
        })
    }

    /// Returns whether the run fits now or, if `after_stops`, once the attempts that are stopping have ended.
    fn fits(&self, state: &State, silent: &BTreeSet<NodeId>, after_stops: bool) -> bool {
        let end = |attempt: &Attempt| {
            if after_stops && attempt.stopping.is_some() { Millis(0) } else { Millis::NEVER }
        };
        CapacityOverTime::with_ends(state, self.pool, silent, end).fits_at(&self.demand, state.now())
    }

    /// Describes how entry `at` breaks the promise, or returns `None` if it does not.
    fn find_breach(&mut self, at: &AppliedEntry<'_>, id: RunId, silent: &BTreeSet<NodeId>) -> Option<String> {
        if !self.fits(at.after, silent, true) {
            let started = at.changes.events.iter().filter_map(|event| match event.what {
                What::Started { slot, node, .. } if at.after.node(node)?.pool == self.pool => {
                    Some((slot.run, node))
                }
                _ => None,
            });
            return Some(format!("it no longer fits after the starts {:?}", started.collect::<Vec<_>>()));
        }
        let have_ended = self.victims.iter().all(|victim| at.before.attempt(*victim).is_none())
            && !is_claimed_gpu_held(at.before, id)
            // A gang restarts only once all its members have ended.
            && at.before.run(id).is_some_and(|run| runs::startable(run) > 0);
        if !have_ended || is_budget_spent(at) || !self.fits(at.before, silent, false) {
            self.fits_since = None;
            return None;
        }
        let now = at.after.now();
        let (since, passes) = self.fits_since.get_or_insert((now, 0));
        *passes += 1;
        (now.since(*since) > SOON.0 && *passes > SOON.1)
            .then(|| format!("it has fitted since {since}, and still waits"))
    }

    fn mark_kept(&self, coverage: &mut Coverage) {
        coverage.mark(Mark::StartedOnFreed);
        if self.victims.len() > 1 {
            coverage.mark(Mark::StartedOnFreedBySeveral);
        }
        if self.demand.members > 1 {
            coverage.mark(Mark::GangStartedOnFreed);
        }
    }
}

/// Returns whether an attempt that is stopping still holds a GPU that `run` has claimed, or a node of that claim that takes
/// one user, or on which an earlier claim keeps what is free. A claim also counts on the attempts that were stopped before
/// it, and on other nodes its run starts only in its turn.
fn is_claimed_gpu_held(state: &State, run: RunId) -> bool {
    let mut stopping = state.attempts().filter(|(_, attempt)| attempt.stopping.is_some());
    state.claim(run).is_some_and(|claim| {
        stopping.any(|(_, attempt)| {
            let earlier = state.claims().filter(|(_, other)| other.since < claim.since);
            let holds_node = state.isolation(attempt.node) == Isolation::OneUser
                || earlier.flat_map(|(_, other)| &other.places).any(|place| place.node == attempt.node);
            let mut on_node = claim.places.iter().filter(|place| place.node == attempt.node);
            on_node.any(|place| holds_node || !place.devices.intersection(attempt.devices).is_empty())
        })
    })
}

impl FreedCapacityIsKept {
    /// Opens a promise for each preemption, and closes it when its run starts.
    fn follow_events(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage) {
        for event in &at.changes.events {
            match event.what {
                What::Preempted { fence, by, .. } => {
                    let (Some(run), Some(victim)) = (at.before.run(by), at.before.attempt(fence)) else {
                        continue;
                    };
                    let promise = self.promises.entry(by).or_insert_with(|| PreemptionPromise::new(at, run));
                    promise.victims.insert(fence);
                    promise.nodes.insert(victim.node);
                    let claimed = at.after.claim(by).into_iter().flat_map(|claim| &claim.nodes);
                    promise.nodes.extend(claimed.map(|(node, _)| *node));
                    if at.after.run(victim.slot.run).is_some_and(|run| is_resizing(at.after, run)) {
                        coverage.mark(Mark::ShrinkJudged);
                    }
                    if let Some((moved, claim)) =
                        at.before.run(victim.slot.run).zip(at.after.claim(victim.slot.run))
                        && at
                            .after
                            .attempt(fence)
                            .is_some_and(|attempt| attempt.stopping == Some(StopCause::Relocated))
                    {
                        let nodes = claim.nodes.iter().map(|(node, _)| *node).collect();
                        let promise = PreemptionPromise {
                            victims: [fence].into(),
                            nodes,
                            ..PreemptionPromise::new(at, moved)
                        };
                        self.promises.insert(victim.slot.run, promise);
                    }
                }
                What::Started { slot, .. } => {
                    self.promises.remove(&slot.run).inspect(|promise| promise.mark_kept(coverage));
                }
                // Releasing a freed node as idle is the planner's own decision, so it does not excuse a broken promise.
                What::Node { node, change: NodeChange::Released { reason: ReleaseReason::Idle }, .. } => {
                    for promise in self.promises.values_mut() {
                        promise.nodes.remove(&node);
                    }
                }
                _ => {}
            }
        }
    }
}

impl Checker for FreedCapacityIsKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let Some(silent) = at.silent else {
            // Promises survive a new leader's empty entry, but not a drain of the cluster.
            if !at.commands.is_empty() {
                self.promises.clear();
            }
            return;
        };
        self.follow_events(at, coverage);
        self.promises.retain(|run, promise| {
            if promise.has_lapsed(at, *run, silent) {
                return false;
            }
            let Some(breach) = promise.find_breach(at, *run, silent) else { return true };
            problems.push(format!(
                "S10 freed capacity: entry {}: {:?} were stopped for {run} in entry {}, but {breach}; it needs {:?}",
                at.index, promise.victims, promise.entry, promise.demand
            ));
            false
        });
    }
}
