//! Reclaim: an account that needs its own quota takes it back from the accounts that borrowed it.
//!
//! Idle nodes are taken first, then those on which the least work is lost. Nothing is reclaimed if quota becomes free
//! anyway, and a pool whose runs were stopped has a cooldown before it loses more.

use super::projected_quota::{self, ProjectedQuota};
use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::stopping::victims;
use crate::plan::stopping::victims::cooldown_ends;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Claim, Now, Quota, Stage};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of nodes that are reclaimed for one batch.
const NODES_PER_BATCH: usize = 64;
/// The maximum number of nodes of each pool that are considered.
const NODES_CONSIDERED: usize = 1024;

/// A node that could be reclaimed, and the work that is lost with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReclaimCandidate {
    lost: u64,
    node: NodeId,
    pool: PoolId,
}

/// The set of borrowers from which an account may reclaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReclaimScope {
    other_workspaces: bool,
    /// Whether the account may reclaim within its own workspace. That requires the team's own quota, because sibling
    /// teams share the workspace's.
    siblings: bool,
}

/// A cache of the nodes that could be reclaimed, as far as this pass has listed them.
#[derive(Debug, Default)]
pub(crate) struct QuotaReclaim {
    /// For each requesting pool, the scope of its claim and the candidate nodes, the cheapest first.
    candidates: BTreeMap<PoolId, (ReclaimScope, Vec<ReclaimCandidate>)>,
}

impl QuotaReclaim {
    /// Reclaims nodes for one batch of `request`, if its account has a claim to them. Returns `true` if quota is then
    /// enough.
    pub(crate) fn reclaim_for(
        &mut self,
        input: &PlanInput<'_>,
        index: &Index,
        request: &NodeRequest,
        projected: &mut ProjectedQuota,
        plan: &mut Plan,
    ) -> bool {
        let now = input.moment();
        if projected.soon.owned(&request.account) == 0 {
            return false;
        }

        // Only a request within the account's own quota may reclaim.
        let standing = projected.soon.standing(&request.account, request.batch_vcpu(), now);
        let Some(claim) = standing.claim() else { return false };
        let (team_borrows, _) = standing.own;
        let claim = ReclaimScope { other_workspaces: claim == Claim::Region, siblings: !team_borrows };

        // Changes on other pools' nodes do not mark this pool as dirty, so replan it periodically.
        plan.waits = true;
        let known = self.candidates.remove(&request.pool).filter(|(scope, _)| *scope == claim);
        let candidates = match known {
            Some((_, candidates)) => candidates,
            None => reclaimable_nodes(input, index, request, claim, &mut projected.soon, plan),
        };

        // Taken nodes stay in the cached list, because a node that is later spared may be taken again.
        let left = candidates.iter().filter(|candidate| !projected.gone.contains(&candidate.node));
        let taken = choose_fewest(input, request, left, &mut projected.soon);
        self.candidates.insert(request.pool, (claim, candidates));
        let Some(taken) = taken else { return false };

        for candidate in taken {
            let is_new = projected.gone.insert(candidate.node);
            debug_assert!(is_new, "{} is taken twice in one pass", candidate.node);
            // A node in fair-share drain is already counted as gone.
            if !projected.draining.contains(&candidate.node)
                && let Some(pool) = input.state.pool(candidate.pool)
            {
                projected.count_drained(pool);
            }
            plan.commands.push(PlanCommand::ReclaimNode { node: candidate.node, pool: request.pool });
        }
        true
    }
}

/// Lists the nodes of the borrowers in `claim` that may be reclaimed for `request` now, the cheapest first.
fn reclaimable_nodes(
    input: &PlanInput<'_>,
    index: &Index,
    request: &NodeRequest,
    claim: ReclaimScope,
    quota: &mut Quota,
    plan: &mut Plan,
) -> Vec<ReclaimCandidate> {
    let now = input.moment();
    let mut nodes = Vec::new();
    let borrowers = input
        .state
        .pools()
        .filter(|(_, pool)| pool.account() != request.account && competes(pool, &request.account, claim));
    for (id, pool) in borrowers {
        let Some(pool_nodes) = index.pool_nodes(id) else { continue };
        if !takes_from(quota, pool, &request.account, now) {
            continue;
        }

        let cooldown_ends = cooldown_ends(pool);
        if cooldown_ends > input.now {
            plan.look_again_at(cooldown_ends);
            continue;
        }

        let gives_way = |node: &NodeId| input.state.node(*node).is_some_and(|node| node.gives_way());
        let free = pool_nodes.draining().filter(gives_way).chain(pool_nodes.free().map(|(_, node)| node));
        nodes.extend(free.take(NODES_CONSIDERED).filter_map(|node| candidate(input, id, node)));
        if let Some(at) = victims::next_stoppable_at(input.state, pool, pool_nodes, input.now) {
            plan.look_again_at(at);
        }
    }

    // Skip nodes on which this pass starts a run. They are no longer idle, and reclaiming them would lose that run.
    let starting = collect_starting_nodes(plan);
    nodes.retain(|candidate: &ReclaimCandidate| !starting.contains(&candidate.node));
    nodes.sort_unstable();
    nodes
}

/// Counts the nodes that `pool` could reclaim for one more node of its own, if their runs were not protected.
pub(crate) fn count_protected_borrowers(state: &State, pool: &Pool, now: Now) -> u64 {
    let account = pool.account();
    let mut quota = state.quota().clone();
    if quota.owned(&account) == 0 {
        return 0;
    }
    let standing = quota.standing(&account, pool.capacity().vcpu.into(), now);
    let Some(claim) = standing.claim() else { return 0 };
    let (team_borrows, _) = standing.own;
    let scope = ReclaimScope { other_workspaces: claim == Claim::Region, siblings: !team_borrows };

    let mut lent = BTreeSet::new();
    for (id, other) in state.pools().filter(|(_, other)| competes(other, &account, scope)) {
        if takes_from(&mut quota, other, &account, now) && quota.may_go(&other.account(), &account) {
            lent.insert(id);
        }
    }

    let mut nodes = BTreeSet::new();
    for (_, attempt) in state.attempts().filter(|(_, attempt)| attempt.stopping.is_none()) {
        let Some(run) = state.run(attempt.slot.run) else { continue };
        if lent.contains(&run.pool) && run.is_protected() {
            nodes.insert(attempt.node);
        }
    }
    nodes.len() as u64
}

/// Returns the nodes on which `plan` starts runs.
fn collect_starting_nodes(plan: &Plan) -> BTreeSet<NodeId> {
    let nodes = plan.commands.iter().flat_map(|command| match command {
        PlanCommand::Start { node, .. } => vec![*node],
        PlanCommand::StartGang { places, .. } => places.iter().map(|place| place.node).collect(),
        _ => Vec::new(),
    });
    nodes.collect()
}

/// Chooses a minimal set of `candidates` that frees enough quota for `request`: takes the cheapest nodes until quota is
/// enough, then spares each that is not needed. Returns `None` if all of them are not enough.
fn choose_fewest<'a>(
    input: &PlanInput<'_>,
    request: &NodeRequest,
    candidates: impl Iterator<Item = &'a ReclaimCandidate>,
    quota: &mut Quota,
) -> Option<Vec<ReclaimCandidate>> {
    let now = input.moment();
    let pool_of = |candidate: &ReclaimCandidate| input.state.pool(candidate.pool);
    let count = |quota: &mut Quota, candidate: &ReclaimCandidate, how| {
        if let Some(pool) = pool_of(candidate) {
            projected_quota::count(quota, pool, how, now);
        }
    };
    let has_quota = |quota: &Quota| quota.room(&request.account, request.batch_vcpu(), now) > 0;

    // Take the cheapest nodes until quota is enough.
    let mut taken = Vec::new();
    for candidate in candidates.take(NODES_CONSIDERED) {
        if has_quota(quota) || taken.len() >= NODES_PER_BATCH {
            break;
        }
        // Skip a node whose account is no longer borrowing once the nodes taken so far are gone.
        if pool_of(candidate).is_some_and(|pool| quota.may_go(&pool.account(), &request.account)) {
            count(quota, candidate, Quota::refund);
            taken.push(*candidate);
        }
    }

    // Spare each node that is not needed, the most expensive first.
    let mut at = taken.len();
    while at > 0 && has_quota(quota) {
        at -= 1;
        count(quota, &taken[at], Quota::charge);
        if has_quota(quota) {
            taken.remove(at);
        } else {
            count(quota, &taken[at], Quota::refund);
        }
    }

    // If all of them are not enough, leave the quota as it was.
    if !has_quota(quota) {
        for candidate in &taken {
            count(quota, candidate, Quota::charge);
        }
        return None;
    }
    Some(taken)
}

/// Returns `true` if a node of `pool` reduces the quota that is available to `from`. A node of another VM family might
/// not.
pub(crate) fn takes_from(quota: &mut Quota, pool: &Pool, from: &Account, now: Now) -> bool {
    let account = pool.account();
    let vcpu = pool.capacity().vcpu.into();
    let had = quota.available(from, now);
    quota.charge(&account, Stage::Bound, vcpu, now);
    let has = quota.available(from, now);
    quota.refund(&account, Stage::Bound, vcpu, now);
    has < had
}

/// Returns `true` if `pool` belongs to another owner, and counts in a quota tree in which `account` has a claim.
fn competes(pool: &Pool, account: &Account, claim: ReclaimScope) -> bool {
    let other = &pool.settings;
    let is_in_scope =
        if other.workspace == account.workspace { claim.siblings } else { claim.other_workspaces };
    is_in_scope
        && other.region == account.region
        && other.tier == account.tier
        && pool.account().owner() != account.owner()
}

fn candidate(input: &PlanInput<'_>, pool: PoolId, node: NodeId) -> Option<ReclaimCandidate> {
    Some(ReclaimCandidate {
        lost: victims::measure_node_loss(input.state, node, input.moment())?,
        node,
        pool,
    })
}
