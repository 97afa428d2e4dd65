//! A pool as it would be after some stops and starts.
//!
//! Every decision is simulated on a [`PoolScenario`], and [`PoolScenario::fit`] then answers the ordinary question again. A
//! scenario holds only its differences from the pass, so a clone is a cheap checkpoint, and dropping it rolls back.

use super::placement::constraints::PoolConstraints;
use super::placement::node_timeline::{AFTER_KNOWN_ENDS, Hold, NodeAmount, Window};
use super::placement::timeline::{PoolInPass, PoolTimeline, ReservationKind, predict_end};
use crate::command::Place;
use crate::ids::{Fence, NodeId, RunId};
use crate::resources::Need;
use crate::state::run_quota::RunQuotas;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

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
    /// Whether a run must leave the quota that an earlier run of its user waits for.
    pub(super) keeps_promises: bool,
    /// The latest expected end of the attempts that were already stopping, if there are any and they count as ended.
    pub(super) stops_end: Option<Millis>,
    /// Whether all nodes count as empty, although their attempts still use quota.
    is_vacant: bool,
    stopped: BTreeSet<Fence>,
    /// The need of each element that starts on a node, and what it holds there.
    started: BTreeMap<NodeId, Vec<(Need, Hold)>>,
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
            keeps_promises: true,
            stops_end: None,
            is_vacant: false,
            stopped: BTreeSet::new(),
            started: BTreeMap::new(),
        }
    }

    /// Lets the attempts that are already stopping end, so that decisions need not wait for each other.
    #[must_use]
    pub(crate) fn finish_stops(mut self) -> PoolScenario<'a> {
        let input = self.view.input;
        for (_, attempt) in input.state.attempts().filter(|(_, attempt)| attempt.stopping.is_some()) {
            input.state.refund_attempt(&mut self.quota, attempt, input.moment());
            self.stops_end = self.stops_end.max(Some(predict_end(attempt.until, input.now)));
        }
        PoolScenario { keeps_promises: false, ..self }
    }

    /// Removes all attempts, reservations and bookings from the nodes. Only quota and the nodes themselves still limit a run.
    #[must_use]
    pub(super) fn vacate(self) -> PoolScenario<'a> {
        PoolScenario { is_vacant: true, keeps_promises: false, at: AFTER_KNOWN_ENDS, ..self }
    }

    /// Ends all attempts, including those that the pass has started. Only the bookings of the present remain.
    #[must_use]
    pub(super) fn stop_all(mut self) -> PoolScenario<'a> {
        self.quota.clear_use(self.view.input.moment());
        PoolScenario { is_vacant: true, keeps_promises: false, ..self }
    }

    /// Ends an attempt, which frees its resources and its quota.
    pub(super) fn stop(&mut self, fence: Fence, attempt: &Attempt) {
        if !self.has_ended(fence, attempt) {
            self.stopped.insert(fence);
            self.view.input.state.refund_attempt(&mut self.quota, attempt, self.view.input.moment());
        }
    }

    pub(super) fn has_ended(&self, fence: Fence, attempt: &Attempt) -> bool {
        self.is_vacant
            || (self.stops_end.is_some() && attempt.stopping.is_some())
            || self.stopped.contains(&fence)
    }

    /// Starts `run` in `places`, which takes their resources and its quota.
    pub(super) fn start(&mut self, run: RunId, need: Need, places: &[Place]) {
        let PoolInPass { input, pool, .. } = self.view;
        for place in places {
            let amount = NodeAmount::from_need(&need, place.devices);
            let hold = Hold { reservation: usize::MAX, from: input.now, to: Millis::NEVER, amount };
            self.started.entry(place.node).or_default().push((need, hold));
        }
        if !self.quota.is_empty() {
            let holdings = input.state.list_holdings_at(run, pool, need, places);
            self.quota.charge(&input.state.find_subject(run, pool), &holdings, input.moment());
        }
    }

    /// Starts a waiting run like [`PoolScenario::start`], and ends its reservations, which would count it twice.
    pub(super) fn start_reserved(&mut self, run: RunId, need: Need, places: &[Place]) {
        self.start(run, need, places);
        let reservations = self.timeline.reservations().iter().enumerate();
        let own = reservations.filter(|(_, own)| own.run == run && own.kind != ReservationKind::Claim);
        self.overridden.extend(own.map(|(position, _)| position));
    }

    /// Lists the needs of the elements that the scenario has started on `node`.
    pub(super) fn list_started(&self, node: NodeId) -> impl Iterator<Item = Need> {
        self.started.get(&node).into_iter().flatten().map(|(need, _)| *need)
    }

    /// Returns whether the nodes are as the pass has left them.
    pub(super) fn is_present(&self) -> bool {
        self.at == self.view.input.now && self.stops_end.is_none() && self.stopped.is_empty()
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
        let now = self.view.input.now;
        if self.excluded.contains(&node) {
            return None;
        } else if self.is_vacant {
            return Some(self.timeline.load_node(view, node)?.find_empty_window());
        }
        let mut holds = self.timeline.list_holds(view.input.state, node, run);
        holds.retain(|hold| !self.overridden.contains(&hold.reservation));
        holds.extend(self.started.get(&node).into_iter().flatten().map(|(_, hold)| hold));
        if self.is_present() && leaving.is_empty() {
            return self.timeline.find_free(view, node, &holds, time);
        }
        let find_end = |fence, attempt: &Attempt| {
            let has_ended = self.has_ended(fence, attempt) || leaving.contains(&fence);
            if has_ended { now } else { self.timeline.find_end(attempt, now).max(self.at.after(Millis(1))) }
        };
        Some(self.timeline.build_node(view, node, &find_end)?.find_window(
            &holds,
            self.at,
            self.at.after(time),
        ))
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
        let timed = input
            .state
            .attempts()
            .map(|(fence, attempt)| (scenario.timeline.find_end(attempt, input.now), fence));
        let ends = timed.filter(|(end, _)| *end != Millis::NEVER).collect();
        FutureScenario { scenario: PoolScenario { keeps_promises: false, ..scenario }, ends }
    }

    pub(super) fn find_next_end(&self) -> Option<Millis> {
        let of_pass = self.scenario.constraints.and_then(|pool| pool.find_next_refund(self.scenario.at));
        self.ends.first().map(|(end, _)| *end).into_iter().chain(of_pass).min()
    }

    pub(super) fn advance_to(&mut self, at: Millis) {
        let scenario = &mut self.scenario;
        while let Some(&(_, fence)) = self.ends.first().filter(|(end, _)| *end <= at) {
            self.ends.pop_first();
            scenario
                .view
                .input
                .state
                .attempt(fence)
                .into_iter()
                .for_each(|attempt| scenario.stop(fence, attempt));
        }
        if let Some(constraints) = scenario.constraints {
            constraints.refund_starts(&mut scenario.quota, scenario.at, at);
        }
        scenario.at = at;
    }
}
