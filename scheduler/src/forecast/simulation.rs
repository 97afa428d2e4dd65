//! Simulates a cluster in virtual time.
//!
//! The planner makes decisions, `apply` executes them, and events outside the core follow after the delays that a
//! [`DurationModel`] gives. There is no consensus and no messaging, and the only fault is the loss of nodes.

use super::duration_model::{DurationModel, NodeLoss, RELEASE_TIME};
use super::fork::IndexedFork;
use crate::command::{ClientCommand, Command, Entry, Observation, Outcome, PlanCommand};
use crate::event::{Event, NodeChange, What};
use crate::ids::{ContentId, Fence, NodeId};
use crate::message::{End, Report, ToWorker};
use crate::policy::Scarcity;
use crate::refusal::Refusal;
use crate::state::State;
use crate::state::apply::{Changes, IndexUpdate};
use crate::state::runs::Attempt;
use crate::state::scarce::Source;
use crate::time::{Millis, WallMicros};
use std::collections::{BTreeMap, BTreeSet};

/// The simulated time that a provider takes to refuse a node.
const REFUSAL_TIME: Millis = Millis(100);

/// The number of consecutive planning passes without a decision after which a step gives up.
const MAX_IDLE_PASSES: usize = 1000;

/// The work that a forecast may spend on passes that decide nothing. Each window of a booking causes such passes, and each
/// of them compares all bookings with each other.
const MAX_IDLE_WORK: u64 = 400_000;

/// How far a forecast looks ahead. Every budget is renewed by then.
pub(super) const HORIZON: Millis = Millis::seconds(32 * 24 * 3600);

/// A scheduled event that happens outside the core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum UpcomingEvent {
    Gone(NodeId),
    Placed(NodeId),
    Ready(NodeId),
    Refused(NodeId),
    OutOfStock(NodeId),
    Lost(NodeId),
    Ended(Fence),
    Saved(Fence),
    /// The provider evicts the node with the given notice. Runs that end at the same moment are processed first.
    Evicted(NodeId, Millis),
    Failed(NodeId),
}

/// One simulated future of the cluster. `O` is the `DurationModel` that times the events outside the core.
#[derive(Clone, Debug)]
pub struct Simulation<O> {
    present: IndexedFork,
    started_at: (Millis, WallMicros),
    outside: O,
    upcoming: BTreeSet<(Millis, UpcomingEvent)>,
    /// The domains of the nodes that have been requested but are not ready yet.
    domains: BTreeMap<NodeId, String>,
    look_again: Option<Millis>,
    idle_work: u64,
}

impl<O: DurationModel> Simulation<O> {
    /// Creates a simulation that starts from `present`, and times external events with the model `outside`.
    pub fn from(mut present: IndexedFork, outside: O) -> Simulation<O> {
        present.mark_all();
        let started = (present.fork.now, present.fork.wall);
        let mut simulation = Simulation {
            present,
            started_at: started,
            outside,
            upcoming: BTreeSet::new(),
            domains: BTreeMap::new(),
            look_again: None,
            idle_work: 0,
        };
        simulation.schedule_pending();
        simulation
    }

    /// Returns the replicated state at the simulated time.
    pub fn state(&self) -> &State {
        self.present.state()
    }

    /// Returns the simulated time, on the cluster's clock.
    pub fn now(&self) -> Millis {
        self.present.fork.now
    }

    /// Returns the simulated time that has passed since the simulation started.
    pub fn elapsed(&self) -> Millis {
        self.now().since(self.started_at.0)
    }

    fn wall(&self) -> WallMicros {
        WallMicros(self.started_at.1.0.saturating_add(self.elapsed().0.saturating_mul(1000)))
    }

    /// Returns the duration model.
    pub fn outside(&self) -> &O {
        &self.outside
    }

    /// Returns a mutable reference to the duration model.
    pub fn outside_mut(&mut self) -> &mut O {
        &mut self.outside
    }

    /// Returns the simulated cluster in its current state, for an [`estimate`](super::estimate()) or further
    /// simulations.
    pub fn present(&self) -> &IndexedFork {
        &self.present
    }

    /// Applies a client's command at the current simulated time.
    ///
    /// # Errors
    /// The refusal of the core; nothing has changed then.
    pub fn ask(&mut self, command: ClientCommand) -> Result<Outcome, Refusal> {
        let mut changes = self.apply(vec![Command::Client { key: None, command }]);
        let reply = changes.replies.pop().map(|(_, reply)| reply);
        reply.unwrap_or(Err(Refusal::Uncertain))
    }

    /// Applies a report of an agent or a provider at the current simulated time, such as that a machine which has
    /// joined is ready.
    pub fn observe(&mut self, observation: Observation) {
        self.apply(vec![Command::Observed(observation)]);
    }

    /// Advances the simulation until the next decision or external event, and returns the resulting events. Returns
    /// `None` once nothing more happens without further input.
    pub fn step(&mut self) -> Option<Vec<Event>> {
        self.step_before(Millis::NEVER, true)
    }

    /// Returns `true` if [`step`](Simulation::step) has given up because there are too many bookings to look further.
    pub(super) fn is_exhausted(&self) -> bool {
        self.idle_work > MAX_IDLE_WORK
    }

    /// Runs the simulation until the time `end`.
    pub fn advance_to(&mut self, end: Millis) {
        while self.step_before(end, false).is_some() {}
        self.present.fork.now = self.now().max(end);
    }

    /// Advances the simulation until the next decision or external event, and returns the resulting events. Returns
    /// `None`, without moving the time to `end`, if nothing more happens before `end`.
    ///
    /// Unlike [`step`](Simulation::step), this does not give up when the planner has decided nothing many times in a
    /// row.
    pub fn step_until(&mut self, end: Millis) -> Option<Vec<Event>> {
        loop {
            if let Some(events) = self.step_before(end, false) {
                return Some(events);
            }

            // Ignore the planner's wake-ups if there is no end time, or they alone would keep this loop running forever.
            let has_event = self.upcoming.first().is_some_and(|(at, _)| *at < end);
            let has_wake_up = end != Millis::NEVER && self.look_again.is_some_and(|at| at < end);
            if !has_event && !has_wake_up {
                return None;
            }
        }
    }

    /// Sets the time to `at`, and applies the client commands in `requests` after everything else that happens at that
    /// moment. Returns their outcomes. The planner runs afterwards.
    ///
    /// Call this only when [`step_until`](Simulation::step_until) has returned `None` for `at`; otherwise the planner
    /// does not see what happens before `at`.
    pub fn ask_at(&mut self, at: Millis, requests: Vec<ClientCommand>) -> Vec<Result<Outcome, Refusal>> {
        self.present.fork.now = self.now().max(at);
        let mut commands = self.due_reports();

        // The due reports may include the server's own client commands. Count them, so that their replies are not
        // returned to the caller.
        let internal_requests =
            commands.iter().filter(|command| matches!(command, Command::Client { .. })).count();

        commands.extend(requests.into_iter().map(|command| Command::Client { key: None, command }));
        self.apply(commands).replies.into_iter().skip(internal_requests).map(|(_, reply)| reply).collect()
    }

    /// Drops the runs that have ended from the state, which would otherwise keep growing in a long simulation.
    pub fn forget_ended(&mut self) {
        let runs = self.state().runs().ended().map(|(_, run)| run).collect();
        self.apply(vec![Command::Plan(PlanCommand::Forget { runs })]);
    }

    /// Advances to the next decision or external event before `end`, and returns the resulting events. If `is_bounded`, passes
    /// that decide nothing count against `MAX_IDLE_WORK`.
    ///
    /// Returns `None` if nothing happens before `end`, or if the simulation gives up on a planner that keeps deciding
    /// nothing.
    fn step_before(&mut self, end: Millis, is_bounded: bool) -> Option<Vec<Event>> {
        let horizon = self.now().after(HORIZON);
        for _ in 0..MAX_IDLE_PASSES {
            if let Some(events) = self.decide() {
                return Some(events);
            }

            // The planner wakes daily for a run that is blocked by quota. Give up if no budget period within the horizon has let
            // the run start.
            let next_event = self.upcoming.first().map(|(at, _)| *at);
            if next_event.is_none() && self.now() > horizon {
                return None;
            }

            // Jump to the next event or wake-up. Always advance by at least 1 ms, even if the planner requests an immediate wake-up.
            let next = [next_event, self.look_again].into_iter().flatten().min()?;
            if next >= end {
                return None;
            }
            self.present.fork.now = next.max(self.present.fork.now.after(Millis(1)));

            let commands = self.due_reports();
            if !commands.is_empty() {
                return Some(self.apply(commands).events);
            }

            // Only the planner has woken up. Its next pass compares all bookings with each other, so count the square of
            // their number as work. The cap allows a few such passes however many bookings there are.
            if is_bounded {
                self.idle_work += (self.state().bookings().count() as u64).pow(2).min(MAX_IDLE_WORK / 4);
                if self.is_exhausted() {
                    return None;
                }
            }
        }
        None
    }

    /// Runs the planner once without advancing the time, and returns the resulting events. Returns `None` if there is
    /// nothing more to decide.
    pub(super) fn step_now(&mut self) -> Option<Vec<Event>> {
        self.decide()
    }

    pub(super) fn into_present(self) -> IndexedFork {
        self.present
    }

    /// Runs the planner at the current time and applies its commands. Returns the resulting events, or `None` if it
    /// decided nothing.
    fn decide(&mut self) -> Option<Vec<Event>> {
        if self.look_again.is_some_and(|at| at <= self.now()) {
            self.look_again = None;
            self.present.mark_all();
        }
        if !self.present.index.is_dirty() {
            return None;
        }

        self.present.fork.wall = self.wall();
        let plan = self.present.plan();
        for pool in plan.unfinished {
            self.present.index.mark_dirty(pool);
        }
        self.look_again = [self.look_again, plan.look_again].into_iter().flatten().min();

        if plan.commands.is_empty() {
            return None;
        }
        Some(self.apply(plan.commands.into_iter().map(Command::Plan).collect()).events)
    }

    /// Removes the upcoming events that are due, and returns them as the commands with which a driver would report
    /// them.
    fn due_reports(&mut self) -> Vec<Command> {
        let until = self.now();
        let mut commands = Vec::new();
        while let Some((at, upcoming)) = self.upcoming.first().copied()
            && at <= until
        {
            self.upcoming.remove(&(at, upcoming));

            if let UpcomingEvent::Evicted(node, notice) = upcoming
                && notice.0 > 0
            {
                // The node disappears when its eviction notice expires, whether or not its runs have ended.
                self.upcoming.insert((at.after(notice), UpcomingEvent::Evicted(node, Millis(0))));
            }

            // The server confirms the progress of an attempt that has yielded before, so that its yields count as no preemptions.
            if let UpcomingEvent::Saved(fence) = upcoming
                && self.state().attempt(fence).is_some_and(|attempt| attempt.tries.yielded > 0)
            {
                let command = ClientCommand::ConfirmProgress { fence };
                commands.push(Command::Client { key: None, command });
            }

            if let UpcomingEvent::Ready(node) = upcoming {
                commands.extend(self.state().predict_gpu_report(node).map(Command::Observed));
            }
            commands.extend(self.report(upcoming).map(Command::Observed));
        }
        commands
    }

    /// Returns the observation with which a driver would report `upcoming`, or `None` if the event no longer applies.
    fn report(&self, upcoming: UpcomingEvent) -> Option<Observation> {
        match upcoming {
            UpcomingEvent::Gone(node) => Some(Observation::NodeGone { node }),
            UpcomingEvent::Lost(node) => Some(Observation::NodeLost { node }),
            UpcomingEvent::Placed(node) => {
                let domain = self.domains.get(&node)?.clone();
                Some(Observation::NodePlaced { node, domain })
            }
            // The provider refuses for the same reason as last time.
            UpcomingEvent::Refused(node) => self.repeat_refusal(node),
            UpcomingEvent::OutOfStock(node) => Some(Observation::NodeRefused {
                node,
                scarce: Scarcity::Stock,
                reason: "out of stock".into(),
            }),
            UpcomingEvent::Evicted(node, notice) => Some(Observation::NodeEvicted { node, notice }),
            UpcomingEvent::Failed(node) => Some(Observation::NodeFailed { node, reason: "it broke".into() }),
            // The incarnation changes only when a node's directory is recreated, which is not simulated, so any number will
            // do.
            UpcomingEvent::Ready(node) => Some(Observation::NodeReady { node, incarnation: 1 }),
            UpcomingEvent::Saved(fence) => {
                if self.state().attempt(fence)?.stopping.is_some() {
                    return None;
                }

                // Make the content ID unique, because the core ignores a checkpoint whose content it already has.
                let mut content = [0; 32];
                content[..8].copy_from_slice(&self.now().0.to_le_bytes());
                Some(Observation::Checkpointed { fence, content: ContentId(content) })
            }
            UpcomingEvent::Ended(fence) => {
                let attempt = self.state().attempt(fence)?;
                let end = if attempt.stopping.is_some() { End::Stopped } else { End::Succeeded };
                let report = Report::without_usage(fence, end, self.started_at.1);
                Some(Observation::Ended { node: attempt.node, report: Box::new(report) })
            }
        }
    }

    /// Returns an observation in which the provider refuses `node` for the same reason as last time.
    fn repeat_refusal(&self, node: NodeId) -> Option<Observation> {
        let pool = self.state().pool(self.state().node(node)?.pool)?;
        let (scarce, reason) = match self.state().scarce().of(pool) {
            Some((Source::Family { .. }, scarce)) => (Scarcity::Family, scarce.reason.clone()),
            Some((Source::Provider { .. }, scarce)) => (Scarcity::Throttled, scarce.reason.clone()),
            Some((Source::Tier { .. }, scarce)) => (Scarcity::Tier, scarce.reason.clone()),
            Some((Source::Region { .. }, scarce)) => (Scarcity::Region, scarce.reason.clone()),
            None => (Scarcity::Stock, pool.last_failure.clone().unwrap_or_default()),
        };
        Some(Observation::NodeRefused { node, scarce, reason })
    }

    fn apply(&mut self, commands: Vec<Command>) -> Changes {
        let entry = Entry { now: self.now(), wall: self.wall(), commands };
        self.outside.applies(&entry);
        let IndexedFork { fork, index, .. } = &mut self.present;
        let changes = fork.state.apply(fork.state.applied() + 1, &entry);

        // Each member of a gang touches its run, and one refresh from the final state is enough.
        let mut last_run = None;
        for touched in &changes.touched {
            if let IndexUpdate::Run(run) = touched {
                if last_run == Some(*run) {
                    continue;
                }
                last_run = Some(*run);
            }
            index.refresh(*touched, &fork.state);
        }

        self.schedule_effects(&changes);
        changes
    }

    /// Schedules the events outside the core that follow from `changes`.
    fn schedule_effects(&mut self, changes: &Changes) {
        // `outside` is the duration model, which may learn from the events.
        for event in &changes.events {
            self.outside.sees(event, self.present.fork.now);
        }

        // The provider creates and deletes the nodes that it is asked to.
        for node in &changes.provision {
            self.schedule_boot(*node);
        }
        let now = self.now();
        let gone = |node: &NodeId| (now.after(self.outside.gone_in(*node)), UpcomingEvent::Gone(*node));
        self.upcoming.extend(changes.release.iter().map(gone));

        // The agents end the attempts that they are asked to stop.
        for (_, message) in &changes.sends {
            if let ToWorker::Stop { fence, .. } = message
                && let Some(attempt) = self.present.fork.state.attempt(*fence)
            {
                let stops_in = self.outside.stops_in(&self.present.fork.state, attempt, now);
                self.upcoming.insert((now.after(stops_in), UpcomingEvent::Ended(*fence)));
            }
        }

        // Attempts run and save, and ready nodes may be lost.
        for event in &changes.events {
            match event.what {
                What::Started { fence, .. } => {
                    self.schedule_end(fence);
                    self.schedule_save(fence);
                }
                What::Checkpointed { fence, .. } => self.schedule_save(fence),
                What::Node { node, change: NodeChange::Ready, .. } => self.schedule_loss(node),
                _ => {}
            }
        }
    }

    fn schedule_loss(&mut self, node: NodeId) {
        let now = self.present.fork.now;
        let Some((after, loss)) = self.outside.lost_in(&self.present.fork.state, node, now) else { return };
        let event = match loss {
            NodeLoss::Evicted { notice } => UpcomingEvent::Evicted(node, notice),
            NodeLoss::Failed => UpcomingEvent::Failed(node),
        };
        self.upcoming.insert((now.after(after), event));
    }

    /// Schedules the provider's answer to the request for the node `id`: a refusal, or a node that becomes ready.
    fn schedule_boot(&mut self, id: NodeId) {
        let state = &self.present.fork.state;
        let now = self.present.fork.now;
        let Some(node) = state.node(id) else { return };
        let Some(pool) = state.pool(node.pool) else { return };

        if self.outside.is_out_of_stock(state, id, now) {
            self.upcoming.insert((now.after(REFUSAL_TIME), UpcomingEvent::OutOfStock(id)));
            return;
        }
        let Some(takes) = self.outside.boots_in(state, id, pool) else {
            if state.has_failed(pool) {
                // Report the provider's refusal to the planner, because the waiting runs may have fallback pools.
                self.upcoming.insert((now.after(REFUSAL_TIME), UpcomingEvent::Refused(id)));
            }
            return;
        };

        // A node that is already overdue becomes ready in a second.
        let due = node.requested.after(takes);
        let ready = if due > now { due } else { now.after(Millis::seconds(1)) };
        self.upcoming.insert((ready, UpcomingEvent::Ready(id)));

        if node.domain.is_empty()
            && let Some(domain) = self.outside.domain(state, id, node.pool)
        {
            self.domains.insert(id, domain);
            self.upcoming.insert((ready, UpcomingEvent::Placed(id)));
        }
    }

    fn schedule_end(&mut self, fence: Fence) {
        let state = &self.present.fork.state;
        let Some(attempt) = state.attempt(fence) else { return };
        let now = self.present.fork.now;
        let rest = match attempt.stopping {
            Some(_) => Some(self.outside.stops_in(state, attempt, now)),
            None => self.outside.ends_in(state, attempt, now),
        };
        if let Some(rest) = rest {
            self.upcoming.insert((now.after(rest), UpcomingEvent::Ended(fence)));
        }
    }

    fn schedule_save(&mut self, fence: Fence) {
        let state = &self.present.fork.state;
        let now = self.present.fork.now;
        if let Some(attempt) = state.attempt(fence)
            && let Some(after) = self.outside.saves_in(state, attempt, now)
        {
            self.upcoming.insert((now.after(after.max(Millis(1))), UpcomingEvent::Saved(fence)));
        }
    }

    /// Schedules the completion of everything that was in progress when the simulation started.
    fn schedule_pending(&mut self) {
        let state = self.state().fork();
        let now = self.now();
        let limits = &self.present.fork.limits;
        // A silent node has already been unresponsive for one lease, so subtract that time.
        let lost_after = limits.lost_after.since(limits.lease);

        for (id, node) in state.nodes() {
            if node.is_coming() {
                self.schedule_boot(id);
            } else if node.phase == crate::state::nodes::NodePhase::Leaving {
                self.upcoming.insert((now.after(RELEASE_TIME), UpcomingEvent::Gone(id)));
            } else if self.present.fork.silent.contains(&id) {
                self.upcoming.insert((now.after(lost_after), UpcomingEvent::Lost(id)));
            } else if node.is_ready() {
                self.schedule_loss(id);
            }
        }

        // An attempt on a silent node reports nothing, and ends when its node is lost.
        let is_reachable = |attempt: &Attempt| !self.present.fork.silent.contains(&attempt.node);
        let running = state.attempts().filter(|(_, attempt)| is_reachable(attempt)).map(|(fence, _)| fence);
        let running: Vec<Fence> = running.collect();
        for fence in running {
            self.schedule_end(fence);
            self.schedule_save(fence);
        }
    }
}
