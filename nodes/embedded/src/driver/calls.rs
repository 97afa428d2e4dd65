//! Makes the calls that the ledger gives to this process, stops those that it should not make, and reports their ends.

use super::EmbeddedDriver;
use crate::error::{SchedulerError, panic_text};
use crate::function::{CallContext, CallReturn, PreparedCall};
use crate::ledger::{self, GiveBackCause, PANICKED};
use crate::message::ReplicaMessage;
use crate::millis;
use crate::work::{WorkBody, WorkId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::Instant;

struct RunningCall {
    slot: Slot,
    task: AbortHandle,
    stop: watch::Sender<bool>,
    out_of_time: Millis,
    grace: Millis,
    /// The end that is reported unless the call succeeds, and the time at which the call is dropped. `None` until the
    /// call is signalled to stop.
    stopping: Option<(End, Millis)>,
}

#[derive(Default)]
pub(super) struct OwnCalls {
    pub(super) tasks: JoinSet<CallReturn>,
    pub(super) returned: Vec<Result<(Id, CallReturn), JoinError>>,
    pub(super) fences: HashMap<Id, Fence>,
    running: BTreeMap<Fence, RunningCall>,
    /// The number of the request that carries each report which is not in the log yet.
    reported: BTreeMap<Fence, u64>,
    /// The retries of array elements that are pausing, each with the time at which its pause ends.
    pausing: BTreeMap<Fence, Millis>,
    /// Parked work that this process cannot read either.
    unreadable: BTreeSet<RunId>,
}

impl OwnCalls {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn is_reported(&self) -> bool {
        self.reported.is_empty()
    }
}

pub(super) fn is_array(run: &Run) -> bool {
    run.elements.count() > 1 && run.gang().is_none()
}

impl EmbeddedDriver {
    pub(super) fn follow_attempts(&mut self) {
        let state = self.core.state();
        for (_, number) in self.calls.reported.extract_if(.., |fence, _| state.attempt(*fence).is_none()) {
            self.requests.withdraw(number);
        }
        self.calls.pausing.retain(|fence, _| state.attempt(*fence).is_some());
        self.stop_calls();
        let mut own = Vec::new();
        let mut orphans = Vec::new();
        for (fence, caller) in self.ledger.callers.values() {
            let Some(caller) = caller.filter(|_| !self.calls.reported.contains_key(fence)) else { continue };
            if !self.ledger.roster.contains_key(&caller) {
                if self.core.is_leading() {
                    orphans.push((*fence, caller.replica));
                }
            } else if caller == self.process
                && self.closing.is_none()
                && !self.calls.running.contains_key(fence)
            {
                own.push(*fence);
            }
        }
        for (fence, replica) in orphans {
            self.report(if self.ledger.given_back.contains(&fence) {
                ledger::given_back(fence, GiveBackCause::ShutDown, format!("replica {replica} was shut down"))
            } else {
                let reason = format!("replica {replica} has stopped, or was silent for too long");
                ledger::report(fence, End::System { reason })
            });
        }
        for fence in own {
            self.start_call(fence);
        }
    }

    fn stop_calls(&mut self) {
        let now = self.now;
        for (fence, call) in &mut self.calls.running {
            let is_own = self.ledger.callers.get(&call.slot) == Some(&(*fence, Some(self.process)));
            let is_requested =
                self.core.state().attempt(*fence).is_some_and(|attempt| attempt.stopping.is_some());
            if !is_own {
                // This process no longer owns the call, which may start elsewhere at any moment, so there is no grace
                // period.
                call.stopping = Some((End::Stopped, now));
            } else if is_requested || self.closing.is_some() {
                call.stopping.get_or_insert((End::Stopped, now.after(call.grace)));
            } else if call.out_of_time <= now {
                call.stopping.get_or_insert((End::TimedOut, now.after(call.grace)));
            }
            if let Some((_, dropped_at)) = &call.stopping {
                call.stop.send_replace(true);
                if *dropped_at <= now {
                    call.task.abort();
                }
            }
        }
    }

    fn prepare(&self, run: RunId) -> Option<Result<(WorkBody, PreparedCall), SchedulerError>> {
        let body = self.ledger.work(run)?.body().map_err(SchedulerError::storage);
        Some(body.and_then(|body| self.functions.prepare(&body).map(|call| (body, call))))
    }

    fn start_call(&mut self, fence: Fence) -> Option<()> {
        let state = self.core.state();
        let given = state.assignment(fence)?;
        let attempt = state.attempt(fence)?;
        if attempt.stopping.is_some() {
            return self.report(ledger::report(fence, End::Stopped));
        }
        if self.calls.pausing.get(&fence).is_some_and(|until| self.now < *until) {
            return None;
        }
        let (body, call) = match self.prepare(given.slot.run)? {
            Ok(prepared) => prepared,
            Err(error) => {
                tracing::warn!(work = given.run, %error, "work waits for a replica that can read it");
                let reason = format!("it waits for a replica that can read it: {error}");
                return self.report(ledger::given_back(fence, GiveBackCause::Unreadable, reason));
            }
        };
        let pause = body.pause(attempt.tries.user);
        if pause.0 > 0
            && is_array(state.run(given.slot.run)?)
            && self.calls.pausing.insert(fence, self.now.after(pause)).is_none()
        {
            return None;
        }
        let (stop, stopped) = watch::channel(false);
        let context = CallContext {
            id: WorkId(given.run),
            index: given.slot.element,
            count: given.count,
            attempt: given.attempt,
            fence: fence.0,
            node: attempt.node,
            address: state.node(attempt.node)?.address.to_string(),
            members: given.gang.map(|gang| gang.addresses).unwrap_or_default(),
            gpus: given.devices.iter().collect(),
            stop: stopped,
        };
        let started = Instant::now();
        let limit = body.time_limit;
        let timed = move |returned| {
            if limit.is_some_and(|limit| started.elapsed() > limit) { CallReturn::Late } else { returned }
        };
        let task = match call {
            PreparedCall::Async(call) => self.calls.tasks.spawn(async move { timed(call(context).await) }),
            PreparedCall::Blocking(call) => self.calls.tasks.spawn_blocking(move || timed(call(context))),
        };
        let out_of_time = body.time_limit.map_or(Millis::NEVER, |limit| self.now.after(millis(limit)));
        self.calls.fences.insert(task.id(), fence);
        let call =
            RunningCall { slot: given.slot, task, stop, out_of_time, grace: given.grace, stopping: None };
        self.calls.running.insert(fence, call);
        Some(())
    }

    /// Reports the calls that have ended. A call that was stopped has ended once its future is dropped.
    pub(super) fn collect_calls(&mut self) {
        while let Some(returned) =
            self.calls.returned.pop().or_else(|| self.calls.tasks.try_join_next_with_id())
        {
            let id = returned.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
            let Some(fence) = self.calls.fences.remove(&id) else { continue };
            let Some(call) = self.calls.running.remove(&fence) else { continue };
            let with = |end| ledger::report(fence, end);
            let failed = |code, text| Report { notes: vec![text], ..with(End::Exited { code }) };
            let report = match (returned.map_err(JoinError::try_into_panic), call.stopping) {
                (Ok((_, CallReturn::Value(artifacts))), _) => Report { artifacts, ..with(End::Succeeded) },
                (_, Some((end, _))) => with(end),
                (Ok((_, CallReturn::Late)), None) => with(End::TimedOut),
                (Ok((_, CallReturn::Error(text))), None) => failed(1, text),
                (Ok((_, CallReturn::Unstorable(reason))), None) => with(End::CannotStart { reason }),
                (Err(Ok(panic)), None) => failed(PANICKED, panic_text(&*panic)),
                (Err(Err(_)), None) => with(End::Stopped),
            };
            let is_own = self.ledger.callers.get(&call.slot) == Some(&(fence, Some(self.process)));
            // Do not report calls that a shutdown has stopped. This process is still in the roster, and could be
            // assigned them again.
            if is_own && (self.closing.is_none() || report.end != End::Stopped) {
                self.report(report);
            }
        }
    }

    fn report(&mut self, report: Report) -> Option<()> {
        let node = self.core.state().attempt(report.fence)?.node;
        let number = self.requests.next_number();
        self.calls.reported.insert(report.fence, number);
        self.request(number, ReplicaMessage::Ended { node, report: Box::new(report) }, None);
        Some(())
    }

    pub(super) fn adopt_parked_work(&mut self) {
        let parked = &self.ledger.parked;
        self.calls.unreadable.retain(|run| parked.contains_key(run));
        let untried: Vec<RunId> =
            parked.keys().filter(|run| !self.calls.unreadable.contains(run)).copied().collect();
        for run in untried {
            if !matches!(self.prepare(run), Some(Ok(_))) {
                self.calls.unreadable.insert(run);
            } else if self.closing.is_none() {
                self.send_to_leader(ReplicaMessage::Adopt { run, by: self.process });
            }
        }
    }
}
