//! Fair-share drain: an account with a larger share gives nodes to one with a smaller share, and no work is lost. The
//! node takes no new run, and is released when its runs have ended.
//!
//! The rule is Kueue's for fair sharing (KEP-1714, S2-a): an account gives a node only while its share without
//! the node is at least the other's share with it, so that neither takes it back. Idle nodes are released
//! whatever the shares are.

use super::projected_quota::ProjectedQuota;
use super::reclaim::takes_from;
use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::plan::offers::QueueOwner;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::scaling::scale::min_nodes;
use crate::plan::stopping::victims::cooldown_ends;
use crate::resources::Tier;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Level, Now, Quota, Standing};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// The maximum number of pools for which one pass drains the nodes of others. The next pass starts with different
/// pools.
const RECEIVERS_PER_PASS: usize = 32;
/// The maximum number of nodes that one pass drains.
const NODES_PER_PASS: usize = 64;
/// The number of refusals after which a search for nodes ends. The accounts with the largest shares are tried first.
const MAX_REFUSALS: usize = 8;

/// The key of a group of accounts that may take quota from each other: a region, a tier, and the family if each family
/// has its own quota.
pub(crate) type QuotaGroup = (String, Tier, Option<String>);

pub(crate) fn quota_group(quota: &Quota, account: &Account) -> QuotaGroup {
    (account.region.clone(), account.tier, quota.rivals(account))
}

/// A pool that can spare nodes. The greatest `DonorPool` is tried first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DonorPool {
    /// The number of idle nodes that are not headroom. These are taken first.
    idle: u32,
    /// The share of the pool's owner.
    share: Standing,
    /// The total vCPUs of the pool's nodes. Cordoned nodes are excluded, or the pool could lose its last usable node
    /// because of them.
    has: u64,
    pool: Reverse<PoolId>,
    spare: u32,
}

/// The state of one pass's search for nodes to drain for fair share.
pub(crate) struct FairShareDrain {
    now: Now,
    /// Pools for which nodes are drained in this pass.
    receivers: BTreeSet<PoolId>,
    /// The pools for which too little could be drained, each with the number of vCPUs that it needed.
    failed: BTreeMap<PoolId, u64>,
    donors: BTreeMap<QuotaGroup, BinaryHeap<DonorPool>>,
    /// The number of further nodes that this pass may drain.
    nodes_left: usize,
}

impl FairShareDrain {
    pub(crate) fn of(input: &PlanInput<'_>, requests: &[NodeRequest]) -> FairShareDrain {
        let now = input.moment();
        let all: BTreeSet<PoolId> = requests.iter().map(|request| request.pool).collect();
        let first = input.state.turn(input.now);
        let receivers =
            all.range(first..).chain(all.range(..first)).take(RECEIVERS_PER_PASS).copied().collect();
        FairShareDrain {
            now,
            receivers,
            failed: BTreeMap::new(),
            donors: BTreeMap::new(),
            nodes_left: NODES_PER_PASS,
        }
    }

    /// Clears the cached donors, so that the next search lists them again. This is needed after a pool has got a node
    /// back.
    pub(crate) fn forget_donors(&mut self) {
        self.donors.clear();
    }

    /// Drains as many nodes as one batch of `request` needs, or none. Returns `true` if quota will then be enough.
    pub(crate) fn drain_for(
        &mut self,
        input: &PlanInput<'_>,
        index: &Index,
        request: &NodeRequest,
        projected: &mut ProjectedQuota,
        reserved_for: &BTreeSet<Account>,
        plan: &mut Plan,
    ) -> bool {
        if !self.receivers.contains(&request.pool)
            || self.failed.get(&request.pool).is_some_and(|needed| *needed <= request.batch_vcpu())
        {
            return false;
        }

        // Search among the pools that compete for the same quota.
        let quota_group = quota_group(&projected.later, &request.account);
        let mut donors = match self.donors.remove(&quota_group) {
            Some(donors) => donors,
            None => find_donors(input, index, &quota_group, projected, plan),
        };
        let mut search = DrainSearch {
            input,
            index,
            request,
            now: self.now,
            projected,
            claimed: plan.list_claimed_nodes(input.state),
            taken: Vec::new(),
            changed: false,
        };
        let is_enough = search.find_nodes(&mut donors, reserved_for, self.nodes_left);
        let taken = search.taken;
        let changed = search.changed;

        // A failed search that took nodes has modified the donor list, so do not cache that list.
        if is_enough || !changed {
            self.donors.insert(quota_group, donors);
        }
        if !is_enough {
            self.failed.insert(request.pool, request.batch_vcpu());
            return false;
        }

        self.nodes_left -= taken.len();
        // Nodes that are already in a fair-share drain need no new command.
        let stays = |node: &NodeId| input.state.node(*node).is_some_and(|node| !node.gives_way());
        let pool = request.pool;
        plan.commands.extend(taken.into_iter().filter(stays).map(|node| PlanCommand::GiveWay { node, pool }));
        true
    }
}

/// Lists the pools that rent nodes for a run which counts on their other nodes too. The new ones would idle if those left.
fn list_gathering_pools(state: &State, plan: &Plan) -> BTreeSet<PoolId> {
    let is_gang = |run| state.run(run).is_some_and(|run| run.members() > 1);
    let mut pools = BTreeSet::new();
    for (run, claim) in state.claims() {
        pools.extend((claim.waits_for_nodes() && is_gang(run)).then_some(claim.pool));
    }
    for (_, claim) in state.quota_claims() {
        pools.extend(claim.is_for_stops.then_some(claim.pool));
    }
    for command in &plan.commands {
        if let PlanCommand::ClaimStart { run, pool, places } = command {
            pools.extend((places.is_empty() && is_gang(*run)).then_some(*pool));
        }
    }
    pools
}

/// Returns the pools of a quota group that can spare nodes.
fn find_donors(
    input: &PlanInput<'_>,
    index: &Index,
    (region, tier, family): &QuotaGroup,
    projected: &ProjectedQuota,
    plan: &mut Plan,
) -> BinaryHeap<DonorPool> {
    // Count the serving nodes that this pass already takes from each pool.
    let mut gone: BTreeMap<PoolId, u32> = BTreeMap::new();
    for node in projected.gone.iter().filter_map(|node| input.state.node(*node)) {
        *gone.entry(node.pool).or_default() += u32::from(node.serves());
    }

    let gathering = list_gathering_pools(input.state, plan);
    let mut donors = BinaryHeap::new();
    for (id, pool) in input.state.pools().filter(|(id, _)| !gathering.contains(id)) {
        let is_in_group = pool.settings.region == *region
            && pool.settings.tier == *tier
            && family.as_ref().is_none_or(|family| *family == pool.settings.size.family);
        if !is_in_group {
            continue;
        }
        let Some(nodes) = index.pool_nodes(id) else { continue };

        // A pool can spare its ready nodes above `min_instances`. A node whose drain takes too long counts as ready.
        let slow = projected.slow.get(&id).map_or(0, Vec::len) as u32;
        let serving = (nodes.serving() + slow).saturating_sub(gone.get(&id).copied().unwrap_or(0));
        let spare = serving.saturating_sub(pool.settings.min_instances).min(nodes.ready() as u32 + slow);

        // Idle nodes of a pool with queued runs are kept for those runs. Any other pool keeps as many as its `min_instances`
        // and its headroom call for.
        let idle = if index.queue(id).is_none() { nodes.idle().len() as u32 } else { 0 };
        let idle = idle.min(serving.saturating_sub(min_nodes(pool, Some(nodes))));

        let cooldown_ends = cooldown_ends(pool);
        if cooldown_ends > input.now {
            plan.look_again_at(cooldown_ends);
        } else if spare > 0 {
            let has = u64::from(pool.capacity().vcpu) * u64::from(serving);
            // Donors are ranked by their owners' present shares, with no further vCPUs added.
            let share = projected.held.share(&pool.account(), 0);
            donors.push(DonorPool { idle, share, has, pool: Reverse(id), spare });
        }
    }
    donors
}

/// The set of pools that need not be tried again once one of them could not spare a node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RefusalScope {
    /// A workspace other than the requester's.
    Workspace(String),
    /// Another team in the requester's workspace.
    Team(Option<String>),
    /// Another pool of the requester.
    Pool(PoolId),
}

/// A search for nodes to drain for one request.
struct DrainSearch<'a> {
    input: &'a PlanInput<'a>,
    index: &'a Index,
    request: &'a NodeRequest,
    now: Now,
    projected: &'a mut ProjectedQuota,
    /// The nodes that stay, because a run has been promised its start there.
    claimed: BTreeSet<NodeId>,
    taken: Vec<NodeId>,
    /// Whether any node was taken, even if it was put back.
    changed: bool,
}

impl<'a> DrainSearch<'a> {
    /// Returns whether `pool` and the requester serve one serverless queue, whose order decides between them.
    fn shares_queue_with(&self, pool: &Pool) -> bool {
        let owner = self.input.state.pool(self.request.pool).and_then(QueueOwner::of_pool);
        owner.is_some() && owner == QueueOwner::of_pool(pool)
    }

    /// Takes up to `max` nodes from `donors`, pool by pool, and puts all of them back if they do not free enough quota.
    /// Returns `true` if they do.
    fn find_nodes(
        &mut self,
        donors: &mut BinaryHeap<DonorPool>,
        reserved_for: &BTreeSet<Account>,
        max: usize,
    ) -> bool {
        let mut skipped = Vec::new();
        let mut refused = BTreeSet::new();
        let reached = self.projected.held.share(&self.request.account, self.request.batch_vcpu());
        while !self.has_quota() && self.taken.len() < max && refused.len() < MAX_REFUSALS {
            let Some(mut donor) = donors.pop() else { break };
            let Some(pool) = self.input.state.pool(donor.pool.0) else { continue };
            let account = pool.account();

            // Earlier grants and drains may have lowered the donor's share. If so, put the donor back with its current
            // share.
            let share = self.projected.held.share(&account, 0);
            if share < donor.share {
                donors.push(DonorPool { share, ..donor });
                continue;
            }

            // Most searches end here, because an owner gives no busy node to one that would then have more.
            let has_less = self.select_level(&account, share) < self.select_level(&account, reached);
            let has_same_owner = account.owner() == self.request.account.owner();
            if donor.idle == 0 && has_less && !has_same_owner && !mutants::is(Mutant::GiveAll) {
                skipped.push(donor);
                continue;
            }

            // If a quota account cannot spare a node in one pool, it cannot spare one in its other pools either.
            let scope = self.refusal_scope(donor.pool.0, &account);
            let is_candidate = donor.pool.0 != self.request.pool
                && !self.shares_queue_with(pool)
                && (donor.idle > 0 || !refused.contains(&scope))
                && (donor.idle > 0 || !reserved_for.contains(&account))
                && takes_from(&mut self.projected.later, pool, &self.request.account, self.now);
            if !is_candidate {
                skipped.push(donor);
                continue;
            }

            match self.spare_node(&donor, pool) {
                Some(node) => {
                    self.take(node, pool);
                    donor.has = donor.has.saturating_sub(pool.capacity().vcpu.into());
                    donor.share = self.projected.held.share(&account, 0);
                    donor.spare -= 1;
                    donor.idle = donor.idle.saturating_sub(1);
                    if donor.spare > 0 {
                        donors.push(donor);
                    }
                }
                // The donor has no idle nodes left, so try its busy nodes.
                None if donor.idle > 0 => donors.push(DonorPool { idle: 0, ..donor }),
                None => {
                    refused.insert(scope);
                    skipped.push(donor);
                }
            }
        }
        donors.extend(skipped);

        let is_enough = self.has_quota();
        // Put back the nodes that are not needed: several small nodes may have been taken before a large node that
        // suffices alone.
        for at in (0..self.taken.len()).rev() {
            let node = self.taken[at];
            let Some(pool) = self.find_pool(node) else { continue };
            self.put_back(node, pool);
            if is_enough && !self.has_quota() {
                self.take(node, pool);
            }
        }
        is_enough
    }

    fn refusal_scope(&self, pool: PoolId, account: &Account) -> RefusalScope {
        let requester = &self.request.account;
        if account.workspace != requester.workspace {
            RefusalScope::Workspace(account.workspace.clone())
        } else if account.team != requester.team {
            RefusalScope::Team(account.team.clone())
        } else {
            RefusalScope::Pool(pool)
        }
    }

    fn has_quota(&self) -> bool {
        self.projected.later.room(&self.request.account, self.request.batch_vcpu(), self.now) > 0
    }

    fn may_take(&self, node: NodeId) -> bool {
        !self.projected.gone.contains(&node) && !self.claimed.contains(&node)
    }

    fn take(&mut self, node: NodeId, pool: &Pool) {
        let is_new = self.projected.gone.insert(node);
        debug_assert!(is_new, "{node} is taken twice in one pass");
        self.projected.count_drained(pool);
        self.taken.push(node);
        self.changed = true;
    }

    fn put_back(&mut self, node: NodeId, pool: &Pool) {
        self.projected.gone.remove(&node);
        self.projected.count_kept(pool);
        self.taken.retain(|taken| *taken != node);
    }

    fn find_pool(&self, node: NodeId) -> Option<&'a Pool> {
        let state = self.input.state;
        state.pool(state.node(node)?.pool)
    }

    /// Returns the next node to drain from `donor`, or `None` if the pool's owner cannot spare one.
    fn spare_node(&mut self, donor: &DonorPool, pool: &Pool) -> Option<NodeId> {
        if donor.idle > 0 {
            let mut idle = self.index.pool_nodes(donor.pool.0)?.idle().map(|(_, node)| node);
            return idle.find(|node| self.may_take(*node));
        }

        // Compare the shares as they would be without the busy node.
        let node = self.next_node(donor.pool.0)?;
        self.projected.count_drained(pool);
        let leaves = self.leaves_enough(donor, pool);
        self.projected.count_kept(pool);

        if mutants::is(Mutant::GiveAll) {
            return Some(node);
        }
        leaves.then_some(node)
    }

    /// Returns `true` if the donor pool's owner keeps at least the share that the requesting account reaches.
    fn leaves_enough(&self, donor: &DonorPool, pool: &Pool) -> bool {
        let request = self.request;
        let account = pool.account();
        let needed = request.batch_vcpu();
        let vcpu = u64::from(pool.capacity().vcpu);

        // Between two pools of one owner, their vCPUs are compared.
        if account.owner() == request.account.owner() {
            // Nodes whose drain is overdue may end up staying, so count them for the receiver, just as for a donor.
            let slow = self.projected.slow.get(&request.pool).into_iter().flatten();
            let stay = slow.filter(|node| !self.projected.gone.contains(node)).count() as u64;
            return donor.has.saturating_sub(vcpu) >= request.has + stay * request.vcpu + needed;
        }

        let part = |standing| self.select_level(&account, standing);
        let share = |account, more| part(self.projected.held.share(account, more));
        let stands = |account, more| part(self.projected.later.standing(account, more, self.now));
        self.projected.later.may_go(&account, &request.account)
            && share(&account, 0) >= share(&request.account, needed)
            && stands(&account, vcpu) > stands(&request.account, needed)
    }

    /// Returns the level at which the requester is compared with `donor`: as workspaces, or as teams of one workspace.
    fn select_level(&self, donor: &Account, standing: Standing) -> Level {
        if donor.workspace == self.request.account.workspace { standing.own } else { standing.workspace }
    }

    /// Returns the busy node of the pool `id` that should be free first. If a drain in this pool took too long, another
    /// node is tried; the slow one is taken only if there is no other.
    fn next_node(&self, id: PoolId) -> Option<NodeId> {
        let free = |node: &NodeId| self.may_take(*node);
        // Skip idle nodes, which a pool with queued runs keeps for those runs.
        let works = |node| self.input.state.node(node).is_some_and(|node| !node.is_idle());
        let usable =
            |(_, node): &(Millis, NodeId)| free(node) && works(*node) && !self.input.silent.contains(node);
        let mut nodes = self.index.pool_nodes(id)?.clearing().filter(usable).peekable();
        let mut slow = self.projected.slow.get(&id).into_iter().flatten().copied().filter(free);
        match (slow.next(), nodes.peek().copied()) {
            // No node has a known end, so try the nodes round-robin by ID.
            (Some(last), Some((Millis::NEVER, _))) => {
                nodes.map(|(_, node)| node).min_by_key(|node| (*node < last, *node))
            }
            (slow, first) => first.map(|(_, node)| node).or(slow),
        }
    }
}

/// Cancels fair-share drains that no request needs any more.
pub(crate) fn cancel_unneeded_drains(input: &PlanInput<'_>, mut projected: ProjectedQuota, plan: &mut Plan) {
    let state = input.state;
    let now = input.moment();
    let is_unused = |node: &NodeId| !projected.gone.contains(node) && !plan.giving_way.contains(node);
    let mut stays: Vec<NodeId> = projected.slow.values().flatten().copied().filter(is_unused).collect();
    let draining: Vec<NodeId> = projected.draining.iter().copied().filter(is_unused).collect();
    for node in draining.into_iter().rev() {
        let Some(pool) = state.node(node).and_then(|node| state.pool(node.pool)) else { continue };
        if projected.later.room(&pool.account(), pool.capacity().vcpu.into(), now) > 0 {
            projected.count_kept(pool);
            stays.push(node);
        }
    }
    plan.commands.extend(stays.into_iter().map(|node| PlanCommand::Stay { node }));
}
