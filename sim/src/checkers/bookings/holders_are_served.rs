//! Checks that a holder's run that fits in its booking waits only for the grace period of other runs, and never for
//! quota, the queue, or resources that have been lent.

use super::list_displaced;
use crate::checkers::overdue::OverdueDecisions;
use crate::checkers::placement::steady_pool::{
    has_surplus, is_budget_spent, is_near_running_limit, list_starts,
};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::{NaiveBooking, list_upcoming, measure_span};
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::gpus::has_places;
use crate::naive::node::NaiveFree;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::run_rules::is_without_gpus;
use std::collections::BTreeSet;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{Fence, NodeId, RunId};
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::time::Millis;

/// The time before another booking within which its nodes count as unusable. A run does not start if its notice for
/// that booking would be due at once, and no simulated grace period is this long.
const NEXT_BOOKING: Millis = Millis::seconds(40);

#[derive(Default)]
pub(crate) struct HoldersAreServed {
    unserved: OverdueDecisions,
    unrecalled: OverdueDecisions,
}

/// One active booking in the state on which an entry was planned.
struct HolderSearch<'a> {
    at: &'a AppliedEntry<'a>,
    booking: &'a NaiveBooking<'a>,
    /// The nodes that are silent, or that another booking needs soon.
    unusable: BTreeSet<NodeId>,
}

impl HolderSearch<'_> {
    /// Returns whether a run fits in the booking once the attempts in `gone` have ended.
    fn fits(&self, id: RunId, gone: &BTreeSet<Fence>) -> bool {
        let state = self.at.before;
        let Some(run) = state.run(id).filter(|run| run.failed_on().is_none()) else { return false };
        let keep_booked = |(node, mut free): (NodeId, NaiveFree)| {
            let part = *self.booking.parts.get(&node)?;
            if part != Devices::ALL {
                let size = state.node(node)?.capacity(state.pool(run.pool)?);
                let (booked, all) = (part.count() as u32, size.gpu_milli / 1000);
                free.vcpu = free.vcpu.saturating_sub(size.vcpu - size.vcpu * booked / all);
                let share = size.memory_mib * u64::from(booked) / u64::from(all);
                free.memory_mib = free.memory_mib.saturating_sub(size.memory_mib - share);
            }
            (part == Devices::ALL || !is_without_gpus(&run.need))
                .then(|| (node, free.keep_gpus(&|device| part.contains(device))))
        };
        let nodes = NaivePoolCapacity::without(state, run.pool, &self.unusable, gone).list_free();
        has_places(state, id, &nodes.into_iter().filter_map(keep_booked).collect::<Vec<_>>())
    }

    /// Finds a run of the holder that the pass should have served. Returns the run, and whether borrowers block it.
    fn find_unserved(&self) -> Option<(RunId, bool)> {
        let (at, booking, state) = (self.at, self.booking, self.at.before);
        let pool = state.pool(booking.pool)?;
        let on_nodes = || state.attempts().filter(|(_, attempt)| booking.parts.contains_key(&attempt.node));
        let waiting: Vec<RunId> = booking.list_waiting_holders().collect();
        if waiting.is_empty()
            || on_nodes().any(|(fence, attempt)| {
                attempt.stopping.is_some() || list_displaced(at).any(|victim| victim == fence)
            })
            || list_starts(at)
                .iter()
                .any(|(run, _)| state.run(*run).is_some_and(|run| run.pool == booking.pool))
            || is_budget_spent(at)
            || is_near_running_limit(at, pool)
            || has_surplus(state, booking.pool, pool)
        {
            return None;
        }
        let others = on_nodes()
            .filter(|(_, attempt)| !booking.is_held_by(attempt.slot.run))
            .map(|(fence, _)| fence)
            .collect();
        let fitting: Vec<RunId> = waiting.iter().copied().filter(|run| self.fits(*run, &others)).collect();
        // Without backfill, a holder's run that does not fit blocks the holder's other runs.
        let run = *fitting
            .first()
            .filter(|_| pool.settings.policy.backfill != Backfill::None || fitting == waiting)?;
        Some((run, !self.fits(run, &BTreeSet::new())))
    }
}

fn mark_starts(at: &AppliedEntry<'_>, bookings: &[NaiveBooking<'_>], coverage: &mut Coverage) {
    for (id, place) in list_starts(at) {
        if let Some(booking) = bookings.iter().find(|booking| booking.shelters(id, place.node, place.devices))
        {
            coverage.mark(Mark::HolderStarted);
            let quota = NaiveRunQuota::of(at.before, at.after.moment());
            if at.before.pool(booking.pool).is_some_and(|pool| quota.forbids(at.before, id, pool)) {
                coverage.mark(Mark::HolderPassedQuota);
            }
        }
    }
}

impl Checker for HoldersAreServed {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
        let (mut unserved, mut unrecalled) = (Vec::new(), Vec::new());
        for booking in bookings.iter().filter(|booking| booking.is_active && !booking.is_maintenance()) {
            let others = bookings.iter().filter(|other| other.booking != booking.booking);
            let near =
                others.filter(|other| measure_span(at.after.wall(), other.windows[0].from) < NEXT_BOOKING);
            let unusable = near
                .flat_map(|other| other.parts.keys())
                .chain(at.silent.into_iter().flatten())
                .copied()
                .collect();
            if let Some((run, is_lent)) = (HolderSearch { at, booking, unusable }).find_unserved() {
                let owed = if is_lent { &mut unrecalled } else { &mut unserved };
                owed.push(format!("{run} has waited although it fits in {}", booking.booking.name));
            }
        }
        if !bookings.is_empty() {
            mark_starts(at, &bookings, coverage);
        }
        problems.extend(self.unserved.find(at, unserved).map(|what| format!("holders are served: {what}")));
        problems
            .extend(self.unrecalled.find(at, unrecalled).map(|what| format!("loans are recalled: {what}")));
    }
}
