//! The partitions of a pool: where a run waits that names several, and when it has to move to another.

use super::cluster::{PromiseReason, TinyCluster};
use super::finding::{BreachKind, PropertyBreach};
use super::order::StartEffect;
use super::{RuleReading, SETTLING_TIME};

/// The first two partitions have the machines that a case gives them. The last has the whole pool, and is the default.
pub(crate) const PARTITIONS: usize = 3;

impl TinyCluster {
    /// Puts `run` into `partition`. No GPU suits a run in a partition that it has not named.
    pub(crate) fn enter_partition(&mut self, run: usize, partition: usize) {
        let run = &mut self.runs[run];
        run.job.suitable = run.job.partitions[partition].unwrap_or_default();
        run.partition = Some(partition);
        run.first_partition.get_or_insert(partition);
        run.waits_since = run.waits_since.max(self.now);
        run.switched = self.now;
    }

    /// Returns whether `run` has left its first partition for free room, and has not taken that. It stops no run there.
    pub(super) fn is_visiting(&self, run: usize) -> bool {
        self.runs[run].partition != self.runs[run].first_partition
            && self.units.iter().all(|unit| unit.run != run)
    }

    /// A run that leaves its first partition has to start in the other one.
    pub(super) fn note_switch(&mut self, run: usize, before: &TinyCluster) -> Option<PropertyBreach> {
        let promise = self.runs[run].promise.take_if(|promise| promise.reason == PromiseReason::ChangedPool);
        if self.is_visiting(run) {
            self.promise(run, PromiseReason::ChangedPool, self.job(run).min_size, true);
        }
        promise.filter(|promise| promise.is_binding).map(|promise| before.report_broken(run, promise))
    }

    /// Checks that the waiting `run` is back in its first partition, and that no other one has room which the rest of the
    /// queue leaves over.
    pub(super) fn check_partitions(&self, run: usize) -> Option<PropertyBreach> {
        let waiting = &self.runs[run];
        let is_free_to_move = waiting.pool == waiting.job.home
            && self.units.iter().all(|unit| unit.run != run)
            && !(self.is_visiting(run) && self.now < waiting.switched + SETTLING_TIME);
        if waiting.partition.is_none() || !is_free_to_move {
            return None;
        }
        if self.is_visiting(run) {
            return Some(self.report(BreachKind::NoStartAfterMove, run).with(["stays"]));
        }

        let has_room = |partition: usize| {
            let mut moved = self.clone();
            moved.enter_partition(run, partition);
            moved.list_placements(run, waiting.job.min_size, RuleReading::Must).any(|gpus| {
                let after = moved.with_start(run, gpus);
                moved.rate_start_behind(run, gpus, &after, &|_| true) == StartEffect::Harmless
            })
        };
        let mut others = (0..PARTITIONS).filter(|partition| Some(*partition) != waiting.partition);
        others.any(has_room).then(|| self.report(BreachKind::CouldStart, run).with(["in-partition"]))
    }
}
