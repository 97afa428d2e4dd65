//! Serves the holders of active bookings, before any claim and before the queue.
//!
//! A holder's runs start on the booked resources without regard to quota. If a run does not fit there only because of
//! borrowers, nothing more is lent, and enough borrowers are stopped.

use super::turns::RunGroup;
use super::{KnownFits, PoolPlacement};
use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::stopping::victim_search::VictimSearch;
use crate::plan::stopping::victims;

/// The maximum number of one holder's demands that may fail to fit before the rest are left to the queue.
const MAX_BLOCKED_DEMANDS: usize = 64;

/// The state of the turn in which only the runs of one booking's holder are served.
#[derive(Clone, Copy)]
pub(super) struct HolderTurn {
    /// The index of the booking in the timeline's `bookings`.
    pub(super) booking: usize,
    blocked_demands: usize,
}

impl HolderTurn {
    pub(super) fn may_go_on(&self) -> bool {
        self.blocked_demands < MAX_BLOCKED_DEMANDS
    }
}

impl<'q> PoolPlacement<'_, 'q> {
    /// Serves the holder of each active booking in turn, until one starts a run. Returns whether any run has started.
    pub(super) fn serve_holders(&mut self, plan: &mut Plan) -> bool {
        let (state, taken_before) = (self.input.state, self.taken.len());
        for booking in 0..self.timeline.bookings.len() {
            let planned = &self.timeline.bookings[booking];
            if !planned.is_active(self.input.now)
                || self.taken.len() > taken_before
                || mutants::is(Mutant::LimitHolders)
            {
                continue;
            }
            let stored = planned.stored.clone();
            // Give the holders' walk a separate `Unplaced`, so that it has no quota constraints and passes nothing on
            // to the later stages.
            let (singles, excluded) = (self.unplaced.singles, self.unplaced.excluded.clone());
            let outer =
                std::mem::replace(&mut self.unplaced, Unplaced { singles, excluded, ..Unplaced::default() });
            self.holder_turn = Some(HolderTurn { booking, blocked_demands: 0 });
            let first = plan.commands.len();
            self.walk_queue(&|run| state.is_booking_holder(run, &stored.booking), plan);
            self.widen_starts(first, plan);
            self.holder_turn = None;
            self.unplaced = outer;
            self.known = KnownFits::default();
            self.openings.clear();
        }
        self.taken.len() > taken_before
    }

    /// Finds the borrowers that must stop for a holder's `run` that does not fit in its booking, and for the equal runs
    /// in `group`.
    pub(super) fn recall_loans(&mut self, turn: HolderTurn, run: RunId, group: &RunGroup<'q>) -> Option<()> {
        self.holder_turn = Some(HolderTurn { blocked_demands: turn.blocked_demands + 1, ..turn });
        let (state, now, booking) = (self.input.state, self.input.now, &self.timeline.bookings[turn.booking]);
        if booking.is_recalled || mutants::is(Mutant::KeepBookingLent) {
            return None;
        }
        let list_victims = |node| {
            let intruders = booking.list_intruders(state, node).into_iter();
            victims::sort(intruders.filter_map(|(fence, _)| victims::rate_victim(state, fence, now)))
        };
        let mut search = VictimSearch {
            view: self.view(),
            timeline: &self.timeline,
            who: self.find_eligibility(run, &group.demand),
            demand: group.demand,
            honoured: &[],
            list_victims: &list_victims,
            limit: None,
        };
        let is_usable = |node: &NodeId| !self.unplaced.excluded.contains(node) && state.fulfils(*node, run);
        let nodes: Vec<NodeId> = booking.parts.keys().copied().filter(is_usable).collect();
        if group.demand.members == 1 && !search.who.is_uniform(state) {
            // Recall capacity for all waiting elements at once. Otherwise each element would wait for a separate grace
            // period.
            let waiting = u32::try_from(group.count).unwrap_or(u32::MAX).min(self.limit.of(state, run));
            search.demand = Demand { members: search.count_places(&nodes, waiting).max(1), ..group.demand };
        }
        let victims = search.choose(&nodes)?.victims;
        self.timeline.bookings[turn.booking].is_recalled = true;
        self.recalls.push((run, victims));
        Some(())
    }

    /// Stops the borrowers that were found for each run, unless that run has started elsewhere after all.
    pub(super) fn stop_borrowers(&mut self, plan: &mut Plan) {
        for (run, victims) in std::mem::take(&mut self.recalls) {
            if !victims.is_empty() && !plan.decided_runs().contains(&run) {
                plan.commands.push(PlanCommand::Displace { by: None, victims, cause: StopCause::Booked });
            }
        }
    }
}
