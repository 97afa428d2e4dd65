//! Simulates processes that SIGKILL does not end, and a node whose disk hangs.

use super::{SimulatedAgent, SimulatedAttempt};
use crate::faults::FaultKind;
use crate::vm::is_rejection;
use std::ops::Range;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::message::{End, Phase};
use tidegate_sim_base::Micros;

/// The times after which the real agent reports a hung disk, and gives up attempts.
const REPORT_AFTER: Micros = Micros::seconds(30);
const GIVE_UP_AFTER: Micros = Micros::seconds(60);

#[derive(Clone, Debug, Default)]
pub(super) struct NodeHangs {
    /// The time for which the next stopped command survives.
    next_survival: Option<Micros>,
    /// The attempt whose command survives, and until when.
    survivor: Option<(Fence, Micros)>,
    disk: Range<Micros>,
}

impl NodeHangs {
    /// Returns `true` if `attempt` cannot leave its phase although that is due.
    pub(super) fn holds_back(&mut self, attempt: &mut SimulatedAttempt, now: Micros) -> bool {
        if attempt.phase == Phase::Running && attempt.stopped {
            let fence = attempt.assignment.fence;
            let survivor = self.survivor.filter(|(_, until)| now < *until);
            self.survivor = survivor.or_else(|| Some((fence, now.after(self.next_survival.take()?))));
            return self.survivor.is_some_and(|(survivor, _)| survivor == fence);
        }
        if attempt.phase != Phase::Finalizing
            || !self.disk.contains(&now)
            || is_rejection(&attempt.script.end)
        {
            return false;
        }
        let is_given_up = now.since(self.disk.start) >= GIVE_UP_AFTER;
        if is_given_up {
            attempt.script.end = End::System { reason: "it waited too long for the node's disk".into() };
        }
        !is_given_up
    }
}

impl SimulatedAgent {
    pub(crate) fn hang(&mut self, kind: FaultKind, now: Micros, span: Micros) {
        if kind == FaultKind::Unkillable {
            self.hangs.next_survival = Some(span);
        } else if !self.hangs.disk.contains(&now) {
            self.hangs.disk = now..now.after(span);
        }
    }

    pub(crate) fn describe_hung_disk(&self, now: Micros) -> Option<String> {
        let disk = &self.hangs.disk;
        (disk.start.after(REPORT_AFTER)..disk.end)
            .contains(&now)
            .then(|| "its disk does not respond".to_owned())
    }

    /// Lists the attempts that a fault keeps from ending, each with that fault.
    pub(crate) fn list_stuck(&self, now: Micros) -> impl Iterator<Item = (Fence, FaultKind)> + '_ {
        self.live().filter_map(move |fence| match self.attempts.get(&fence)?.phase {
            Phase::Running if self.hangs.survivor?.0 == fence => Some((fence, FaultKind::Unkillable)),
            Phase::Finalizing if self.hangs.disk.contains(&now) => Some((fence, FaultKind::NodeDiskHangs)),
            _ => None,
        })
    }
}
