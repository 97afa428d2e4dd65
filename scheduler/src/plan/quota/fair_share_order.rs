//! Fair-share order: the next node goes to the quota account whose share is lowest after the grant.
//!
//! Shares can be compared only between siblings. So the first request of each workspace is found, and then the
//! workspace that comes first with that request, as in Kueue's fair sharing (KEP-1714).

use crate::ids::PoolId;
use crate::plan::scaling::node_request::NodeRequest;
use crate::state::quota::{Level, Now, Quota, Standing};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// A request's rank within its workspace: whether it is only for growth, the share, then the vCPUs that the pool already has,
/// which breaks ties between pools of one team. Growth would otherwise take the quota that was freed for a larger node.
type RequestRank = (bool, Level, u64);

/// A priority queue of open node requests in fair-share order. A grant can only move other requests back, so an
/// outdated rank is corrected lazily, when its request reaches the front.
pub(crate) struct FairShareOrder {
    requests: Vec<NodeRequest>,
    /// The requests of each workspace.
    groups: Vec<BinaryHeap<Reverse<(RequestRank, usize)>>>,
    /// The workspaces by rank, each with its first request.
    best: BinaryHeap<Reverse<(Level, usize, usize)>>,
    /// A cache of standings by pool and batch size, valid until the next grant. Many gangs in a long queue need the
    /// same number of nodes.
    standings: BTreeMap<(PoolId, u64), Standing>,
    now: Now,
}

impl FairShareOrder {
    pub(crate) fn of(requests: Vec<NodeRequest>, quota: &Quota, now: Now) -> FairShareOrder {
        let groups = Vec::new();
        let best = BinaryHeap::new();
        let standings = BTreeMap::new();
        let mut order = FairShareOrder { requests, groups, best, standings, now };
        let ranks: Vec<RequestRank> = (0..order.requests.len()).map(|at| order.rank(at, quota)).collect();
        let mut groups: BTreeMap<&str, BinaryHeap<_>> = BTreeMap::new();
        for (at, request) in order.requests.iter().enumerate() {
            groups.entry(&request.account.workspace).or_default().push(Reverse((ranks[at], at)));
        }
        order.groups = groups.into_values().collect();
        for group in 0..order.groups.len() {
            order.requeue(group, quota);
        }
        order
    }

    /// Returns the next request in fair-share order, or `None` if none is left. The caller must call `record_grant` or
    /// `record_refusal` on the result, or its workspace gets no further nodes.
    pub(crate) fn next(&mut self, quota: &Quota) -> Option<NextRequest<'_>> {
        loop {
            let Reverse((known, _, group)) = self.best.pop()?;
            let Some(at) = self.find_first(group, quota) else { continue };
            let current = self.workspace_rank(at, quota);
            if current <= known {
                return Some(NextRequest { order: self, group, at });
            }
            self.best.push(Reverse((current, at, group)));
        }
    }

    fn workspace_rank(&mut self, at: usize, quota: &Quota) -> Level {
        self.compute_standing(at, quota).workspace
    }

    fn rank(&mut self, at: usize, quota: &Quota) -> RequestRank {
        (self.requests[at].is_for_growth, self.compute_standing(at, quota).own, self.requests[at].has)
    }

    fn compute_standing(&mut self, at: usize, quota: &Quota) -> Standing {
        let request = &self.requests[at];
        *self.standings.entry((request.pool, request.batch)).or_insert_with(|| {
            let mut standing = quota.standing(&request.account, request.batch_vcpu(), self.now);
            // A request within its team's nominal quota goes before all borrowers, even if its workspace as a whole is
            // borrowing.
            let (borrows, share) = standing.workspace;
            if borrows && standing.claim().is_some() && quota.owned(&request.account) > 0 {
                standing.workspace = (false, share);
            }
            standing
        })
    }

    /// Returns the index of the first request of the workspace `group` according to the current shares, correcting
    /// outdated ranks on the way.
    fn find_first(&mut self, group: usize, quota: &Quota) -> Option<usize> {
        loop {
            let Reverse((known, at)) = *self.groups[group].peek()?;
            let current = self.rank(at, quota);
            if current <= known {
                return Some(at);
            }
            self.groups[group].pop();
            self.groups[group].push(Reverse((current, at)));
        }
    }

    fn requeue(&mut self, group: usize, quota: &Quota) {
        if let Some(at) = self.find_first(group, quota) {
            let rank = self.workspace_rank(at, quota);
            self.best.push(Reverse((rank, at, group)));
        }
    }
}

/// A handle to the request that may get the next nodes.
pub(crate) struct NextRequest<'a> {
    order: &'a mut FairShareOrder,
    group: usize,
    at: usize,
}

impl NextRequest<'_> {
    pub(crate) fn request(&self) -> &NodeRequest {
        &self.order.requests[self.at]
    }

    /// Records that one batch of the request was granted, and requeues its workspace.
    pub(crate) fn record_grant(self, quota: &Quota) {
        self.order.standings.clear();
        let request = &mut self.order.requests[self.at];
        request.nodes -= request.batch;
        request.has += request.batch_vcpu();
        if request.nodes == 0 {
            self.order.groups[self.group].pop();
        }
        self.order.requeue(self.group, quota);
    }

    /// Drops the request for the rest of the pass.
    pub(crate) fn record_refusal(self, quota: &Quota) {
        self.order.groups[self.group].pop();
        self.order.requeue(self.group, quota);
    }
}
