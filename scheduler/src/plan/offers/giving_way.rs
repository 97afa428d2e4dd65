//! Frees quota, or room under a spending limit, for a serverless run that VMs of other sizes keep from renting its own.
//!
//! Idle VMs are released at once. Busy ones take no further run, and go when they are empty. No run is stopped.

use super::market::{AddedSpending, KeptRental, KeptScope, Market, OfferView, QueueOwner};
use crate::command::{PlanCommand, ReleaseReason};
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::{Nodes, Queue};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::scale::min_nodes;
use crate::state::nodes::Node;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Quota};
use crate::state::runs::Run;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The number of boot times for which a VM works before it gives way within a band. Sizes that take turns then spend at most
/// a tenth of their time on boots.
const BOOTS_PER_TURN: u64 = 10;
/// The maximum number of nodes of each pool that are considered.
const NODES_CONSIDERED: usize = 256;

/// How far a node is from giving its quota back. The nearest come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DonorState {
    Leaving,
    Idle,
    Draining,
    Busy,
}

#[derive(Clone, Copy)]
struct QuotaDonor<'a> {
    id: NodeId,
    node: &'a Node,
    pool: &'a Pool,
    state: DonorState,
}

/// What the search for donors reads.
pub(super) struct DonorSearch<'a, 's> {
    pub(super) input: &'a PlanInput<'a>,
    pub(super) nodes: &'s Nodes,
    pub(super) queues: &'s BTreeMap<PoolId, Queue>,
    /// The pools in which an earlier run is left waiting, and that therefore keep their VMs.
    pub(super) ahead: &'s BTreeSet<PoolId>,
    /// The nodes that have other uses. The chosen ones are added.
    pub(super) taken: &'s mut BTreeSet<NodeId>,
}

impl<'a> DonorSearch<'a, '_> {
    /// Makes room for `vms` VMs of `offer`, and keeps it for `run`. Returns `false` if the queue's VMs are not enough.
    pub(super) fn make_room(
        &mut self,
        market: &mut Market<'a>,
        (id, run): (RunId, &Run),
        (offer, vms): (&OfferView<'_>, u64),
        plan: &mut Plan,
    ) -> bool {
        let lacks_money = market.count_affordable(offer, market.find_spending(offer)) < vms;
        let lacks_quota = market.count_within_quota(&market.quota, offer) < vms;
        if !(lacks_money || lacks_quota) || market.count_open_instances(offer) < vms {
            return false;
        }
        let candidates = self.list_donors(market.owner, run, offer, plan);
        let Some(donors) = self.choose_fewest(market, candidates, (offer, vms)) else { return false };

        let mut until = self.input.now;
        for QuotaDonor { id, node, state, .. } in donors {
            self.taken.insert(id);
            match state {
                DonorState::Leaving => continue,
                DonorState::Idle => {
                    plan.commands
                        .push(PlanCommand::ReleaseNode { node: id, reason: ReleaseReason::Reclaimed });
                }
                // Without a queue of its own, a pool starts nothing.
                DonorState::Busy if self.queues.contains_key(&node.pool) => {
                    plan.commands
                        .push(PlanCommand::GiveWay { node: id, pool: offer.pool_id.unwrap_or(run.pool) });
                }
                DonorState::Busy | DonorState::Draining => {}
            }
            plan.giving_way.insert(id);
            until = until.max(node.clears);
        }

        // A family without a name has no quota of its own, so this is the room under the quota for all families.
        let any_family = Account { family: String::new(), ..offer.account.clone() };
        let room = market.quota.room(&any_family, offer.capacity().vcpu.into(), self.input.moment());
        let scope = if lacks_money {
            KeptScope::Region
        } else if room < vms {
            KeptScope::Tier
        } else {
            KeptScope::Family
        };
        let kept = KeptRental { run: id, account: offer.account.clone(), scope, until };
        plan.kept_rentals.push(kept.clone());
        market.kept.push(kept);

        // Any pass ends the drains that it does not know to be needed.
        plan.holds.insert(run.pool);
        true
    }

    /// Lists the nodes that may give way to `run`, those that should be free first before the others.
    fn list_donors(
        &self,
        owner: QueueOwner<'_>,
        run: &Run,
        offer: &OfferView<'_>,
        plan: &Plan,
    ) -> Vec<QuotaDonor<'a>> {
        let state = self.input.state;
        let find = |id: NodeId| {
            let node = state.node(id)?;
            let pool = state.pool(node.pool).filter(|pool| pool.settings.region == offer.account.region)?;
            Some(QuotaDonor { id, node, pool, state: DonorState::Leaving })
        };

        let mut donors = Vec::new();
        for donor in self.nodes.leaving_nodes().filter(|id| !plan.giving_way.contains(id)).filter_map(find) {
            if !donor.node.gives_way() || donor.node.attempts.is_empty() {
                donors.push(donor);
            } else if QueueOwner::of_pool(donor.pool) == Some(owner) {
                donors.push(QuotaDonor { state: DonorState::Draining, ..donor });
            }
        }

        for (id, pool) in
            state.pools().filter(|(id, pool)| pool.offer.is_some() && Some(*id) != offer.pool_id)
        {
            let Some(nodes) = self.nodes.pool(id).filter(|_| !self.ahead.contains(&id)) else { continue };
            let is_own = QueueOwner::of_pool(pool) == Some(owner);
            let surplus = nodes.serving().saturating_sub(min_nodes(pool, Some(nodes))) as usize;

            let ready = nodes.clearing().map(|(_, node)| node).filter(|node| !self.taken.contains(node));
            let usable = ready.take(NODES_CONSIDERED).filter_map(find).filter_map(|donor| {
                if self.nodes.is_idle(donor.id) {
                    return (is_own || !self.queues.contains_key(&id))
                        .then_some(QuotaDonor { state: DonorState::Idle, ..donor });
                }
                (is_own && self.has_had_turn(donor, run))
                    .then_some(QuotaDonor { state: DonorState::Busy, ..donor })
            });
            donors.extend(usable.take(surplus));
        }

        // A single run gets the VMs of its own pool as they become free.
        if run.gang().is_none() {
            donors.retain(|donor| donor.node.pool != run.pool || donor.state <= DonorState::Idle);
        }

        // A run that has started recently is the most likely to end soon.
        let oldest_start = |id| state.attempts_on(id).map(|(_, attempt)| attempt.placed).min();
        donors.sort_by_cached_key(|donor| (donor.state, donor.node.clears, Reverse(oldest_start(donor.id))));
        donors
    }

    /// Returns whether a busy node has worked long enough, or only for lower bands, to give way to `run`.
    fn has_had_turn(&self, donor: QuotaDonor<'_>, run: &Run) -> bool {
        let PlanInput { state, now, .. } = *self.input;
        let turn = Millis(donor.pool.usual_boot_time().0 * BOOTS_PER_TURN);
        let mut runs =
            state.attempts_on(donor.id).filter_map(|(_, attempt)| state.run(attempt.slot.run)).peekable();

        // A node whose runs all start in this pass shows none yet, so the queue of its pool stands in.
        let is_lower = match runs.peek() {
            Some(_) => runs.all(|other| other.own_band() < run.own_band()),
            None => self.queues.get(&donor.node.pool).is_some_and(|queue| {
                queue.demands().all(|(_, root)| root.bounds.priority_band < run.own_band())
            }),
        };
        is_lower || now.since(donor.node.requested) >= turn
    }

    /// Takes `candidates` in order, as far as they help, until `vms` VMs of `offer` can be rented.
    fn choose_fewest(
        &self,
        market: &Market<'_>,
        candidates: Vec<QuotaDonor<'a>>,
        (offer, vms): (&OfferView<'_>, u64),
    ) -> Option<Vec<QuotaDonor<'a>>> {
        let now = self.input.moment();
        let mut quota = market.quota.clone();
        let mut spending = market.find_spending(offer);
        let lacks = |quota: &Quota, spending: AddedSpending| {
            (market.count_within_quota(quota, offer) < vms, market.count_affordable(offer, spending) < vms)
        };

        let mut donors = Vec::new();
        for donor in candidates {
            let (lacks_quota, lacks_money) = lacks(&quota, spending);
            if !lacks_quota && !lacks_money {
                break;
            }

            let mut without = quota.clone();
            without.refund(&donor.pool.account(), donor.node.stage(), donor.pool.capacity().vcpu.into(), now);
            if !lacks_quota || without.available(&offer.account, now) > quota.available(&offer.account, now) {
                quota = without;
                spending.add(&donor.pool.settings.size, -1);
                donors.push(donor);
            }
        }
        (lacks(&quota, spending) == (false, false)).then_some(donors)
    }
}
