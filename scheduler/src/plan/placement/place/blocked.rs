//! Handles a run that does not fit: records it for the later stages of the pass, and gives it a reservation.

use super::{PoolPlacement, RunGroup};
use crate::command::{PlanCommand, QueueOrder};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::Rank;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, ReservedNodes};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::placement::kept_starts::StartKind;
use crate::plan::placement::reservation::{PlannedStart, ReservationRequest, StartSearch};
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::timeline::ReservationKind;
use crate::plan::placement::unplaced::{BlockedGangs, EqualGangs, ScatteredGang, Unplaced};
use crate::plan::scaling::node_count::elements_per_node;
use crate::policy::{Backfill, Topology};
use crate::time::Millis;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The time for which the first run's start relies on predictions, as a multiple of the longest expected time of the
/// runs that block it.
const TRUSTED_RUN_TIMES: u64 = 24;
/// The minimum and maximum time for which a waiting run's start relies on predictions.
const TRUSTED_WAIT: RangeInclusive<Millis> = Millis::seconds(24 * 3600)..=Millis::seconds(7 * 24 * 3600);

/// The wait after which the first run's reservation rests on stated times, if those give it a start.
const MAX_PREDICTED_WAIT: Millis = Millis::seconds(48 * 3600);

impl<'q> PoolPlacement<'_, 'q> {
    /// Records a run that does not fit, and reserves resources for it if the backfill policy allows. Returns whether the
    /// next run of its group may get a reservation, as with conservative backfill or if a claim already covers this run.
    pub(super) fn record_blocked(&mut self, rank: Rank, group: &RunGroup<'q>, plan: &mut Plan) -> bool {
        let run = rank.run();
        let Demand { need, members, .. } = group.demand;
        if let Some(turn) = self.holder_turn {
            return self.record_blocked_holder(turn, run, &group.demand, plan);
        }

        self.unplaced.has_blocked = true;
        if must_exist(self.input.state.run(run)).is_some_and(|run| run.elastic().is_some()) {
            self.first_blocked_elastic.get_or_insert(run);
        }

        let mut without = self.without_labels(run, &group.demand);
        without.append(&mut self.find_forbidden(run, &group.demand));
        let is_scattered = self.is_scattered(&group.demand, &without);

        // Keep the nodes that are close together while more are coming or will be requested, because those may land near them.
        if group.demand.topology == Topology::Required
            && let Some(nodes) = self.nodes.pool(self.id)
            && (is_scattered || nodes.is_changing() || self.is_pausing(run))
        {
            self.unplaced.kept.extend(gang::nearest(self.input.state, nodes, &need, &without));
        }

        // Tell the later stages which nodes the run lacks.
        if is_scattered {
            self.record_scattered(run, &group.demand, &without);
        } else if members > 1 {
            let gangs = EqualGangs { first: run, need, members, count: group.count };
            self.unplaced.gangs.push((group.lane, rank, BlockedGangs::Tried(gangs)));
        }
        if members == 1 {
            self.unplaced.first_single.get_or_insert(run);
        }

        // If the run's claim already covers its whole demand, the next run gets the reservation.
        let backfill = self.pool.settings.policy.backfill;
        if self.has_reservation(run, ReservationKind::Claim) && (members > 1 || group.remaining == 1) {
            return backfill != Backfill::None;
        }
        if !self.timeline.takes_reservations(backfill) || self.has_reservation(run, ReservationKind::Queue) {
            return false;
        }
        self.reserve(run, group, is_scattered, without, plan)
    }

    /// Records the first gang whose free nodes are too far apart, with the number of new nodes that may help it.
    fn record_scattered(&mut self, run: RunId, demand: &Demand, without: &BTreeSet<NodeId>) {
        let Some(nodes) = must_exist(self.nodes.pool(self.id)) else { return };
        let missing = gang::count_missing_nearby(self.input.state, nodes, demand, without);
        let shortfall = missing.div_ceil(elements_per_node(self.pool.capacity(), &demand.need)).into();
        self.unplaced.scattered.get_or_insert(ScatteredGang { run, members: demand.members, shortfall });
    }

    pub(super) fn has_reservation(&self, run: RunId, kind: ReservationKind) -> bool {
        self.timeline.reservations().iter().any(|other| other.kind == kind && other.run == run)
    }

    /// Returns whether `run` holds a current or future booking of the pool.
    pub(super) fn holds_booking(&self, run: RunId) -> bool {
        self.timeline
            .bookings
            .iter()
            .any(|booking| self.input.state.is_booking_holder(run, &booking.stored.booking))
    }

    /// Lets the first run keep its turn once its reservation has a start, and ends a pin that is no longer due.
    pub(super) fn pin_first_run(&self, plan: &mut Plan) {
        if plan.unfinished.contains(&self.id) {
            return;
        }

        // A more urgent run or an owner goes first anyway, and must not cost the pinned run its turn within its own band.
        let run = self.find_run_to_pin(plan);
        if run == self.input.state.pinned_run(self.id) || (run.is_none() && self.is_pinned_run_passed()) {
            return;
        }
        plan.commands.push(PlanCommand::Pin { pool: self.id, run });
    }

    /// Returns the run with the first reservation, if a change of shares could cost it its start.
    fn find_run_to_pin(&self, plan: &Plan) -> Option<RunId> {
        let state = self.input.state;
        if self.pool.settings.order == QueueOrder::Strict {
            return None;
        }

        // A run that has quota only within its booking has no reservation in the pool's queue.
        let find_first = |kind| self.timeline.reservations().iter().find(|first| first.kind == kind);
        let booked = find_first(ReservationKind::Booked);
        let pinned = booked.filter(|first| Some(first.run) == state.pinned_run(self.id));
        let first = pinned.or_else(|| find_first(ReservationKind::Queue)).or(booked)?;
        if first.future_nodes > 0 && self.view().has_just_failed() {
            return None;
        }

        // A run that needs a single GPU loses only one turn, while a wide run would have to wait until all its GPUs are
        // free together again.
        let run = must_exist(state.run(first.run))?;
        let is_wide = run.members() > 1 || run.need.on(self.pool.capacity()).gpu_milli > 1000;
        if !is_wide {
            return None;
        }

        // A pin begins with nodes that exist, and lasts while their successors are rented.
        let is_pinned = state.pinned_run(self.id) == Some(first.run);
        let is_known_start = |kept: &ReservedNodes| {
            kept.run == first.run && kept.from != Millis::NEVER && (is_pinned || !kept.nodes.is_empty())
        };
        plan.kept.iter().any(is_known_start).then_some(first.run)
    }

    /// Returns whether the pinned run still waits, and an owner or a run of a higher band has a reservation.
    fn is_pinned_run_passed(&self) -> bool {
        let state = self.input.state;
        let Some(id) = state.pinned_run(self.id) else { return false };
        let Some(pinned) = state.run(id).filter(|run| run.pool == self.id && run.startable() > 0) else {
            return false;
        };
        let find_standing = |id, run| Rank::of(id, run, &self.pool.settings).standing();
        self.timeline.reservations().iter().any(|other| {
            (other.is_owner && other.run != id)
                || state
                    .run(other.run)
                    .is_some_and(|run| find_standing(other.run, run) < find_standing(id, pinned))
        })
    }

    /// Reserves resources outside the nodes in `without` for a run that does not fit. Returns whether the next run of its
    /// group may get a reservation too.
    fn reserve(
        &mut self,
        run: RunId,
        group: &RunGroup<'q>,
        is_scattered: bool,
        mut without: BTreeSet<NodeId>,
        plan: &mut Plan,
    ) -> bool {
        let demand = &group.demand;
        let Some(queued) = must_exist(self.input.state.run(run)).map(|run| run.queued) else { return false };
        let reserve_at = queued.after(self.input.limits.patience);
        let is_stated = self.drop_predictions(run, demand, &without, queued);
        let mut kept = self.nodes.take_kept_starts(self.id);

        // Only a scenario can tell when a booking or an intricate quota allows the start. It also finds out whether quota
        // will allow a node that it forbids now.
        let mut scenario = None;
        if self.holds_booking(run) || self.constraints().is_some_and(|pool| pool.is_intricate(demand.need)) {
            without = self.without_labels(run, demand);
            without.extend(self.list_borrowed_nodes(run, demand));
            scenario = Some(self.to_scenario());
        }

        // Find the earliest start. If predictions have misled the run for too long, prefer one that does not rely on them.
        let who = self.find_eligibility(run, demand);
        let is_overdue = self.is_overdue(reserve_at) && !self.loses_quota_by_waiting(who, demand);
        let start = self.list_offers(run, is_scattered).into_iter().find_map(|growth| {
            let request =
                ReservationRequest { demand, who, without: &without, growth, scenario: scenario.as_ref() };
            let mut find = |kind| kept.find(kind, &self.timeline, self.view(), request);
            let start = find(StartKind::Earliest { is_overdue })?;
            if !is_stated && self.has_lost_trust(queued, &start) {
                return Some(find(StartKind::WithoutEnds).unwrap_or(start));
            }
            Some(start)
        });
        let is_checked = scenario.is_some();
        drop(scenario);
        self.nodes.keep_starts(self.id, kept);
        let Some(start) = start else {
            if reserve_at > self.input.now {
                plan.look_again_at(reserve_at);
            }
            return false;
        };

        // If quota does not allow a gang all these places together, reserving them would only block other runs. Still keep
        // its usable nodes while more nodes boot.
        if !is_checked && self.constraints().is_some_and(|pool| !pool.admits(run, demand.need, &start.nodes))
        {
            if let Some(nodes) = self.nodes.pool(self.id)
                && nodes.is_changing()
            {
                let hosts = gang::hosts(nodes, &demand.need, &without);
                self.unplaced.kept.extend(hosts.into_iter().map(|(node, _)| node));
            }
            return false;
        }

        // Conservative backfill keeps reserving for later runs until a reservation fails.
        self.record_reservation(run, group, start, is_scattered, plan);
        self.timeline.takes_reservations(self.pool.settings.policy.backfill)
    }

    /// Returns whether the teams would withhold the quota of the run `who` once their runs have ended, so that it is futile to
    /// collect what those free.
    fn loses_quota_by_waiting(&self, who: Eligibility, demand: &Demand) -> bool {
        self.constraints().is_some_and(|pool| pool.quota.may_withhold())
            && !self.to_scenario().outwait().has_quota(&who, demand)
    }

    /// Enters the reservation for `start` into the timeline and the plan, and keeps its idle nodes from being released.
    fn record_reservation(
        &mut self,
        run: RunId,
        group: &RunGroup<'q>,
        start: PlannedStart,
        is_scattered: bool,
        plan: &mut Plan,
    ) {
        let view = PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes };
        self.timeline.reserve(view, &group.demand, &start, ReservationKind::Queue, self.is_owners_round);
        self.openings.clear();

        // An idle node is kept only if renting it again would delay the start. If the free nodes are too far apart, their
        // replacements may also arrive before the busy nodes are free.
        let nodes = start.list_nodes();
        let mut lead = self.pool.usual_boot_time();
        if is_scattered {
            lead = lead.min(self.pool.settings.idle_time_before_scale_down);
        }
        if start.at <= self.input.now.after(lead) {
            // Busy nodes are not released anyway, and they are most of a wide reservation.
            let Unplaced { kept, kept_for_rental, .. } = &mut self.unplaced;
            let kept = if start.future_nodes > 0 { kept_for_rental } else { kept };
            kept.extend(nodes.iter().filter(|node| self.nodes.is_idle(**node)));
        } else if !is_scattered {
            self.unplaced.distant.get_or_insert(run);
        }

        plan.kept.push(ReservedNodes { pool: self.id, run, from: start.at, nodes });
        if start.at != Millis::NEVER {
            self.note_waiting(group.lane, run, Some(start));
        }
    }

    /// Plans the rest of the pass with stated times if the first run, which was queued at `queued`, has waited long and
    /// they give it a start. Wrong predictions can then delay it no further. Returns whether it did.
    fn drop_predictions(
        &mut self,
        run: RunId,
        demand: &Demand,
        without: &BTreeSet<NodeId>,
        queued: Millis,
    ) -> bool {
        if self.pool.settings.policy.backfill != Backfill::Predicted
            || self.input.now < queued.after(MAX_PREDICTED_WAIT)
        {
            return false;
        }

        let view = PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes };
        let request = ReservationRequest {
            demand,
            who: self.find_eligibility(run, demand),
            without,
            growth: None,
            scenario: None,
        };

        self.timeline.use_stated_times(view);
        let has_start = StartSearch::new(&self.timeline, view, request).find_known().is_some();
        if !has_start {
            self.timeline.use_predicted_times();
        }
        has_start
    }

    /// Returns whether the gang `id` has not got all its nodes, and pauses before it asks for more.
    fn is_pausing(&self, id: RunId) -> bool {
        self.unplaced.undersupplied == Some(id)
            || self.input.state.run(id).is_some_and(|run| run.gang_at() > self.input.now)
    }

    /// Lists the numbers of new nodes on which a reservation may count, in order of preference.
    fn list_offers(&self, id: RunId, is_scattered: bool) -> Vec<Option<u32>> {
        let growth = Some(if self.is_pausing(id) { 0 } else { self.count_reservable_nodes() });
        if is_scattered {
            vec![None]
        } else if self.view().has_just_failed() {
            // The provider has recently failed to create nodes, so prefer those that exist.
            vec![None, growth]
        } else {
            vec![growth]
        }
    }

    /// Returns whether a run that was queued at `queued` has waited so long that its start should no longer depend on
    /// predictions.
    ///
    /// Each run that is backfilled by a wrong prediction can delay the waiting run again. Holding resources from now on
    /// ends that, but leaves them idle, so it starts only when the wait is far longer than the runs that are in the
    /// way.
    fn has_lost_trust(&self, queued: Millis, start: &PlannedStart) -> bool {
        let state = self.input.state;
        let waited = self.input.now.since(queued);
        if self.pool.settings.policy.backfill != Backfill::Predicted || waited < *TRUSTED_WAIT.start() {
            return false;
        }

        let attempts = start.nodes.iter().flat_map(|(node, _)| state.attempts_on(*node));
        let times = attempts.filter_map(|(_, attempt)| Some(state.run(attempt.slot.run)?.expected_time()));
        let longest = times.filter(|time| *time != Millis::NEVER).max().unwrap_or_default();
        waited >= Millis(longest.0.saturating_mul(TRUSTED_RUN_TIMES)).min(*TRUSTED_WAIT.end())
    }

    /// Returns whether a run gets a reservation even if its start is unknown, which is from the time `reserve_at`. A
    /// run within its team's guarantee gets one immediately, because borrowers would otherwise keep taking what becomes
    /// free.
    pub(super) fn is_overdue(&self, reserve_at: Millis) -> bool {
        self.is_owners_round || reserve_at <= self.input.now
    }

    /// Returns `true` if the gang with `demand` requires a single domain, and the free capacity would be enough for it
    /// across domains.
    fn is_scattered(&self, demand: &Demand, without: &BTreeSet<NodeId>) -> bool {
        let anywhere = Demand { topology: Topology::Any, ..*demand };
        demand.topology == Topology::Required
            && self
                .nodes
                .pool(self.id)
                .is_some_and(|nodes| gang::choose(self.input.state, nodes, &anywhere, without).is_some())
    }
}
