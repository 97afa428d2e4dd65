//! Grants nodes within quota, one request after another in fair-share order. A gang gets all the nodes that it is
//! missing, or none.
//!
//! If quota is short for the first request, the request first gets the quota of nodes that are leaving anyway. Then its
//! own quota is reclaimed, and then nodes of accounts with larger shares are drained. The next request is served only
//! if none of this is enough.

mod taken_nodes;

use super::fair_share_drain::{self, FairShareDrain, QuotaGroup};
use super::fair_share_order::FairShareOrder;
use super::projected_quota::ProjectedQuota;
use super::reclaim::QuotaReclaim;
use crate::command::PlanCommand;
use crate::ids::PoolId;
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::plan::pass::{DrainMode, Plan, PlanInput};
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::scaling::scale::must_probe;
use crate::state::quota::{Account, Now, Quota};
use std::collections::{BTreeMap, BTreeSet};
use taken_nodes::NodesTakenInPass;

/// Requests the nodes that quota allows, and makes more quota available for the others. Returns the quota that is
/// left.
pub(crate) fn grant(
    input: &PlanInput<'_>,
    index: &Index,
    mut requests: Vec<NodeRequest>,
    plan: &mut Plan,
) -> Quota {
    requests.retain(|request| request.nodes > 0);

    // A growth was tried as a whole, and a part of its nodes might go unused.
    for request in requests.iter_mut().filter(|request| request.is_for_growth) {
        request.batch = request.nodes;
    }

    let proposed = std::mem::take(&mut plan.proposed_claims);
    if mutants::is(Mutant::IgnoreQuota) {
        for request in &requests {
            request_nodes(input, request, request.nodes, plan);
        }
        return input.state.quota().clone();
    }

    let now = input.moment();
    let mut grants = QuotaGrants {
        input,
        index,
        now,
        quota: input.state.quota().clone(),
        projected: None,
        reclaim: QuotaReclaim::default(),
        drains: FairShareDrain::of(input, &requests),
        taken: NodesTakenInPass::default(),
        reserved_for: BTreeSet::new(),
        refused: BTreeMap::new(),
        closed: BTreeSet::new(),
    };
    if let [single] = requests.as_mut_slice() {
        grants.grant_at_once(single, plan);
    }

    // Shares are compared per VM family, so a large share of one family does not delay grants in another.
    let mut groups: BTreeMap<QuotaGroup, Vec<NodeRequest>> = BTreeMap::new();
    for request in requests.into_iter().filter(|request| request.nodes > 0) {
        groups
            .entry(fair_share_drain::quota_group(&grants.quota, &request.account))
            .or_default()
            .push(request);
    }

    for requests in groups.into_values() {
        let mut order = FairShareOrder::of(requests, &grants.quota, now);
        while let Some(next) = order.next(&grants.quota) {
            if grants.grant_batch(next.request(), plan) {
                next.record_grant(&grants.quota)
            } else {
                next.record_refusal(&grants.quota)
            }
        }
    }

    grants.cancel_drains(plan);

    // A gang's claim comes with its batch. Single runs have theirs if their pool gets any node.
    let renting = plan.list_renting_pools();
    let is_due =
        |it: &PlanCommand| matches!(it, PlanCommand::ClaimQuota { pool, .. } if renting.contains(pool));
    plan.commands.extend(proposed.into_iter().filter(is_due));
    grants.quota
}

struct QuotaGrants<'a> {
    input: &'a PlanInput<'a>,
    index: &'a Index,
    now: Now,
    /// A copy of the quota that includes all grants of this pass, and the quota that is reserved.
    quota: Quota,
    /// The projected quota, which is computed only once a request exceeds the free quota.
    projected: Option<ProjectedQuota>,
    reclaim: QuotaReclaim,
    drains: FairShareDrain,
    taken: NodesTakenInPass,
    /// Accounts for which quota is reserved.
    reserved_for: BTreeSet<Account>,
    /// The smallest batch that was refused since the last grant, by pool and `may_take`. Larger batches need not be tried.
    refused: BTreeMap<(PoolId, bool), u64>,
    /// The pools that get no further batch in this pass. One that must probe gets only one, although several stages may ask.
    closed: BTreeSet<PoolId>,
}

impl QuotaGrants<'_> {
    /// Grants as many nodes of `single` as the free quota allows. This is the fast path for a pass that has only one
    /// request.
    fn grant_at_once(&mut self, single: &mut NodeRequest, plan: &mut Plan) {
        let headroom = self.quota.room(&single.account, single.vcpu, self.now).min(single.nodes);
        let granted = headroom - headroom % single.batch;
        request_nodes(self.input, single, granted, plan);
        self.quota.grant(&single.account, single.vcpu * granted, self.now);
        single.nodes -= granted;
        single.has += single.vcpu * granted;
    }

    /// Grants one batch of `request`, either now or by reserving quota that will become free. Returns `true` if the
    /// batch was granted.
    fn grant_batch(&mut self, request: &NodeRequest, plan: &mut Plan) -> bool {
        let requester = (request.pool, request.may_take);
        let is_refused = self.refused.get(&requester).is_some_and(|batch| *batch <= request.batch);
        if is_refused || self.closed.contains(&request.pool) {
            return false;
        }

        let is_free = self.quota.room(&request.account, request.vcpu, self.now) >= request.batch;
        if is_free {
            request_nodes(self.input, request, request.batch, plan);
        } else if self.will_have_quota(request, plan) {
            plan.holds.insert(request.pool);
            self.reserved_for.insert(request.account.clone());
        } else {
            self.refused.insert(requester, request.batch);

            // A gang that has lost its quota in this pass no longer holds back the runs behind it, so its pool plans again. That
            // pool's other requests were tried together with the gang's, and wait for the new plan if the loss is final.
            let quota = self.input.state.quota();
            if request.batch > 1 && quota.room(&request.account, request.vcpu, self.now) >= request.batch {
                plan.holds.insert(request.pool);
                if !plan.list_renting_pools().is_empty() {
                    self.closed.insert(request.pool);
                }
            }
            return false;
        }

        let state = self.input.state;
        if state.pool(request.pool).is_some_and(|pool| must_probe(state, request.pool, pool)) {
            self.closed.insert(request.pool);
        }

        // Nodes taken for this batch may free more quota than it needs, so refused requests get another chance.
        self.refused.clear();
        self.quota.grant(&request.account, request.batch_vcpu(), self.now);
        if let Some(projected) = &mut self.projected {
            projected.grant(&request.account, request.batch_vcpu());
        }
        true
    }

    /// Returns `true` if the quota for one batch of `request` will become free, reclaiming or draining nodes if that is
    /// necessary.
    fn will_have_quota(&mut self, request: &NodeRequest, plan: &mut Plan) -> bool {
        // A budget resets without any event, so schedule a pass for that time.
        if let Some(span) = self.quota.resets_in(&request.account, self.now) {
            plan.look_again_at(self.now.time.after(span));
        }

        // The nodes that are leaving anyway may free enough.
        let input = self.input;
        let index = self.index;
        let projected =
            self.projected.get_or_insert_with(|| ProjectedQuota::of(input, index, &self.quota, plan));
        let has_quota = |quota: &Quota| quota.room(&request.account, request.vcpu, self.now) >= request.batch;
        if has_quota(&projected.soon) {
            return true;
        }

        if !request.may_take {
            return false;
        }

        // Otherwise reclaim the account's own quota, count on the drains that are under way, or drain further nodes.
        let first = plan.commands.len();
        let is_enough = self.reclaim.reclaim_for(input, index, request, projected, plan)
            || has_quota(&projected.later)
            || self.drains.drain_for(input, index, request, projected, &self.reserved_for, plan);

        if self.taken.add(input, request, projected, plan, first) {
            self.drains.forget_donors();
        }
        is_enough
    }

    /// Cancels fair-share drains that are not needed any more.
    fn cancel_drains(&mut self, plan: &mut Plan) {
        let input = self.input;
        let index = self.index;
        let gives_way = |node| input.state.node(node).is_some_and(|node| node.gives_way());
        // After an unfinished pass, some requests may be missing, so a drain may only appear unneeded.
        let is_known = plan.unfinished.is_empty() && input.drain == DrainMode::No;
        if is_known && (self.projected.is_some() || index.leaving_nodes().any(gives_way)) {
            let projected =
                self.projected.take().unwrap_or_else(|| ProjectedQuota::of(input, index, &self.quota, plan));
            fair_share_drain::cancel_unneeded_drains(input, projected, plan);
        }
    }
}

fn request_nodes(input: &PlanInput<'_>, request: &NodeRequest, nodes: u64, plan: &mut Plan) {
    assert!(nodes.is_multiple_of(request.batch), "nodes are requested in whole batches");
    let first = plan.commands.len();
    let together = if request.is_for_growth { 1 } else { request.batch };
    for _ in 0..nodes / together {
        plan.request_nodes(request.pool, together);
        if let Some(gang) = request.gang {
            plan.claim_start(input.state, gang, request.pool, Vec::new());
        }
    }
    if request.is_for_stops {
        plan.mark_stops(request.pool, first);
    }
}
