//! Plays the agents and the programs: attempts save checkpoints, complete, and stop at a notice.

use super::{CaseDriver, to_wall};
use crate::case::ReportOrder;
use tidegate_scheduler::command::{Command, Observation};
use tidegate_scheduler::ids::{ContentId, Fence};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::state::runs::Attempt;

impl CaseDriver<'_> {
    pub(super) fn save(&mut self, run: usize) {
        // A checkpoint counts only if its content is new.
        let mut content = ContentId([1; 32]);
        content.0[..8].copy_from_slice(&self.state.applied().to_be_bytes());
        let attempts = self.state.attempts().filter(|(_, attempt)| self.find_run(attempt) == run);
        let saves =
            attempts.map(|(fence, _)| Command::Observed(Observation::Checkpointed { fence, content }));
        let (saves, now): (Vec<Command>, _) = (saves.collect(), self.cluster.now);
        self.cluster.runs[run].has_checkpoint |= !saves.is_empty();
        self.cluster.units.iter_mut().filter(|unit| unit.run == run).for_each(|unit| unit.saved = Some(now));
        self.release_promises_for_waiting_runs();
        self.apply(saves);
    }

    /// Decides when the attempts that have just got a notice will end, and with them the members of fragile gangs.
    pub(super) fn schedule_reports(&mut self) {
        for (fence, attempt) in self.state.attempts() {
            let submission = self.runs[self.find_run(attempt)].1;
            let is_broken =
                |(_, peer): (Fence, &Attempt)| peer.slot.run == attempt.slot.run && peer.stopping.is_some();
            let delay = if attempt.stopping.is_some() {
                if submission.is_slow { submission.job.grace } else { 2 }
            } else if submission.is_fragile
                && submission.job.max_size > 1
                && self.state.attempts().any(is_broken)
            {
                // The peer leaves the group before it saves, so this member fails first.
                1
            } else {
                continue;
            };
            self.report_times.entry(fence).or_insert(self.cluster.now + delay);
        }
    }

    pub(super) fn report_completions(&mut self) {
        let is_complete = |(fence, attempt): &(Fence, &Attempt)| {
            let time = self.cluster.job(self.find_run(attempt)).time;
            let is_over = time.is_some_and(|time| attempt.placed.0 / 1000 + time <= self.cluster.now);
            is_over && !self.report_times.contains_key(fence)
        };
        let complete = self.state.attempts().filter(is_complete);
        let reports: Vec<Command> =
            complete.filter_map(|(fence, _)| self.build_report(fence, End::Succeeded)).collect();
        if !reports.is_empty() {
            self.apply(reports);
        }
    }

    /// Reports the stops that are due, with planning passes after each entry. Returns whether there were any.
    pub(super) fn report_stops(&mut self) -> bool {
        let now = self.cluster.now;
        let mut due: Vec<Fence> =
            self.report_times.iter().filter(|(_, time)| **time <= now).map(|(fence, _)| *fence).collect();
        if self.case.report_order == ReportOrder::NewestFirst {
            due.reverse();
        }
        let batch = if self.case.report_order == ReportOrder::Together { due.len().max(1) } else { 1 };
        for fences in due.chunks(batch) {
            let report = |fence: &Fence| {
                let is_fragile = self.runs[self.find_run(self.state.attempt(*fence)?)].1.is_fragile;
                self.build_report(*fence, if is_fragile { End::Exited { code: 1 } } else { End::Stopped })
            };
            let reports = fences.iter().filter_map(report).collect();
            self.report_times.retain(|fence, _| !fences.contains(fence));
            self.excuse_rentals();
            self.apply(reports);
            self.plan_until_quiet();
        }
        !due.is_empty()
    }

    fn build_report(&self, fence: Fence, end: End) -> Option<Command> {
        let attempt = self.state.attempt(fence)?;
        let (started, ended) = (to_wall(attempt.placed.0 / 1000), to_wall(self.cluster.now));
        let report = Report {
            fence,
            end,
            started,
            ended,
            cpu_micros: 0,
            max_rss_kib: 0,
            artifacts: Vec::new(),
            notes: Vec::new(),
        };
        Some(Command::Observed(Observation::Ended { node: attempt.node, report: Box::new(report) }))
    }
}
