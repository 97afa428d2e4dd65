//! Reads what the scheduler has decided from its state, and passes that to the specification.
//!
//! Only decisions are read: attempts, notices and whom they serve, the pools and partitions of runs, and the GPUs
//! chosen for bookings. Everything that a rule depends on comes from the case.

use super::CaseDriver;
use crate::case::PARTITION_NAMES;
use crate::spec::cluster::{NoticeKind, PaidClaim, RunningUnit, TinyCluster, UnitNotice};
use crate::spec::finding::{BreachKind, PropertyBreach};
use crate::spec::gpu_set::GpuSet;
use crate::spec::starts::check_starts;
use crate::spec::stops::check_stops;
use crate::spec::{COOLDOWN, Seconds};
use std::fmt;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::event::What;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{DEFAULT_WORKSPACE, Fence, NodeId, RunId};
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::state::runs::Attempt;

/// A start or a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TracedDecision {
    pub(super) time: Seconds,
    pub(crate) run: char,
    pub(super) notice: Option<NoticeKind>,
    pub(super) gpus: GpuSet,
}

impl fmt::Display for TracedDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TracedDecision { time, run, notice, gpus } = self;
        match notice {
            Some(kind) => write!(f, "{time} s: {run} gets a notice ({}) on {gpus}", kind.name()),
            None => write!(f, "{time} s: {run} starts on {gpus}"),
        }
    }
}

fn classify(cause: StopCause) -> NoticeKind {
    match cause {
        StopCause::Canceled => NoticeKind::Cancel,
        StopCause::Evicted | StopCause::Drained => NoticeKind::NodeLeaves,
        StopCause::Booked => NoticeKind::Booking,
        StopCause::Preempted => NoticeKind::Preempt,
        StopCause::Yielded => NoticeKind::Yield,
        StopCause::Relocated => NoticeKind::Move,
        StopCause::Shrinking => NoticeKind::Shrink,
        StopCause::Growing => NoticeKind::Grow,
        StopCause::Postponed => NoticeKind::Postpone,
        _ => NoticeKind::Other,
    }
}

impl CaseDriver<'_> {
    pub(super) fn find_run(&self, attempt: &Attempt) -> usize {
        self.find_run_by_id(attempt.slot.run)
    }

    fn find_run_by_id(&self, id: RunId) -> usize {
        self.runs.iter().position(|(known, _)| *known == Some(id)).expect("the case has submitted every run")
    }

    pub(super) fn find_node(&self, id: NodeId) -> usize {
        self.node_ids.iter().position(|known| *known == Some(id)).expect("the driver has booted every node")
    }

    fn to_gpu_set(&self, node: NodeId, devices: Devices) -> GpuSet {
        let node = self.node_ids.iter().position(|known| *known == Some(node));
        node.map_or(GpuSet::NONE, |node| GpuSet::on_node(node, devices.iter().map(|device| device as u32)))
    }

    /// Brings the specification's view up to date with an entry, and checks the step.
    pub(super) fn observe(&mut self, changes: &Changes) {
        self.observe_bookings();
        let before = self.cluster.clone();
        self.cluster.units = self.list_units(&before, changes);
        self.observe_runs(&before);
        self.observe_rentals();
        self.trace_decisions(&before);
        self.schedule_reports();
        if self.inert_rule.is_none() {
            let mut breaches = Vec::new();
            check_starts(&before, &mut self.cluster, &mut breaches);
            check_stops(&before, &mut self.cluster, &mut breaches);
            breaches.into_iter().for_each(|breach| self.record(breach));
        }
    }

    fn observe_bookings(&mut self) {
        let before = self.cluster.bookings.clone();
        for (index, old) in before.iter().enumerate() {
            let stored = self.state.find_booking(DEFAULT_WORKSPACE, &self.booking_names[index]);
            let Some(stored) = stored.filter(|_| old.count.is_some()) else { continue };
            let gpus = stored.gpus.iter().map(|(node, devices)| self.to_gpu_set(*node, *devices)).collect();
            self.cluster.bookings[index].gpus = gpus;
        }
        for (index, old) in before.iter().enumerate() {
            self.cluster.check_replacement(index, old).into_iter().for_each(|breach| self.record(breach));
        }
    }

    /// Returns a number that the members of a gang share, because one entry starts them all.
    fn identify_unit(&self, fence: Fence, attempt: &Attempt) -> u64 {
        let run = self.find_run(attempt);
        let element = if self.cluster.job(run).max_size > 1 { 0 } else { attempt.slot.element };
        fence.index() << 32 | (run as u64) << 16 | u64::from(element)
    }

    fn list_units(&self, before: &TinyCluster, changes: &Changes) -> Vec<RunningUnit> {
        let mut units: Vec<RunningUnit> = Vec::new();
        for (fence, attempt) in self.state.attempts() {
            let id = self.identify_unit(fence, attempt);
            let mut gpus = self.to_gpu_set(attempt.node, attempt.devices);
            if attempt.devices.is_empty() {
                gpus = GpuSet::host_of(self.find_node(attempt.node));
            }
            let taken = [attempt.resources.vcpu, (attempt.resources.memory_mib / 1024) as u32];
            if units.last().is_none_or(|unit| unit.id != id) {
                let old = before.units.iter().find(|unit| unit.id == id);
                let (started, saved, notice) =
                    old.map_or((before.now, None, None), |old| (old.started, old.saved, old.notice));
                let notice = notice.or_else(|| self.find_notice(id, changes));
                units.push(RunningUnit {
                    id,
                    run: self.find_run(attempt),
                    members: Vec::new(),
                    started,
                    saved,
                    notice,
                    taken: attempt.loan.is_some().then_some(taken),
                });
            }
            units.last_mut().into_iter().for_each(|unit| unit.members.push(gpus));
        }
        units
    }

    fn find_notice(&self, unit: u64, changes: &Changes) -> Option<UnitNotice> {
        let members =
            || self.state.attempts().filter(|(fence, attempt)| self.identify_unit(*fence, attempt) == unit);
        let cause = members().find_map(|(_, attempt)| attempt.stopping)?;
        let beneficiary = changes.events.iter().find_map(|event| match event.what {
            What::Preempted { fence, by, .. } if members().any(|(member, _)| member == fence) => {
                Some(self.find_run_by_id(by))
            }
            _ => None,
        });
        // The event of a recall names no run, but the claim on the recalled GPUs does.
        let find_claimant = || {
            let mut claims =
                self.state.claims().filter(|(_, claim)| !claim.is_restart && claim.since == self.state.now());
            let is_freed = |place: &Place| {
                members().any(|(_, attempt)| {
                    attempt.node == place.node && !attempt.devices.intersection(place.devices).is_empty()
                })
            };
            claims
                .find(|(_, claim)| claim.places.iter().any(is_freed))
                .map(|(run, _)| self.find_run_by_id(run))
        };
        let beneficiary = beneficiary.or_else(|| (cause == StopCause::Booked).then(find_claimant)?);
        let reaches_all_members = members().all(|(_, attempt)| attempt.stopping.is_some());
        Some(UnitNotice { kind: classify(cause), beneficiary, reaches_all_members })
    }

    fn observe_runs(&mut self, before: &TinyCluster) {
        let now = self.cluster.now;
        for unit in &before.units {
            if unit.notice.is_some() && self.cluster.units.iter().all(|staying| staying.id != unit.id) {
                let run = &mut self.cluster.runs[unit.run];
                run.served += (now - unit.started) / u64::from(run.job.elements);
                // A run that a node or a booking sends back to the queue is a newcomer there.
                if unit
                    .notice
                    .is_some_and(|notice| matches!(notice.kind, NoticeKind::NodeLeaves | NoticeKind::Booking))
                {
                    self.cluster.release_promises_for(unit.run);
                }
            }
        }
        for index in 0..self.runs.len() {
            self.observe_partition(index);
            let Some(stored) = self.runs[index].0.and_then(|id| self.state.run(id)) else { continue };
            let (counts, run) = (stored.elements.counts(), &mut self.cluster.runs[index]);
            let pending = if run.job.max_size > 1 {
                u32::from(counts.waiting == stored.elements.count())
            } else {
                counts.waiting
            };
            let pool = self.pool_ids.iter().position(|id| *id == stored.pool).unwrap_or(run.pool);
            if (pending, pool) != (run.pending, run.pool) {
                (run.pending, run.pool, run.waits_since) = (pending, pool, now.max(run.queued));
            }
            let claim = self.runs[index].0.and_then(|id| self.state.claim(id));
            run.claim = claim
                .map(|claim| PaidClaim { since: claim.since.0 / 1000, size: claim.count_members(stored) });
            // A gang that has not got all its VMs pauses before it asks again, and the cluster is not at rest until then.
            self.cooldown_ends = self.cooldown_ends.max(stored.gang_at().0.div_ceil(1000));
            // The runs have no retries, so the first one that they use fails them.
            if counts.failed > 0 {
                let breach = self.cluster.report(BreachKind::RetryUsed, index);
                let is_cause = |other: &PropertyBreach| {
                    other.kind == BreachKind::PartialNotice && other.run == breach.run
                };
                let has_missed_notice = self.result.breaches.iter().any(is_cause);
                self.record(breach.with_if(has_missed_notice, "partial-notice"));
            }
        }
    }

    pub(super) fn observe_partition(&mut self, run: usize) {
        let (id, submission) = self.runs[run];
        let name = id.and_then(|id| self.state.settings(id)?.find_partition());
        if submission.partitions[0].is_some()
            && let Some(partition) = PARTITION_NAMES.iter().position(|known| Some(*known) == name)
            && self.cluster.runs[run].partition != Some(partition)
        {
            self.cluster.enter_partition(run, partition);
        }
    }

    fn trace_decisions(&mut self, before: &TinyCluster) {
        for unit in &self.cluster.units {
            let old = before.units.iter().find(|old| old.id == unit.id);
            if old.is_none_or(|old| old.notice.is_none() && unit.notice.is_some()) {
                let (run, notice) = (self.cluster.job(unit.run).name, unit.notice.map(|notice| notice.kind));
                self.result.decisions.push(TracedDecision {
                    time: before.now,
                    run,
                    notice,
                    gpus: unit.gpus(),
                });
                if unit
                    .notice
                    .is_some_and(|notice| notice.beneficiary.is_some() && notice.kind != NoticeKind::Booking)
                {
                    self.cooldown_ends = self.cooldown_ends.max(before.now + COOLDOWN);
                }
            }
        }
    }
}
