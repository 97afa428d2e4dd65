//! A simulated agent, which executes attempts in virtual time and follows one leader by the real agent's rule. It does
//! no I/O; the caller delivers its messages.

mod hangs;
mod lease;
mod stalls;

pub use stalls::ScriptedStall;

use crate::vm::is_rejection;
use lease::MachineLease;
use std::collections::BTreeMap;
use tidegate_scheduler::command::OnDisconnect;
use tidegate_scheduler::ids::{ContentId, Fence, NodeId};
use tidegate_scheduler::message::{Assignment, End, FromWorker, Phase, Report, ToWorker};
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Micros;

/// The time without a controller after which attempts are stopped, if their run is configured to stop on a disconnect.
const LEASE: Micros = Micros::seconds(3);

/// The course of an attempt if nothing interrupts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptScript {
    pub prepare: Micros,
    pub run: Micros,
    pub finalize: Micros,
    pub end: End,
    /// The interval between checkpoints, or `None` if the program saves none.
    pub saves: Option<Micros>,
    pub stall: Option<ScriptedStall>,
}

/// An action that the caller must take.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentAction {
    /// Send a message to a controller.
    Send { link: u64, message: FromWorker },
    /// Call `wake` for the attempt `fence` at time `at`.
    Wake { at: Micros, fence: Fence },
    /// The message was ignored: a later leader has replaced its sender.
    Ignored,
}

#[derive(Clone, Debug)]
struct SimulatedAttempt {
    assignment: Assignment,
    script: AttemptScript,
    phase: Phase,
    since: Micros,
    started: Micros,
    /// The time at which the current phase ends.
    due: Micros,
    /// Whether the attempt is waiting for its machine to get a lease before it begins.
    waits: bool,
    stopped: bool,
    /// The time since which the attempt's command has been frozen, or `None` if it is not frozen.
    frozen: Option<Micros>,
    /// The newest checkpoint.
    saved: Option<SavedCheckpoint>,
    report: Option<Report>,
}

/// A checkpoint that an attempt has saved.
#[derive(Clone, Copy, Debug)]
struct SavedCheckpoint {
    number: u64,
    at: Micros,
    is_known: bool,
}

/// Returns the content ID of a checkpoint, which encodes the attempt's fencing number and the checkpoint's `number`.
fn content(fence: Fence, number: u64) -> ContentId {
    let mut content = [0; 32];
    content[..8].copy_from_slice(&fence.0.to_be_bytes());
    content[8..16].copy_from_slice(&number.to_be_bytes());
    ContentId(content)
}

#[derive(Clone, Debug)]
pub struct SimulatedAgent {
    node: NodeId,
    incarnation: u64,
    /// The highest term in which a controller has asked the agent to attach.
    term: u64,
    current: Option<u64>,
    last_seen: Micros,
    attempts: BTreeMap<Fence, SimulatedAttempt>,
    /// The last report that a controller acknowledged.
    acknowledged: Option<Report>,
    left: bool,
    executions: u64,
    /// The machine's lease, if any. The keeper holds it even while the agent is dead.
    lease: Option<MachineLease>,
    /// Whether the lease was granted to this agent process, rather than to one before a restart.
    knows_lease: bool,
    /// The attempts that the leader has declared valid for its next lease renewal. The renewal moves them to `named`,
    /// the attempts that `lease` covers.
    valid: Vec<Fence>,
    named: Vec<Fence>,
    thaws: u64,
    /// The attempts in the agent's last stall report, or `None` if it has never sent one.
    stalled: Option<Vec<Fence>>,
    hangs: hangs::NodeHangs,
}

fn wall(at: Micros) -> WallMicros {
    WallMicros(at.0)
}

impl SimulatedAgent {
    /// Creates an agent with an empty data folder.
    pub fn new(node: NodeId, incarnation: u64, now: Micros) -> SimulatedAgent {
        SimulatedAgent {
            node,
            incarnation,
            term: 0,
            current: None,
            last_seen: now,
            attempts: BTreeMap::new(),
            acknowledged: None,
            left: false,
            executions: 0,
            lease: None,
            knows_lease: false,
            valid: Vec::new(),
            named: Vec::new(),
            thaws: 0,
            stalled: None,
            hangs: Default::default(),
        }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns `true` if a controller has ordered the agent to leave.
    pub fn has_left(&self) -> bool {
        self.left
    }

    /// Returns the fencing numbers of the attempts that have not ended.
    pub fn live(&self) -> impl Iterator<Item = Fence> + '_ {
        self.attempts.iter().filter(|(_, attempt)| attempt.report.is_none()).map(|(fence, _)| *fence)
    }

    /// Returns the assignments of the attempts whose command is running and not frozen.
    pub fn running(&self) -> impl Iterator<Item = &Assignment> {
        self.attempts
            .values()
            .filter(|one| one.phase == Phase::Running && one.frozen.is_none())
            .map(|one| &one.assignment)
    }

    /// Returns `true` if the agent has rejected an attempt, and no controller has acknowledged that yet.
    pub(crate) fn has_rejection(&self) -> bool {
        self.attempts
            .values()
            .filter_map(|attempt| attempt.report.as_ref())
            .any(|report| is_rejection(&report.end))
    }

    /// Returns the number of attempts that the agent has started.
    pub fn executions(&self) -> u64 {
        self.executions
    }

    /// Returns the link to the controller that the agent follows, if any.
    pub fn current(&self) -> Option<u64> {
        self.current
    }

    /// Handles a `message` from the controller on `link`, and returns the resulting actions. `script` decides the
    /// course of a new attempt.
    pub fn receive(
        &mut self,
        now: Micros,
        link: u64,
        message: ToWorker,
        script: &mut dyn FnMut(&Assignment) -> AttemptScript,
    ) -> Vec<AgentAction> {
        if self.left {
            return Vec::new();
        }
        if let ToWorker::Attach { term } = message {
            return self.attach(now, link, term);
        }
        if self.current != Some(link) {
            return vec![AgentAction::Ignored];
        }
        self.last_seen = now;
        match message {
            ToWorker::Attach { .. } => Vec::new(),
            ToWorker::Renewed { sent, lost_after } => self.on_renewed(now, sent, lost_after),
            ToWorker::Valid { fences, .. } => {
                self.valid = fences;
                Vec::new()
            }
            ToWorker::Start(assignment) => self.start(now, *assignment, script),
            // No action is needed, because each attempt gets its own stop message.
            ToWorker::Evicted { .. } => Vec::new(),
            // Ignore these messages: simulated commands have no time limit and no stacks to dump, and report their
            // stalls before any rule is due.
            ToWorker::TimeLimit { .. } | ToWorker::StallTimes { .. } | ToWorker::Stalled { .. } => Vec::new(),
            ToWorker::CheckpointKept { fence, content: kept } => {
                let saved = self.attempts.get_mut(&fence).and_then(|attempt| attempt.saved.as_mut());
                if let Some(saved) = saved.filter(|saved| content(fence, saved.number) == kept) {
                    saved.is_known = true;
                }
                Vec::new()
            }
            ToWorker::Stop { fence, .. } | ToWorker::Kill { fence } => {
                self.stop(now, fence).into_iter().collect()
            }
            ToWorker::Acknowledge { fence } => {
                if self.attempts.get(&fence).is_some_and(|attempt| attempt.report.is_some()) {
                    self.acknowledged = self.attempts.remove(&fence).and_then(|attempt| attempt.report);
                }
                Vec::new()
            }
            ToWorker::Leave => {
                self.attempts.clear();
                self.left = true;
                Vec::new()
            }
        }
    }

    fn attach(&mut self, now: Micros, link: u64, term: u64) -> Vec<AgentAction> {
        if term < self.term {
            return vec![AgentAction::Ignored];
        }
        self.term = term;
        self.current = Some(link);
        self.last_seen = now;
        let stalls = self.report_stalls(now, true);
        let attempts =
            self.attempts.iter().map(|(fence, attempt)| (*fence, attempt.phase, wall(attempt.since)));
        let message = FromWorker::Attach { incarnation: self.incarnation, attempts: attempts.collect() };
        let address = FromWorker::Reachable { address: format!("{}.nodes", self.node) };
        let saved = self.attempts.iter().filter_map(|(fence, attempt)| {
            let saved = attempt.saved.filter(|saved| !saved.is_known)?;
            Some(FromWorker::Checkpoint { fence: *fence, content: content(*fence, saved.number) })
        });
        let ends = self.attempts.values().filter_map(|attempt| attempt.report.clone());
        let ends = ends.map(|report| FromWorker::Ended(Box::new(report)));
        [address, message]
            .into_iter()
            .chain(saved)
            .chain(ends)
            .chain(stalls)
            .chain(self.lease_request(now))
            .map(|message| AgentAction::Send { link, message })
            .collect()
    }

    fn start(
        &mut self,
        now: Micros,
        assignment: Assignment,
        script: &mut dyn FnMut(&Assignment) -> AttemptScript,
    ) -> Vec<AgentAction> {
        let fence = assignment.fence;
        if self.attempts.contains_key(&fence) {
            return self.report_phase(fence);
        }
        let script = script(&assignment);
        let waits = assignment.is_leased && !self.has_lease(now);
        let due = if waits { Micros(u64::MAX) } else { now.after(script.prepare) };
        self.executions += 1;
        let phase = Phase::Preparing;
        let attempt = SimulatedAttempt {
            assignment,
            script,
            phase,
            since: now,
            started: now,
            due,
            waits,
            stopped: false,
            frozen: None,
            saved: None,
            report: None,
        };
        self.attempts.insert(fence, attempt);
        let mut actions = self.report_phase(fence);
        if waits {
            let request = self.current.zip(self.lease_request(now));
            actions.extend(request.map(|(link, message)| AgentAction::Send { link, message }));
            return actions;
        }
        actions.push(AgentAction::Wake { at: due, fence });
        // Unless the lease is renewed, the attempt ends when the lease expires.
        actions.extend(self.lease.map(|lease| AgentAction::Wake { at: lease.end, fence }));
        actions
    }

    fn stop(&mut self, now: Micros, fence: Fence) -> Option<AgentAction> {
        let attempt = self
            .attempts
            .get_mut(&fence)
            .filter(|attempt| !attempt.stopped && attempt.phase < Phase::Finalizing)?;
        attempt.stopped = true;
        let grace = Micros::millis(attempt.assignment.grace.0);
        attempt.due = attempt.due.min(now.after(Micros(grace.0 / 2)));
        Some(AgentAction::Wake { at: attempt.due, fence })
    }

    /// Handles a wake-up that was requested with `AgentAction::Wake`.
    pub fn wake(&mut self, now: Micros, fence: Fence) -> Vec<AgentAction> {
        self.end_with_lease(now, fence);
        let is_due = |attempt: &&mut SimulatedAttempt| {
            let is_held = attempt.waits || attempt.frozen.is_some();
            attempt.report.is_none() && attempt.due <= now && (attempt.stopped || !is_held)
        };
        let Some(attempt) = self.attempts.get_mut(&fence).filter(is_due) else {
            return Vec::new();
        };
        if self.hangs.holds_back(attempt, now) {
            attempt.due = now.after(Micros::seconds(1));
            return vec![AgentAction::Wake { at: attempt.due, fence }];
        }
        let next = match (attempt.phase, attempt.stopped) {
            (Phase::Preparing, false) if !is_rejection(&attempt.script.end) => {
                attempt.started = now;
                Some((Phase::Running, attempt.script.run))
            }
            (Phase::Preparing | Phase::Starting | Phase::Running, _) => {
                Some((Phase::Finalizing, attempt.script.finalize))
            }
            (Phase::Finalizing, _) => None,
        };
        let Some((phase, span)) = next else {
            return self.finish(now, fence);
        };
        attempt.phase = phase;
        attempt.since = now;
        attempt.due = now.after(span);
        attempt.frozen = None;
        let at = attempt.due;
        let mut actions = self.report_phase(fence);
        actions.push(AgentAction::Wake { at, fence });
        actions
    }

    fn finish(&mut self, now: Micros, fence: Fence) -> Vec<AgentAction> {
        let link = self.current;
        let Some(attempt) = self.attempts.get_mut(&fence) else { return Vec::new() };
        let end = if attempt.stopped { End::Stopped } else { attempt.script.end.clone() };
        let started = if is_rejection(&end) { Micros(0) } else { attempt.started };
        let report = report(fence, end, started, now);
        attempt.report = Some(report.clone());
        let send = link.map(|link| AgentAction::Send { link, message: FromWorker::Ended(Box::new(report)) });
        send.into_iter().collect()
    }

    fn report_phase(&self, fence: Fence) -> Vec<AgentAction> {
        let (Some(link), Some(attempt)) = (self.current, self.attempts.get(&fence)) else {
            return Vec::new();
        };
        let message = FromWorker::Phase { fence, phase: attempt.phase, at: wall(attempt.since) };
        vec![AgentAction::Send { link, message }]
    }

    /// Does the agent's periodic work: saves checkpoints, reports stalls, sends a heartbeat, and stops attempts after a
    /// long disconnect. Must be called every second.
    pub fn tick(&mut self, now: Micros) -> Vec<AgentAction> {
        if self.left {
            return Vec::new();
        }
        let mut news = self.save(now);
        news.extend(self.report_stalls(now, false));
        match self.current {
            Some(link) => {
                let messages = news.into_iter().chain([FromWorker::Heartbeat]).chain(self.lease_request(now));
                messages.map(|message| AgentAction::Send { link, message }).collect()
            }
            None if now.since(self.last_seen) >= LEASE => self.stop_on_disconnect(now),
            None => Vec::new(),
        }
    }

    /// Saves the checkpoints that are due, and returns the messages that report them.
    fn save(&mut self, now: Micros) -> Vec<FromWorker> {
        let mut messages = Vec::new();
        for (fence, attempt) in self
            .attempts
            .iter_mut()
            .filter(|(_, attempt)| attempt.phase == Phase::Running && attempt.frozen.is_none())
        {
            let (number, last) = attempt.saved.map_or((0, attempt.started), |saved| (saved.number, saved.at));
            if attempt.script.saves.is_some_and(|every| now.since(last) >= every) {
                attempt.saved = Some(SavedCheckpoint { number: number + 1, at: now, is_known: false });
                messages.push(FromWorker::Checkpoint { fence: *fence, content: content(*fence, number + 1) });
            }
        }
        messages
    }

    fn stop_on_disconnect(&mut self, now: Micros) -> Vec<AgentAction> {
        let must_stop = |attempt: &SimulatedAttempt| attempt.assignment.on_disconnect == OnDisconnect::Stop;
        let fences: Vec<Fence> =
            self.attempts.iter().filter(|(_, attempt)| must_stop(attempt)).map(|(fence, _)| *fence).collect();
        fences.into_iter().filter_map(|fence| self.stop(now, fence)).collect()
    }

    /// Returns the messages that the agent resends on its own: unacknowledged reports, the last acknowledged report,
    /// and the newest checkpoint of each attempt.
    pub fn repeat(&self) -> Vec<AgentAction> {
        let Some(link) = self.current else { return Vec::new() };
        let reports = self
            .attempts
            .values()
            .filter_map(|attempt| attempt.report.clone())
            .chain(self.acknowledged.clone());
        let saved = self.attempts.iter().filter_map(|(fence, attempt)| {
            Some(FromWorker::Checkpoint { fence: *fence, content: content(*fence, attempt.saved?.number) })
        });
        let ends = reports.map(|report| FromWorker::Ended(Box::new(report)));
        saved.chain(ends).map(|message| AgentAction::Send { link, message }).collect()
    }

    pub fn lose_link(&mut self, now: Micros, link: u64) {
        if self.current == Some(link) {
            self.current = None;
            self.last_seen = now;
        }
    }

    /// Restarts the agent process. The keeper and its attempts survive.
    pub fn restart_agent(&mut self, now: Micros) {
        self.term = 0;
        self.current = None;
        self.last_seen = now;
        self.knows_lease = false;
    }

    /// Reboots the VM with the same folder: its running attempts are lost, and reported as lost.
    pub fn reboot(&mut self, now: Micros) {
        self.restart_agent(now);
        for (fence, attempt) in self.attempts.iter_mut().filter(|(_, attempt)| attempt.report.is_none()) {
            let end = End::System { reason: "the keeper is gone, and what it ran with it".into() };
            attempt.report = Some(report(*fence, end, attempt.started, now));
            attempt.phase = Phase::Finalizing;
            attempt.frozen = None;
        }
    }

    /// Makes the current phase of each live attempt end no later than `by`, and caps each attempt's run time at one
    /// second. Returns the wake-ups to schedule.
    pub fn shorten(&mut self, by: Micros) -> Vec<AgentAction> {
        self.hangs = Default::default();
        let running = self.attempts.iter_mut().filter(|(_, attempt)| attempt.report.is_none());
        running
            .map(|(fence, attempt)| {
                attempt.due = attempt.due.min(by);
                attempt.script.run = attempt.script.run.min(Micros::seconds(1));
                AgentAction::Wake { at: attempt.due, fence: *fence }
            })
            .collect()
    }
}

pub(crate) fn report(fence: Fence, end: End, started: Micros, ended: Micros) -> Report {
    Report {
        fence,
        end,
        started: wall(started),
        ended: wall(ended),
        cpu_micros: 0,
        max_rss_kib: 0,
        artifacts: Vec::new(),
        notes: Vec::new(),
    }
}

#[cfg(test)]
mod tests;
