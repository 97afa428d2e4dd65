//! Decides whether a broken GPU or the program is to blame for a failed attempt.
//!
//! An agent checks the GPUs of a failed attempt, and sends their records before the attempt's report.

use super::{ApplyContext, IndexUpdate, State};
use crate::event::What;
use crate::gpu_record::GpuHealth;
use crate::ids::RunId;
use crate::limits::agreed;
use crate::message::{End, Report};
use crate::state::migration;
use crate::state::runs::Attempt;

/// The failure of an attempt on an unhealthy GPU.
pub(in crate::state::apply) struct GpuFailure {
    /// The report to accept in place of the agent's.
    pub(in crate::state::apply) report: Report,
    /// The attempt's run, if so many GPUs broke under it that its program is the likely cause.
    pub(in crate::state::apply) suspect: Option<RunId>,
}

impl State {
    /// Counts the failure in `report` if the attempt, or another member of its gang, holds an unhealthy GPU. The first few
    /// become failures of the system, which use up no retry. After those the program is suspected of breaking GPUs.
    ///
    /// Returns the report to use instead, with the suspected run if any, or `None` if no GPU is to blame.
    pub(in crate::state::apply) fn review_gpu_failure(&mut self, report: &Report) -> Option<GpuFailure> {
        // Older logs replay with every failure blamed on the program.
        if !report.end.may_be_caused_by_gpu() || !self.has_reached(migration::GPU_FAILURES) {
            return None;
        }

        // An attempt that was requested to stop has not failed by itself.
        let attempt = self.attempts.get(&report.fence).filter(|attempt| attempt.stopping.is_none())?;
        let slot = attempt.slot;
        let run = self.runs.get(slot.run)?;
        let fault = self.describe_broken_gpu(attempt).or_else(|| {
            run.gang()?;
            run.elements.placed().find_map(|(_, fence)| self.describe_broken_gpu(self.attempts.get(&fence)?))
        })?;

        // The members of a gang share one count. It is put back only while it is within the limit, so it starts again
        // afterwards.
        let element = if run.gang().is_some() { 0 } else { slot.element };
        let counts = &mut self.runs.get_mut(slot.run)?.terms.get_or_insert_default().past.gpu_failures;
        let count = counts.remove(&element).unwrap_or(0) + 1;

        let mut report = report.clone();
        if count <= agreed::GPU_FAILURES {
            counts.insert(element, count);
            report.end = End::System { reason: format!("{fault} (the command: {})", report.end) };
            return Some(GpuFailure { report, suspect: None });
        }

        report.notes.push(format!(
            "{fault}. GPUs broke under this program {count} times, so the failure counts as its own, and any retries and \
             waiting elements are kept on hold until the run is released"
        ));
        Some(GpuFailure { report, suspect: Some(slot.run) })
    }

    pub(in crate::state::apply) fn describe_broken_gpu(&self, attempt: &Attempt) -> Option<String> {
        let node = attempt.node;
        attempt.granted_devices().iter().find_map(|device| {
            let GpuHealth::Unhealthy(reason) = &self.gpu_records(node).get(device)?.health else {
                return None;
            };
            let machine = self.machines.node(node).map(|machine| format!(" on machine {}", machine.name));
            Some(format!("GPU {device} of node {node}{} broke: {reason}", machine.unwrap_or_default()))
        })
    }

    /// Holds a run that seems to break GPUs, so that its retries and its other elements break no more of them.
    pub(in crate::state::apply) fn hold_suspect(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        if let Some(run) = self.runs.get_mut(id)
            && run.elements.counts().waiting > 0
            && !run.elements.is_held()
        {
            run.elements.set_held(true);
            context.touch(IndexUpdate::Run(id));
            context.event(What::Held { run: id, held: true });
            let reason = "GPUs broke under it repeatedly, so it is on hold until you release it";
            self.announce_interruption(id, "run.stalled", reason);
        }
    }
}
