//! A pool as it would be after some stops and starts.
//!
//! Every decision is simulated on a [`PoolScenario`], and [`PoolScenario::fit`] then answers the ordinary question again. A
//! scenario holds only its differences from the pass, so a clone is a cheap checkpoint, and dropping it rolls back.

use super::assertions::must_exist;
use super::placement::constraints::PoolConstraints;
use super::placement::node_timeline::{AFTER_KNOWN_ENDS, Hold, NodeAmount, Window};
use super::placement::other_users::Assumptions;
use super::placement::timeline::{
    PoolInPass, PoolTimeline, Reservation, ReservationKind, is_ending, is_endless, predict_end,
};
use crate::command::Place;
use crate::ids::{Fence, NodeId, RunId};
use crate::resources::Need;
use crate::state::run_quota::RunQuotas;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// Which attempts count as ended, apart from those that the scenario stops one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndedAttempts {
    None,
    /// The attempts that are [ending](is_ending). There is at least one, and the last should end at `last_end`.
    Stopping {
        last_end: Millis,
    },
    /// All attempts, so the nodes are empty and nothing is reserved on them.
    All,
    /// Like `All`, but the [endless](is_endless) attempts stay.
    Finite,
}

/// Whether a run must leave the quota that an earlier run waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PromisedQuota {
    Kept,
    Ignored,
}

/// The capacity, reservations and quota of one pool under a set of assumptions.
#[derive(Clone)]
pub(crate) struct PoolScenario<'a> {
    pub(super) view: PoolInPass<'a>,
    pub(super) timeline: &'a PoolTimeline,
    /// The nodes on which nothing may be placed.
    pub(super) excluded: &'a BTreeSet<NodeId>,
    pub(super) constraints: Option<&'a PoolConstraints<'a>>,
    pub(super) quota: RunQuotas,
    /// The time at which runs start.
    pub(super) at: Millis,
    /// The time by which starts may be late, because stopped runs can use their grace period.
    pub(super) delay: Millis,
    /// The positions of the reservations that runs may delay.
    pub(super) overridden: BTreeSet<usize>,
    pub(super) promised_quota: PromisedQuota,
    ended: EndedAttempts,
    /// The attempts that the scenario has stopped.
    stopped: BTreeSet<Fence>,
    /// The nodes of the stopped attempts, and of those that count as ended because they are stopping.
    freed_nodes: BTreeSet<NodeId>,
    /// The run and the need of each element that starts on a node, and what it holds there.
    started: BTreeMap<NodeId, Vec<(RunId, Need, Hold)>>,
}

impl<'a> PoolScenario<'a> {
    /// Creates the scenario in which nothing changes.
    pub(crate) fn new(
        view: PoolInPass<'a>,
        timeline: &'a PoolTimeline,
        excluded: &'a BTreeSet<NodeId>,
        constraints: Option<&'a PoolConstraints<'a>>,
    ) -> PoolScenario<'a> {
        PoolScenario {
            view,
            timeline,
            excluded,
            constraints,
            quota: constraints.map(|constraints| constraints.quota.clone()).unwrap_or_default(),
            at: view.input.now,
            delay: Millis(0),
            overridden: BTreeSet::new(),
            promised_quota: PromisedQuota::Kept,
            ended: EndedAttempts::None,
            stopped: BTreeSet::new(),
            freed_nodes: BTreeSet::new(),
            started: BTreeMap::new(),
        }
    }

    /// Lets the attempts that are already stopping end, so that decisions need not wait for each other.
    #[must_use]
    pub(crate) fn finish_stops(mut self) -> PoolScenario<'a> {
        debug_assert_eq!(self.ended, EndedAttempts::None, "the attempts would be refunded twice");
        let input = self.view.input;

        let mut last_end = None;
        for (_, attempt) in input.state.attempts().filter(|(_, attempt)| is_ending(attempt, input.now)) {
            input.state.refund_attempt(&mut self.quota, attempt, input.moment());
            self.freed_nodes.insert(attempt.node);
            last_end = last_end.max(Some(predict_end(attempt.until, input.now)));
        }
        if let Some(last_end) = last_end {
            self.ended = EndedAttempts::Stopping { last_end };
        }

        self.ignore_promises()
    }

    /// Returns the latest expected end of the attempts that [`PoolScenario::finish_stops`] has ended, if there were any.
    pub(super) fn find_stops_end(&self) -> Option<Millis> {
        match self.ended {
            EndedAttempts::Stopping { last_end } => Some(last_end),
            EndedAttempts::None | EndedAttempts::All | EndedAttempts::Finite => None,
        }
    }

    /// Lets runs take the quota that is kept for earlier runs.
    #[must_use]
    pub(super) fn ignore_promises(self) -> PoolScenario<'a> {
        PoolScenario { promised_quota: PromisedQuota::Ignored, ..self }
    }

    /// Removes all limits of quota.
    #[must_use]
    pub(crate) fn ignore_quota(self) -> PoolScenario<'a> {
        PoolScenario { quota: RunQuotas::default(), ..self }
    }

    /// Removes all attempts, reservations and bookings from the nodes. The attempts still use their quota.
    #[must_use]
    pub(super) fn vacate(self) -> PoolScenario<'a> {
        PoolScenario { ended: EndedAttempts::All, at: AFTER_KNOWN_ENDS, ..self }.ignore_promises()
    }

    /// Ends all attempts, including those that the pass has started. Only the bookings of the present remain.
    #[must_use]
    pub(super) fn stop_all(mut self) -> PoolScenario<'a> {
        self.quota.clear_use(self.view.input.moment());
        PoolScenario { ended: EndedAttempts::All, ..self }.ignore_promises()
    }

    /// Ends the attempts like [`PoolScenario::stop_all`], but keeps those whose end nobody can wait for.
    #[must_use]
    pub(super) fn stop_finite(self) -> PoolScenario<'a> {
        let input = self.view.input;
        let mut scenario = PoolScenario { ended: EndedAttempts::Finite, ..self.stop_all() };
        if !scenario.quota.is_empty() {
            for (_, attempt) in input.state.attempts().filter(|(_, attempt)| is_endless(input.state, attempt))
            {
                if let Some((subject, holding)) = input.state.find_charge(attempt) {
                    scenario.quota.charge(&subject, &[holding], input.moment());
                }
            }
        }
        scenario
    }

    /// Ends the attempts like [`PoolScenario::stop_finite`], and lets all bookings pass.
    #[must_use]
    pub(super) fn outwait(self) -> PoolScenario<'a> {
        PoolScenario { at: AFTER_KNOWN_ENDS, ..self.stop_finite() }
    }

    /// Ends an attempt, which frees its resources and its quota.
    pub(super) fn stop(&mut self, fence: Fence, attempt: &Attempt) {
        if !self.has_ended(fence, attempt) {
            self.stopped.insert(fence);
            self.freed_nodes.insert(attempt.node);
            self.view.input.state.refund_attempt(&mut self.quota, attempt, self.view.input.moment());
        }
    }

    /// Ends each of `members` like [`PoolScenario::stop`].
    pub(super) fn stop_members(&mut self, members: &[(Fence, &Attempt)]) {
        for &(fence, attempt) in members {
            self.stop(fence, attempt);
        }
    }

    pub(super) fn has_ended(&self, fence: Fence, attempt: &Attempt) -> bool {
        match self.ended {
            EndedAttempts::All => true,
            EndedAttempts::Finite => !is_endless(self.view.input.state, attempt),
            EndedAttempts::Stopping { .. } if is_ending(attempt, self.view.input.now) => true,
            EndedAttempts::Stopping { .. } | EndedAttempts::None => self.stopped.contains(&fence),
        }
    }

    /// Starts `run` in `places`, which takes their resources and its quota.
    pub(super) fn start(&mut self, run: RunId, need: Need, places: &[Place]) {
        let PoolInPass { input, pool, .. } = self.view;
        for place in places {
            let amount = NodeAmount::from_need(&need, place.devices);
            let hold = Hold { from: input.now, to: Millis::NEVER, amount };
            self.started.entry(place.node).or_default().push((run, need, hold));
        }

        if !self.quota.is_empty() {
            let holdings = input.state.list_holdings_at(run, pool, need, places);
            self.quota.charge(&input.state.find_subject(run, pool), &holdings, input.moment());
        }
    }

    /// Starts a waiting run like [`PoolScenario::start`], and ends its reservations, which would count it twice.
    pub(super) fn start_reserved(&mut self, run: RunId, need: Need, places: &[Place]) {
        self.start(run, need, places);
        self.override_reservations(&|other| other.run == run && other.kind != ReservationKind::Claim);
    }

    /// Lets runs delay the reservations that `is_overridden` selects.
    pub(super) fn override_reservations(&mut self, is_overridden: &dyn Fn(&Reservation) -> bool) {
        for (position, reservation) in self.timeline.reservations().iter().enumerate() {
            if is_overridden(reservation) {
                self.overridden.insert(position);
            }
        }
    }

    /// Lists the needs of the elements that the scenario has started on `node`.
    pub(super) fn list_started(&self, node: NodeId) -> impl Iterator<Item = Need> {
        self.started.get(&node).into_iter().flatten().map(|(_, need, _)| *need)
    }

    /// Returns whether runs start now, without waiting for any attempt to stop.
    pub(super) fn is_present(&self) -> bool {
        self.at == self.view.input.now && self.find_stops_end().is_none() && self.stopped.is_empty()
    }

    /// Lists the nodes on which `need` may fit. All others are too full now, and the scenario frees nothing on them.
    pub(super) fn list_possible_hosts(&self, need: &Need) -> BTreeSet<NodeId> {
        if matches!(self.ended, EndedAttempts::All | EndedAttempts::Finite) {
            return BTreeSet::from_iter(self.view.list_ready_nodes());
        }

        let mut nodes = self.freed_nodes.clone();
        nodes.extend(self.timeline.list_nodes_of_ended_starts(self.at));
        if let Some(pool) = self.view.nodes.pool(self.view.id) {
            nodes.extend(pool.hosts(need).into_iter().map(|(node, _)| node));
        }
        nodes
    }

    /// Lists what `run` must leave on `node` to reservations and to the scenario's starts.
    fn list_holds(&self, node: NodeId, run: RunId) -> Vec<Hold> {
        let mut holds = Vec::new();
        for reserved in self.timeline.list_binding_holds(self.view.input.state, node, run) {
            if !self.overridden.contains(&reserved.reservation) {
                holds.push(reserved.hold);
            }
        }
        if let Some(started) = self.started.get(&node) {
            holds.extend(started.iter().map(|(.., hold)| hold));
        }
        holds
    }

    /// Lists the periods in which other users have the machine of `node`, once the attempts in `leaving` have ended too.
    fn list_holds_of_other_users(&self, node: NodeId, run: RunId, leaving: &[Fence]) -> Vec<Hold> {
        let state = self.view.input.state;
        let has_ended = |fence, attempt: &Attempt| self.has_ended(fence, attempt) || leaving.contains(&fence);
        let assumed = Assumptions { at: self.at, has_ended: &has_ended, overridden: &self.overridden };
        let mut holds = self.timeline.list_holds_of_other_users(self.view, node, run, assumed);

        for neighbour in state.list_nodes_for_one_user(node) {
            for (other, _, hold) in self.started.get(&neighbour).into_iter().flatten() {
                if state.user_of(*other) != state.user_of(run) {
                    holds.push(Hold { amount: None, ..*hold });
                }
            }
        }
        holds
    }

    /// Returns the resources of `node` that stay free for `time` and are not reserved against `run`. The attempts in
    /// `leaving` count as ended too. Returns `None` if nothing may be placed on the node.
    pub(super) fn find_window(
        &self,
        node: NodeId,
        run: RunId,
        time: Millis,
        leaving: &[Fence],
    ) -> Option<Window> {
        let view = self.view;
        let now = view.input.now;
        if self.excluded.contains(&node) {
            return None;
        }
        if self.ended == EndedAttempts::All {
            return Some(self.timeline.load_node(view, node)?.find_empty_window());
        }
        if self.ended == EndedAttempts::Finite {
            return self.timeline.find_lasting_window(view, node, run);
        }

        let mut holds = self.list_holds(node, run);
        if view.input.state.separates_users(view.id) {
            holds.extend(self.list_holds_of_other_users(node, run, leaving));
        }
        if self.is_present() && leaving.is_empty() {
            return self.timeline.find_free(view, node, &holds, time);
        }

        // Most nodes are as the pass has left them, and no attempt on them is due, so they need no timeline of their own.
        if leaving.is_empty() && !self.freed_nodes.contains(&node) {
            let timeline = self.timeline.load_node(view, node)?;
            if timeline.find_last_end(self.at).is_none() {
                return Some(timeline.find_window(&holds, self.at, self.at.after(time)));
            }
        }

        // Only the attempts that the scenario has ended are gone at its start, even if others are due by then.
        let find_end = |fence, attempt: &Attempt| {
            if self.has_ended(fence, attempt) || leaving.contains(&fence) {
                now
            } else {
                self.timeline.find_end(attempt, now).max(self.at.after(Millis(1)))
            }
        };

        // What an attempt has lent does not become free when it ends, but passes to its borrower.
        for (fence, attempt) in view.input.state.attempts_on(node) {
            let is_gone = |lender: &Fence| {
                view.input.state.attempt(*lender).is_some_and(|other| find_end(*lender, other) <= now)
            };
            if let Some(loan) = &attempt.loan
                && loan.waiting.iter().any(is_gone)
            {
                let borrowed = NodeAmount::from_placement(&loan.resources, loan.devices)
                    .saturating_sub(&NodeAmount::from_placement(&attempt.resources, attempt.devices));
                let to = find_end(fence, attempt);
                if to > now {
                    holds.push(Hold { from: now, to, amount: Some(borrowed) });
                }
            }
        }

        let timeline = self.timeline.build_node(view, node, &find_end)?;
        Some(timeline.find_window(&holds, self.at, self.at.after(time)))
    }
}

/// A scenario that moves forward in time, while attempts end as expected.
pub(super) struct FutureScenario<'a> {
    pub(super) scenario: PoolScenario<'a>,
    /// The known ends of the attempts in all pools, since quota can span pools.
    ends: BTreeSet<(Millis, Fence)>,
}

impl<'a> FutureScenario<'a> {
    pub(super) fn new(scenario: PoolScenario<'a>) -> FutureScenario<'a> {
        let input = scenario.view.input;
        let ends = input
            .state
            .attempts()
            .map(|(fence, attempt)| (scenario.timeline.find_end(attempt, input.now), fence))
            .filter(|(end, _)| *end != Millis::NEVER)
            .collect();
        FutureScenario { scenario: scenario.ignore_promises(), ends }
    }

    /// Returns the next time at which an attempt, or a start of this pass, gives its quota back.
    pub(super) fn find_next_end(&self) -> Option<Millis> {
        let of_state = self.ends.first().map(|(end, _)| *end);
        let of_pass = self.scenario.constraints.and_then(|pool| pool.find_next_refund(self.scenario.at));
        [of_state, of_pass].into_iter().flatten().min()
    }

    pub(super) fn advance_to(&mut self, at: Millis) {
        let scenario = &mut self.scenario;
        let state = scenario.view.input.state;
        while let Some(&(end, fence)) = self.ends.first()
            && end <= at
        {
            self.ends.pop_first();
            if let Some(attempt) = must_exist(state.attempt(fence)) {
                scenario.stop(fence, attempt);
            }
        }

        if let Some(constraints) = scenario.constraints {
            constraints.refund_starts(&mut scenario.quota, scenario.at, at);
        }
        scenario.at = at;
    }
}
