//! A simulated agent: attempts with virtual durations, and the rule by which an agent follows one leader. It
//! does no I/O; the caller carries its messages.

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

/// After this time without a controller, attempts stop if their run asks for it.
const LEASE: Micros = Micros::seconds(3);

/// How an attempt goes if nothing interrupts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptScript {
    pub prepare: Micros,
    pub run: Micros,
    pub finalize: Micros,
    pub end: End,
    /// The interval of checkpoints, if the program saves any.
    pub saves: Option<Micros>,
    pub stall: Option<ScriptedStall>,
}

/// An action that the caller must take.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentAction {
    /// Send a message to a controller.
    Send { link: u64, message: FromWorker },
    /// Call `wake` for this attempt at a moment.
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
    /// When the current phase ends.
    due: Micros,
    /// It begins once its machine has a lease.
    waits: bool,
    stopped: bool,
    /// Since when its command is frozen.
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

/// The content id of a checkpoint: its attempt's fencing number, and the checkpoint's number.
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
    /// The keeper has it even while the agent is dead.
    lease: Option<MachineLease>,
    /// Whether this agent was granted the lease, and not one before it.
    knows_lease: bool,
    /// The attempts that the leader has named for its next answer, and those that `lease` names.
    valid: Vec<Fence>,
    named: Vec<Fence>,
    thaws: u64,
    /// The attempts in its last report of stalls.
    stalled: Option<Vec<Fence>>,
}

fn wall(at: Micros) -> WallMicros {
    WallMicros(at.0)
}

impl SimulatedAgent {
    /// An agent with an empty folder.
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
        }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Whether the agent was told to leave.
    pub fn has_left(&self) -> bool {
        self.left
    }

    /// Attempts that have not ended.
    pub fn live(&self) -> impl Iterator<Item = Fence> + '_ {
        self.attempts.iter().filter(|(_, attempt)| attempt.report.is_none()).map(|(fence, _)| *fence)
    }

    /// Attempts whose command runs.
    pub fn running(&self) -> impl Iterator<Item = &Assignment> {
        self.attempts
            .values()
            .filter(|one| one.phase == Phase::Running && one.frozen.is_none())
            .map(|one| &one.assignment)
    }

    /// Whether it has rejected an attempt, and no controller has acknowledged that yet.
    pub(crate) fn has_rejection(&self) -> bool {
        self.attempts
            .values()
            .filter_map(|attempt| attempt.report.as_ref())
            .any(|report| is_rejection(&report.end))
    }

    /// Number of attempts that were started.
    pub fn executions(&self) -> u64 {
        self.executions
    }

    /// The controller that the agent follows.
    pub fn current(&self) -> Option<u64> {
        self.current
    }

    /// Handles a message of a controller. `script` decides how a new attempt goes.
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
            // Each attempt gets a stop message of its own.
            ToWorker::Evicted { .. } => Vec::new(),
            // Simulated commands have no time limit and no stacks, and their stalls are reported before any rule is due.
            ToWorker::TimeLimit { .. } | ToWorker::StallTimes { .. } | ToWorker::Stalled { .. } => Vec::new(),
            ToWorker::CheckpointKept { fence, content: kept } => {
                let saved = self.attempts.get_mut(&fence).and_then(|attempt| attempt.saved.as_mut());
                if let Some(saved) = saved.filter(|saved| content(fence, saved.number) == kept) {
                    saved.is_known = true;
                }
                Vec::new()
            }
            ToWorker::Stop { fence, .. } => self.stop(now, fence).into_iter().collect(),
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
        // Without another renewal it ends with this lease.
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

    /// Handles a wake-up that was asked for with `AgentAction::Wake`.
    pub fn wake(&mut self, now: Micros, fence: Fence) -> Vec<AgentAction> {
        self.end_with_lease(now, fence);
        let is_due = |attempt: &&mut SimulatedAttempt| {
            let is_held = attempt.waits || attempt.frozen.is_some();
            attempt.report.is_none() && attempt.due <= now && (attempt.stopped || !is_held)
        };
        let Some(attempt) = self.attempts.get_mut(&fence).filter(is_due) else {
            return Vec::new();
        };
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

    /// Must be called every second.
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

    /// Saves the checkpoints that are due.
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

    /// Messages that the agent repeats without being asked: reports that are not acknowledged, the last one
    /// that was, and the newest checkpoint of each attempt.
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

    /// Restarts the agent; the keeper and its attempts live on.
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

    /// Lets the current phase of each attempt end at `by` at the latest.
    pub fn shorten(&mut self, by: Micros) -> Vec<AgentAction> {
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
