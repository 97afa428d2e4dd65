//! Lists the attempts that may be stopped for other runs, and the work that is lost with each.

use super::ranking::{ClaimRank, Stake, rank};
use crate::ids::{Fence, NodeId};
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::resources::Resources;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Now;
use crate::time::Millis;
use std::cmp::Reverse;

/// The maximum number of a pool's nodes that are considered.
pub(crate) const NODES_CONSIDERED: usize = 4096;

/// The reason why an attempt is exempt from preemption, unless it borrows what another team owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    None,
    /// The attempt has reached the maximum number of preemptions.
    Exhausted,
    /// The attempt's job has `preemptible: false`.
    Requested,
}

/// An attempt that could be stopped. Victims are ordered cheapest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Victim {
    pub(crate) protection: Protection,
    pub(crate) rank: ClaimRank,
    /// The work that would be lost, as vCPUs multiplied by the milliseconds since the attempt's last checkpoint. An
    /// attempt that holds a larger fraction of its node's GPUs or memory counts with that fraction of the vCPUs.
    pub(crate) lost: u64,
    /// The time at which the attempt was placed, reversed so that the newest attempt sorts first.
    placed: Reverse<Millis>,
    pub(crate) fence: Fence,
}

/// Lists the attempts on a node that have no protection, the cheapest first.
pub(crate) fn stoppable(state: &State, node: NodeId, now: Now) -> Option<Vec<Victim>> {
    let mut victims = list_victims(state, node, now)?;
    victims.retain(|victim| victim.protection == Protection::None);
    Some(victims)
}

/// Lists the attempts on `node` that have run for their `min_run_time` and are not stopping, the cheapest first.
pub(crate) fn list_victims(state: &State, node: NodeId, now: Now) -> Option<Vec<Victim>> {
    let node = state.node(node)?;
    let pool = state.pool(node.pool)?;
    Some(sort(node.attempts.iter().filter_map(|fence| find_victim(state, pool, *fence, now))))
}

/// Collects `victims` into a vector, sorted cheapest first.
pub(crate) fn sort(victims: impl Iterator<Item = Victim>) -> Vec<Victim> {
    let mut victims: Vec<Victim> = victims.collect();
    victims.sort_unstable();
    victims
}

/// Returns the next time after `now` at which an attempt in `pool` reaches its `min_run_time`, before which it is not
/// stopped. Returns `None` if there is no such attempt.
pub(crate) fn next_stoppable_at(
    state: &State,
    pool: &Pool,
    nodes: &PoolNodes,
    now: Millis,
) -> Option<Millis> {
    let min = pool.settings.policy.min_run_time;
    if min.0 == 0 {
        return None;
    }
    let on = |(_, node): (Resources, NodeId)| state.node(node).map(|node| node.attempts.iter());
    let attempts = nodes.free().take(NODES_CONSIDERED).filter_map(on).flatten();
    let placed = attempts.filter_map(|fence| Some(state.attempt(*fence)?.placed.after(min)));
    placed.filter(|at| *at > now).min()
}

/// Returns an attempt as a victim, unless it is stopping, is within its `min_run_time`, or runs within its own booking.
pub(crate) fn find_victim(state: &State, pool: &Pool, fence: Fence, now: Now) -> Option<Victim> {
    let attempt = state.attempt(fence).filter(|attempt| attempt.stopping.is_none())?;
    let is_spared = now.time < attempt.placed.after(pool.settings.policy.min_run_time)
        || state.is_within_booking(attempt.slot.run, attempt.node, attempt.granted_devices(), now.wall);
    (!is_spared).then(|| rate_victim(state, fence, now.time))?
}

/// Computes the cost of stopping the attempt `fence`, whether or not stopping it is allowed.
pub(crate) fn rate_victim(state: &State, fence: Fence, now: Millis) -> Option<Victim> {
    let attempt = state.attempt(fence)?;
    let run = state.run(attempt.slot.run)?;
    let pool = state.pool(run.pool)?;
    let protection = if run.is_protected() && !mutants::is(Mutant::PreemptProtected) {
        Protection::Requested
    } else if attempt.tries.is_exhausted() {
        Protection::Exhausted
    } else {
        Protection::None
    };
    // If one member of a gang stops, all other members lose their work too.
    let members = u64::from(run.members());
    let millionths = u128::from(attempt.resources.dominant_part(pool.capacity()));
    let vcpu = millionths * u128::from(pool.capacity().vcpu) * u128::from(members);
    let lost = u64::try_from(vcpu * u128::from(now.since(attempt.saved).0) / 1_000_000).unwrap_or(u64::MAX);
    Some(Victim {
        protection,
        rank: rank(Stake::Running(run), false),
        lost,
        placed: Reverse(attempt.placed),
        fence,
    })
}

/// Returns a minimal subset of `victims` for which `fits` is `true`, or `None` if all of them are not enough.
///
/// The cheapest victims are taken until the run fits. Then those that are not needed are spared, the most expensive
/// first.
pub(crate) fn fewest(victims: Vec<Victim>, fits: impl Fn(&[Victim]) -> bool) -> Option<Vec<Victim>> {
    let mut taken: Vec<Victim> = Vec::new();
    let mut rest = victims.into_iter();
    while !fits(&taken) {
        taken.push(rest.next()?);
    }
    for at in (0..taken.len()).rev() {
        let spared = taken.remove(at);
        if !fits(&taken) {
            taken.insert(at, spared);
        }
    }
    Some(taken)
}
