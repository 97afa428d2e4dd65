//! A VM that rejects runs, and what its agent reports about its health.

use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Micros;

const PROBLEM: &str = "its disk is nearly full";

/// Returns the end with which a node rejects an attempt.
pub(crate) fn make_rejection() -> End {
    End::System { reason: PROBLEM.to_owned() }
}

pub(crate) fn is_rejection(end: &End) -> bool {
    matches!(end, End::System { reason } if reason == PROBLEM)
}

#[derive(Debug, Default)]
pub(crate) struct VmHealth {
    /// The time at which the latest fault ends, or `None` if the VM has had none.
    until: Option<Micros>,
    /// Whether the agent has noticed the fault. It learns of the fault only from a run that it cannot prepare.
    is_noticed: bool,
}

impl VmHealth {
    pub(crate) fn reject_until(&mut self, until: Micros) {
        self.until = self.until.max(Some(until));
    }

    /// Makes the agent report its health with each heartbeat from now on.
    pub(crate) fn report_regularly(&mut self) {
        self.until.get_or_insert_default();
    }

    pub(crate) fn repair(&mut self) {
        self.until = self.until.map(|_| Micros(0));
    }

    pub(crate) fn rejects(&self, now: Micros) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Returns the health report to send before `message`, if one is due. The problem is reported until each rejection
    /// is acknowledged.
    pub(crate) fn report_before(
        &mut self,
        message: &FromWorker,
        now: Micros,
        has_rejection: bool,
    ) -> Option<FromWorker> {
        let is_due = match message {
            FromWorker::Attach { .. } => true,
            FromWorker::Heartbeat => self.until.is_some(),
            FromWorker::Ended(report) => is_rejection(&report.end),
            _ => false,
        };
        self.is_noticed = has_rejection || (self.is_noticed && self.rejects(now));
        let problem = self.is_noticed.then(|| PROBLEM.to_owned());
        // The receiver substitutes its own clock, because simulated clocks jump only on controllers.
        is_due.then_some(FromWorker::Health { problem, clock: WallMicros(0) })
    }
}
