//! Checks the ledger against the cloud's own bill, and the VMs against the spending limits.

use super::controller::RentingController;
use super::{ACCOUNT, GRACE, HOURLY_PRICE, SECOND_PRICE};
use crate::cloud::Cloud;
use crate::provider::PACING;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::command::SpendingLimits;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::rental::{ListedVm, VmState};
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_sim_base::Micros;

/// The maximum time, in seconds, that a leader may take to learn what has happened to a VM.
const NOTICING: u64 = 20;
/// The time, in seconds, that a new leader bridges by its wall clock.
const BRIDGED: u64 = 60;
/// The time after the grace period, in seconds, in which a stopped run may store its results.
const STORING: u64 = 120;

#[derive(Default)]
pub(super) struct MoneyPromises {
    pub(super) broken: Vec<String>,
    /// Whether the last outage was measured by a wrong clock that has not been corrected yet.
    pub(super) is_outage_false: bool,
    limits: SpendingLimits,
    /// The VM seconds that the cloud has billed, plus those of vanished VMs that the leader has not noticed yet.
    billed: u64,
    /// The number of VM seconds by which the ledger may differ from `billed`.
    excused: u64,
    vms: BTreeSet<u64>,
    /// For each node whose VM has vanished, the time from which the leader can know that.
    vanished: BTreeMap<NodeId, Micros>,
    started: Micros,
    /// The time since which the monthly limit has been reached, or `None` if it is not reached.
    spent_since: Option<Micros>,
    newest_node: Option<NodeId>,
    newest_attempt: Option<Fence>,
}

impl MoneyPromises {
    pub(super) fn new(limits: SpendingLimits) -> MoneyPromises {
        MoneyPromises { limits, ..MoneyPromises::default() }
    }

    /// Bills one second for each existing VM.
    pub(super) fn bill(&mut self, cloud: &Cloud) {
        for (id, _) in cloud.existing_vms() {
            self.billed += 1;
            if self.vms.insert(id) {
                self.excused += NOTICING;
            }
        }
    }

    /// Adds one second of tolerance for each VM whose start or end the controller cannot know while it is off.
    pub(super) fn excuse_unobserved(&mut self, state: &State, cloud: &Cloud) {
        for (node, _) in state.nodes() {
            let is_booked = state.rentals().vm(node).is_some_and(|vm| !vm.id.is_empty());
            self.excused += u64::from(is_booked != cloud.existing_vms().any(|(_, vm)| vm.node == node));
        }
    }

    /// Checks that the node of a VM that has vanished is released as soon as the leader can know: when a listing shows the end,
    /// or else when a lookup can be trusted. Until then the ledger must count the VM, which may merely be unlisted.
    pub(super) fn check_vanished(&mut self, now: Micros, state: &State, cloud: &mut Cloud) {
        for (id, node) in state.nodes().filter(|(_, node)| node.is_up() || node.phase == NodePhase::Booting) {
            if cloud.existing_vms().any(|(_, vm)| vm.node == id) {
                continue;
            }
            self.billed += 1;
            let shows_end = |vm: &ListedVm| vm.node == id && vm.state != VmState::Live;
            let is_listed = cloud.list(now).is_ok_and(|vms| vms.iter().any(shows_end));
            let unknown_for = if is_listed { Millis(0) } else { PACING.denial };
            let known_at = self.vanished.entry(id).or_insert(Micros(u64::MAX));
            *known_at = now.after(Micros::millis(unknown_for.0)).min(*known_at);
            if now.since(*known_at) > Micros::seconds(NOTICING) {
                self.broken
                    .push(format!("M6 vanished VMs are noticed: {id} is still {:?}, and billed", node.phase));
            }
        }
    }

    pub(super) fn record_restart(&mut self, now: Micros, state: &State) {
        self.started = now;
        // A new leader trusts every node again.
        self.vanished.clear();
        self.excused += BRIDGED * state.nodes().count() as u64;
    }

    pub(super) fn check(&mut self, now: Micros, controller: &RentingController) {
        let state = controller.state();
        let spent = self.check_ledger(state, controller.clock.moment(now).wall);
        self.check_limits(now, state, spent);
        let longest = state.longest_deletion(ACCOUNT);
        let is_overdue = longest > PACING.overdue.after(Millis::seconds(NOTICING));
        if is_overdue
            && now.since(self.started) > Micros::seconds(NOTICING)
            && controller.provider.problem().is_none()
        {
            self.broken
                .push(format!("M5 deletions are watched: one has taken {longest}, and is not reported"));
        }
    }

    /// Checks the ledger against the bill, and returns the cost of the current month in millionths of a US dollar.
    fn check_ledger(&mut self, state: &State, wall: WallMicros) -> u64 {
        let (month, next) = Period::Month.around(wall);
        let mut total = 0;
        let mut of_month = 0;
        for (day, _, parts) in state.ledger_at(wall).days() {
            let cost = (parts.work + parts.lost + parts.boot + parts.idle) / 1000;
            total += cost;
            of_month += if (month..next).contains(&day) { cost } else { 0 };
        }
        let booked = total / SECOND_PRICE;
        if booked.abs_diff(self.billed) > self.excused + NOTICING && !self.is_outage_false {
            self.broken.push(format!(
                "M1 the ledger follows the bill: it has {booked} s, and the cloud bills {} s",
                self.billed
            ));
        }
        let metered = state.rentals().account(ACCOUNT).map_or(0, |account| account.meter.month(wall));
        // Allow some slack: a meter charges a VM's first moments to the month in which it learns of them.
        if metered.abs_diff(of_month) > self.excused * SECOND_PRICE {
            self.broken
                .push(format!("M2 meters follow the ledger: the month costs {of_month}, not {metered}"));
        }
        metered
    }

    fn check_limits(&mut self, now: Micros, state: &State, spent: u64) {
        let vms = state.nodes().count() as u64;
        if Some(vms * HOURLY_PRICE) > self.limits.hourly {
            self.broken.push(format!("M3 limits are kept: {vms} VMs cost more than the hourly limit"));
        }
        self.spent_since = (Some(spent) >= self.limits.monthly).then_some(self.spent_since.unwrap_or(now));
        let spent_for = self.spent_since.map_or(Micros(0), |since| now.since(since.max(self.started)));
        let node = state.nodes().map(|(id, _)| id).max();
        let attempt = state.attempts().map(|(fence, _)| fence).max();
        if spent_for > Micros(0) && (node > self.newest_node || attempt > self.newest_attempt) {
            self.broken.push("M3 limits are kept: a VM or a run has started beyond the monthly limit".into());
        }
        self.newest_node = self.newest_node.max(node);
        self.newest_attempt = self.newest_attempt.max(attempt);
        if spent_for > Micros::seconds(1) {
            self.check_cap(state, spent_for);
        }
    }

    fn check_cap(&mut self, state: &State, spent_for: Micros) {
        for (fence, attempt) in state.attempts() {
            let is_held = state.run(attempt.slot.run).is_some_and(|run| run.elements.is_held());
            if attempt.stopping.is_none() || is_held {
                self.broken
                    .push(format!("M4 a cap stops spending: attempt {fence} is not stopped, or is held"));
            }
        }
        let is_due = spent_for > Micros::millis(GRACE.0).after(Micros::seconds(STORING + NOTICING));
        if is_due && let Some((id, _)) = state.nodes().find(|(_, node)| node.phase != NodePhase::Leaving) {
            self.broken.push(format!("M4 a cap stops spending: {id} is not released after {spent_for:?}"));
        }
    }
}
