//! The partitions of a pool: where a run waits that names several, and when it has to move to another.

use super::cluster::{PromiseReason, TinyCluster};
use super::finding::{BreachKind, PropertyBreach};
use super::rest::StartChance;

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
    }

    /// A run that leaves its first partition, or that gets a claim with any change, has to start in the other one.
    pub(super) fn note_switch(&mut self, run: usize, before: &TinyCluster) -> Option<PropertyBreach> {
        let promise = self.runs[run].promise.take_if(|promise| promise.reason == PromiseReason::ChangedPool);
        if self.runs[run].partition != self.runs[run].first_partition || self.runs[run].claim.is_some() {
            self.promise(run, PromiseReason::ChangedPool, self.job(run).min_size, true);
        }
        promise.filter(|promise| promise.is_binding).map(|promise| before.report_broken(run, promise))
    }

    /// Checks that the waiting `run` is back in its first partition, and that it could start in no other, on what the rest of
    /// the queue leaves over or by stopping runs.
    pub(super) fn check_partitions(&self, run: usize) -> Option<PropertyBreach> {
        let waiting = &self.runs[run];
        let is_free_to_move =
            waiting.pool == waiting.job.home && self.units.iter().all(|unit| unit.run != run);
        if waiting.partition.is_none() || !is_free_to_move {
            return None;
        }
        if waiting.partition != waiting.first_partition {
            return Some(self.report(BreachKind::NoStartAfterMove, run).with(["stays"]));
        }

        let mut others = (0..PARTITIONS).filter(|partition| Some(*partition) != waiting.partition);
        others.find_map(|partition| {
            let mut moved = self.clone();
            moved.enter_partition(run, partition);
            moved.runs[run].waits_since = waiting.waits_since;
            match moved.find_chance_in_place(run) {
                StartChance::Certain(breach) => Some(breach.with(["in-partition"])),
                StartChance::None | StartChance::Hidden => None,
            }
        })
    }
}
