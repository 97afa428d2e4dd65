//! Loans: a child runs on the resources of attempts that only wait for their children, so that those attempts cannot
//! deadlock a pool.
//!
//! A node never accounts for more than its capacity. The borrower's attempt takes what is free, and its loan covers the
//! rest.

use super::State;
use super::nodes::Node;
use super::runs::Attempt;
use crate::command::{LoanOffer, Place};
use crate::gpus::{Devices, Gpus};
use crate::ids::{Fence, NodeId, RunId};
use crate::resources::Resources;
use crate::sorting::CompactSort;
use crate::state::migration;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The details of a loan with which an attempt has started on the resources of waiting attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The waiting attempt of the borrower's ancestor.
    pub lender: Fence,
    /// The attempts that were waiting on the node. If one of them ends first, the borrower keeps as much of that
    /// attempt's resources as it needs.
    pub waiting: Vec<Fence>,
    /// The total resources that the borrower may use.
    pub resources: Resources,
    pub devices: Devices,
    /// The time limit of the attempt with which the chain of loans began, in a pool that limits the time of runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Millis>,
}

/// What a borrower uses first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoanSource {
    /// The free capacity of the node, so that it shares as little as possible with the waiting attempts.
    FreeFirst,
    /// The resources of the waiting attempts, because the free capacity is kept for others.
    LentFirst,
}

/// A loan, with the most that its borrower may take from the free capacity of the node.
pub(crate) struct PlannedLoan {
    pub(super) loan: Loan,
    /// The CPUs and memory that may be taken.
    pub(super) max_taken: Resources,
    /// The GPUs of which nothing may be taken, because the borrower uses the lenders' part of them.
    pub(super) shared: Devices,
}

impl State {
    pub(crate) fn attempts_on(&self, node: NodeId) -> impl Iterator<Item = (Fence, &Attempt)> {
        let fences = self.node(node).into_iter().flat_map(|node| &node.attempts);
        fences.filter_map(|fence| Some((*fence, self.attempt(*fence)?)))
    }

    /// Returns the resources that an element of the run `id` needs on `node`, or `None` if it could not run there even
    /// alone.
    pub(crate) fn need_on(&self, id: RunId, node: NodeId) -> Option<Resources> {
        let run = self.run(id)?;
        let capacity = self.node(node).filter(|node| node.pool == run.pool)?.capacity(self.pool(run.pool)?);
        let has_labels = run.demand().require == 0 || self.fulfils(node, id);
        let need = run.need.on(capacity);
        (has_labels && capacity.fits(&need)).then_some(need)
    }

    /// Returns `true` if `run` is a descendant of `lender` that may borrow from it. Before
    /// [`migration::LOANS_TO_DESCENDANTS`], only direct children may.
    pub(crate) fn may_borrow_from(&self, run: RunId, lender: RunId) -> bool {
        let levels = if self.has_reached(migration::LOANS_TO_DESCENDANTS) { usize::MAX } else { 1 };
        self.trees.ancestors(run).take(levels).any(|above| above == lender)
    }

    /// Returns the loan with which one more element of the child in `offer` can start now, or `None` if none can.
    ///
    /// `source` says whether the child first uses the node's free capacity, or what the waiting attempts lend.
    pub(crate) fn loan_for(&self, offer: &LoanOffer, source: LoanSource) -> Option<PlannedLoan> {
        let lender = self.attempt(offer.lender).filter(|lender| lender.stopping.is_none())?;
        let child = self.run(offer.child).filter(|run| run.gang().is_none() && run.startable() > 0)?;
        let node = self.node(lender.node)?;
        if !self.is_open_to_loan(offer, lender, node) {
            return None;
        }

        // `unused` is what the child could use on the node: the free capacity, and what the waiting attempts leave to it.
        let need = self.need_on(offer.child, lender.node)?;
        let unused = self.measure_unused(offer, lender.node, *node.capacity(self.pool(node.pool)?));
        // The first borrower is always allowed, which guarantees progress. Further ones must together fit in the lender's
        // resources, and in the workspace's limit on running elements, or a recursion would start all its calls at once.
        let may_run_more = self.workspace_of(child.workspace)?.room() > 0;
        let is_allowed = match self.sum_lent(offer.lender, lender.node) {
            Some(lent) => may_run_more && lender.granted().fits(&lent.plus(&need)),
            None => true,
        };
        if !is_allowed || !unused.fits(&need) {
            return None;
        }

        // Waiting attempts lend their quota along with their resources.
        if !self.allows_start_after(offer.child, Some(lender.node), &|fence| offer.waiting.contains(&fence)) {
            return None;
        }

        // Choose the child's GPUs. On the `shared` ones it uses the waiting attempts' part, and takes no free capacity.
        let (devices, shared) = self.devices_for(offer, source, lender, &need)?;
        // The child holds free CPUs and memory itself, up to `max_taken`, which quota and `source` bound. It borrows the rest.
        let max_taken = self.find_max_taken(offer, source, need, node.free, unused.minus(&need)?)?;
        // In a pool that limits run times, the loan expires with the lender's time limit.
        let expires = self.find_loan_expiry(lender);
        let loan =
            Loan { lender: offer.lender, waiting: offer.waiting.clone(), resources: need, devices, expires };
        Some(PlannedLoan { loan, max_taken, shared })
    }

    /// Returns whether the child in `offer` may borrow from `lender`, and may start on its `node`.
    fn is_open_to_loan(&self, offer: &LoanOffer, lender: &Attempt, node: &Node) -> bool {
        // A draining node may still lend as a last resort, because the drain waits for the lender, which waits for its
        // children.
        let is_open = node.is_ready() || (offer.is_last_resort && (node.gives_way() || node.is_cordoned()));
        if !is_open || self.is_in_maintenance(lender.node, self.wall()) {
            return false;
        }

        // An unhealthy node would reject the child repeatedly.
        let rejects = self.has_reached(migration::NODE_HEALTH) && self.health_problem(lender.node).is_some();
        if rejects || !self.may_borrow_from(offer.child, lender.slot.run) {
            return false;
        }

        // A child with its lender's rights gains nothing that the lender does not have already.
        self.admits_user(lender.node, offer.child) || self.owner(offer.child) == self.owner(lender.slot.run)
    }

    /// Returns the part of a node's `capacity` that a borrower could use. Waiting attempts leave their CPUs, but their
    /// memory only as a last resort. GPUs are [counted separately](State::measure_unused_gpus).
    fn measure_unused(&self, offer: &LoanOffer, node: NodeId, capacity: Resources) -> Resources {
        let mut unused = capacity;
        for (fence, attempt) in self.attempts_on(node) {
            let granted = attempt.granted();
            let waits = offer.waiting.contains(&fence);
            if !waits {
                unused.vcpu = unused.vcpu.saturating_sub(granted.vcpu);
            }
            if !waits || !offer.is_last_resort {
                unused.memory_mib = unused.memory_mib.saturating_sub(granted.memory_mib);
            }
        }
        unused
    }

    /// Sums the resources of the borrowers of `lender` on `node`. Returns `None` if it has none.
    fn sum_lent(&self, lender: Fence, node: NodeId) -> Option<Resources> {
        let mut lent: Option<Resources> = None;
        for (_, attempt) in self.attempts_on(node) {
            if attempt.loan.as_ref().is_some_and(|loan| loan.lender == lender) {
                lent = Some(lent.unwrap_or_default().plus(&attempt.granted()));
            }
        }
        lent
    }

    /// Returns the CPUs and memory that a borrower with `need` may take from the `free` capacity of its node, or `None` if
    /// quota allows too little. `slack` is what remains unused once the borrower runs.
    fn find_max_taken(
        &self,
        offer: &LoanOffer,
        source: LoanSource,
        need: Resources,
        free: Resources,
        slack: Resources,
    ) -> Option<Resources> {
        // What a borrower takes from the node counts towards its quota. At a limit, it takes only what is not lent.
        let choose = |wanted: Resources, unlent: Resources| {
            let wanted =
                if source == LoanSource::LentFirst && wanted.fits(&unlent) { unlent } else { wanted };
            [wanted, unlent].into_iter().find(|part| self.may_take(offer, *part, Devices::NONE))
        };

        let cpus = |vcpu| Resources { vcpu, ..Resources::default() };
        let wanted_cpus = cpus(need.vcpu.min(free.vcpu));
        let unlent_cpus = cpus(free.vcpu.saturating_sub(slack.vcpu));
        let max_cpus = choose(wanted_cpus, unlent_cpus)?;

        let memory = |memory_mib| Resources { memory_mib, ..Resources::default() };
        let wanted_memory = memory(need.memory_mib.min(free.memory_mib));
        let unlent_memory = memory(free.memory_mib.saturating_sub(slack.memory_mib));
        let max_memory = choose(wanted_memory, unlent_memory)?;
        Some(max_cpus.plus(&max_memory))
    }

    /// Returns the time at which a loan from `lender` expires, or `None` if it never does.
    fn find_loan_expiry(&self, lender: &Attempt) -> Option<Millis> {
        let run = lender.slot.run;
        if !self.has_reached(migration::SPARING_LOANS) || self.find_limits_of(run)?.time.is_none() {
            return None;
        }
        if let Some(loan) = &lender.loan {
            return loan.expires;
        }
        Some(lender.placed.after(self.settings(run)?.find_time_limit()?))
    }

    /// Returns whether `borrower` runs on a loan whose first lender has ended, and would have reached its time limit by
    /// `now`.
    pub(crate) fn has_expired_loan(&self, borrower: &Attempt, now: Millis) -> bool {
        let Some(loan) = &borrower.loan else { return false };
        let is_due = loan.expires.is_some_and(|expires| expires <= now);
        is_due && self.attempt(loan.lender).is_none_or(|lender| self.has_expired_loan(lender, now))
    }

    /// Returns whether quota lets the child of `offer` take `part` of the free capacity, on top of what its lenders hold.
    fn may_take(&self, offer: &LoanOffer, part: Resources, devices: Devices) -> bool {
        !self.has_reached(migration::HELD_LIMITS)
            || self.attempt(offer.lender).is_some_and(|lender| {
                self.allows_holding_after(offer.child, part, Place { node: lender.node, devices }, &|_| false)
            })
    }

    /// Chooses the GPUs for a borrower that has `need`, or returns `None` if there are too few. Also returns the
    /// [shared](PlannedLoan::shared) GPUs, on which it would use only what the waiting attempts lend.
    ///
    /// Free GPUs come first if `source` and quota allow them, and otherwise the lender's. GPUs of another user are never lent.
    fn devices_for(
        &self,
        offer: &LoanOffer,
        source: LoanSource,
        lender: &Attempt,
        need: &Resources,
    ) -> Option<(Devices, Devices)> {
        // Amounts are thousandths of one GPU. `free` is what no attempt holds, and `unused` adds what the waiting attempts
        // lend.
        let (count, per_device) = need.gpus()?.parts();
        let free = self.node(lender.node)?.gpus.free();
        let unused = self.measure_unused_gpus(offer, lender.node, free.len())?;
        let is_free = |device: usize| free[device] >= per_device;
        let is_lent = |device: usize| unused[device].saturating_sub(free[device]) >= per_device;

        // List the GPUs that have room for the borrower: the freest first, and then the lender's. Those that bookings keep from
        // it are left out, and an exclusive GPU, which holds one run at a time, must be wholly unused.
        let booked = self.find_gpus_booked_for_others(offer.child, lender);
        let booked = booked.union(self.find_gpus_limited_by_bookings(offer.child, lender));
        let usable = self.find_usable_gpus(lender.node, offer.child).difference(booked);
        let exclusive = self.find_exclusive_gpus(lender.node);
        let has_room = |device: usize| {
            unused[device] >= if exclusive.contains(device) { Gpus::WHOLE } else { per_device }
        };
        let mut devices: Vec<usize> =
            (0..free.len()).filter(|device| has_room(*device) && usable.contains(*device)).collect();
        let of_lender = lender.granted_devices();
        devices.compact_sort_by_key(|device| (Reverse(free[*device]), !of_lender.contains(*device), *device));

        // Quota is needed only for the chosen GPUs that are not borrowed.
        let is_within_quota = |chosen: &[usize], shared: Devices| {
            // A GPU of which the lenders hold too small a part needs quota as if it were free.
            let taken: Devices =
                chosen.iter().copied().filter(|device| is_free(*device) || !is_lent(*device)).collect();
            let taken = taken.difference(shared);
            let gpu_milli = u32::from(per_device) * taken.count() as u32;
            self.may_take(offer, Resources { gpu_milli, ..Resources::default() }, taken)
        };

        // If the free GPUs must be left to others, put the lent ones first.
        let mut shared = Devices::NONE;
        if source == LoanSource::LentFirst || !is_within_quota(devices.get(..count)?, shared) {
            shared = devices.iter().copied().filter(|device| is_lent(*device)).collect();

            // A free GPU goes before one that is lent in part, because the rest of that one would not be charged.
            devices.compact_sort_by_key(|device| {
                let is_shared = shared.contains(*device);
                let is_lent_in_part = !is_shared && !is_free(*device);
                (!is_shared, is_lent_in_part, !of_lender.contains(*device), *device)
            });
        }

        let chosen = devices.get(..count).filter(|chosen| is_within_quota(chosen, shared))?;
        // A job may require all its GPUs to be of one model.
        let names = self.find_gpu_names(lender.node);
        let is_mixed = chosen.windows(2).any(|pair| names.find_model(pair[0]) != names.find_model(pair[1]));
        let must_be_uniform = self.settings(offer.child).is_some_and(|settings| settings.gpus.is_uniform);
        if is_mixed && must_be_uniform {
            return None;
        }
        Some((chosen.iter().copied().collect(), shared))
    }

    /// Returns the thousandths that a borrower could use of each of the `count` GPUs of `node`. Only waiting attempts of
    /// the borrower's owner leave their GPUs, and only as a last resort.
    fn measure_unused_gpus(&self, offer: &LoanOffer, node: NodeId, count: usize) -> Option<Vec<u16>> {
        let mut unused = vec![Gpus::WHOLE; count];
        for (fence, attempt) in self.attempts_on(node) {
            let is_same_user = self.owner(attempt.slot.run) == self.owner(offer.child);
            if offer.is_last_resort && is_same_user && offer.waiting.contains(&fence) {
                continue;
            }

            let (_, used) = attempt.granted().gpus()?.parts();
            for device in attempt.granted_devices().iter() {
                let left = unused.get_mut(device)?;
                *left = left.saturating_sub(used);
            }
        }
        Some(unused)
    }
}
