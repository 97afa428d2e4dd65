//! S7: checks that, between two retries by a client, at most one attempt of an element is accepted, and that it is the
//! newest. Reports of superseded attempts change nothing.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{Command, Observation};
use tidegate_scheduler::event::What;
use tidegate_scheduler::gpu_record::GpuHealth;
use tidegate_scheduler::ids::{Fence, Slot};
use tidegate_scheduler::message::{End, Report, StopCause};

#[derive(Default)]
pub(crate) struct OneAttemptIsAccepted {
    /// The newest attempt of each element, and whether its report may still be accepted.
    newest: BTreeMap<Slot, (Fence, bool)>,
    accepted: BTreeSet<Fence>,
}

/// Returns whether `accepted` is the failure `sent` with a system failure as its end or with another note, and the
/// attempt or its gang held a GPU that was reported as unhealthy.
fn is_blamed_on_gpu(sent: &Report, accepted: &Report, at: &AppliedEntry<'_>) -> bool {
    let restored = match accepted.end {
        End::System { .. } => Report { end: sent.end.clone(), ..accepted.clone() },
        _ => Report { notes: sent.notes.clone(), ..accepted.clone() },
    };
    let Some(failed) = at.before.attempt(sent.fence).filter(|_| restored == *sent) else { return false };
    let is_gang = at.before.run(failed.slot.run).is_some_and(|run| run.gang().is_some());
    let mut members = at
        .before
        .attempts()
        .filter(|(_, other)| other.slot == failed.slot || (is_gang && other.slot.run == failed.slot.run));
    sent.end.may_be_caused_by_gpu()
        && members.any(|(_, member)| {
            let reported = at.commands.iter().filter_map(|command| match command {
                Command::Observed(Observation::GpusReported { node, records }) if *node == member.node => {
                    Some(records.as_slice())
                }
                _ => None,
            });
            reported
                .chain([at.before.gpu_records(member.node)])
                .flat_map(|records| records.iter().enumerate())
                .any(|(device, record)| {
                    member.granted_devices().contains(device)
                        && matches!(record.health, GpuHealth::Unhealthy(_))
                })
        })
}

impl OneAttemptIsAccepted {
    fn settle(&mut self, slot: Slot, fence: Fence, at: u64, problems: &mut Vec<String>) {
        match self.newest.get_mut(&slot) {
            Some((newest, open)) if *newest == fence && *open => *open = false,
            other => problems.push(format!(
                "S7 one attempt: entry {at}: the report of {fence} was accepted for {slot:?}, whose newest attempt \
                 is {other:?}"
            )),
        }
        if !self.accepted.insert(fence) {
            problems.push(format!("S7 one attempt: entry {at}: {fence} was accepted twice"));
        }
    }

    /// Checks that an accepted `report` was sent by the agent of its node, in the same entry. If a stall rule has
    /// stopped the attempt, the core replaces any reported end other than success.
    fn check_reported(report: &Report, at: &AppliedEntry<'_>, problems: &mut Vec<String>) {
        let on = at.before.attempt(report.fence).map(|attempt| attempt.node);
        let is_stalled = matches!(report.end, End::Stalled { .. })
            && (at
                .before
                .attempt(report.fence)
                .is_some_and(|attempt| attempt.stopping == Some(StopCause::Stalled))
                || super::stalls_follow_rules::stalled_attempts(at).contains(&report.fence));
        let is_reported = |command: &Command| match command {
            Command::Observed(Observation::Ended { node, report: reported }) => {
                let end =
                    if is_stalled && reported.end != End::Succeeded { &reported.end } else { &report.end };
                let is_same = **reported == Report { end: end.clone(), ..report.clone() };
                (is_same || is_blamed_on_gpu(reported, report, at)) && Some(*node) == on
            }
            _ => false,
        };
        if !at.commands.iter().any(is_reported) {
            problems.push(format!(
                "S7 one attempt: entry {}: {report:?} was accepted, and no agent had sent it",
                at.index
            ));
        }
    }

    fn close(&mut self, slot: Slot) {
        if let Some((_, open)) = self.newest.get_mut(&slot) {
            *open = false;
        }
    }
}

impl Checker for OneAttemptIsAccepted {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            if let Command::Observed(Observation::Ended { report, .. }) = command
                && at.before.attempt(report.fence).is_none()
            {
                coverage.mark(if self.accepted.contains(&report.fence) {
                    Mark::ReportedTwice
                } else {
                    Mark::SupersededRefused
                });
            }
        }
        for event in &at.changes.events {
            match &event.what {
                What::Started { slot, fence, .. } => {
                    let before = self.newest.insert(*slot, (*fence, true));
                    if before.is_some_and(|(newest, open)| open || newest >= *fence) {
                        problems.push(format!(
                            "S7 one attempt: entry {}: {slot:?} started as {fence} while {before:?} was open",
                            at.index
                        ));
                    }
                }
                What::Ended { slot, report, .. } => {
                    OneAttemptIsAccepted::check_reported(report, at, problems);
                    self.settle(*slot, report.fence, at.index, problems);
                }
                What::Requeued { slot, report: Some(report), .. } => {
                    OneAttemptIsAccepted::check_reported(report, at, problems);
                    self.settle(*slot, report.fence, at.index, problems);
                }
                What::Requeued { slot, report: None, .. } | What::Abandoned { slot, .. } => self.close(*slot),
                What::Canceled { run, from, to } => {
                    (*from..*to).for_each(|element| self.close(Slot { run: *run, element }));
                }
                What::Submitted { .. }
                | What::RunEnded { .. }
                | What::Retried { .. }
                | What::CancelRequested { .. }
                | What::PoolApplied { .. }
                | What::PoolSettings { .. }
                | What::Requested { .. }
                | What::Held { .. }
                | What::RunSet { .. }
                | What::PoolDeleted { .. }
                | What::QuotaSet { .. }
                | What::Node { .. }
                | What::Forgotten { .. }
                | What::PrerequisiteNotMet { .. }
                | What::Promoted { .. }
                | What::ReportedLate { .. }
                | What::Tracked(_)
                | What::OwnerRenamed { .. }
                | What::Spent { .. }
                | What::StopRequested { .. }
                | What::Resized { .. }
                | What::Concluded { .. }
                | What::Moved { .. }
                | What::Incomplete { .. }
                | What::Checkpointed { .. }
                | What::Preempted { .. }
                | What::WorkspaceSet { .. } => {}
            }
        }
    }
}
