//! Tracks, over time, the number of a pool's VMs in each state and the demand of the pool's jobs.

use tidegate_scheduler::time::Millis;

use super::series::LoadSeries;
use super::waits::{Limit, WaitsByLimit};
use super::window::CostWindow;

/// The state of a VM, for accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VmUse {
    Boot,
    /// The VM runs at least one job.
    Busy,
    Idle,
    /// The VM takes no new job, and is being released or evicted.
    Drain,
}

/// The number of quantities in a pool's time series: the number of VMs, the demand of running jobs and the demand of
/// waiting jobs, each in thousandths of a VM.
pub const QUANTITIES: usize = 3;

/// Counts the VMs and the demand of one pool over time.
#[derive(Debug, Default)]
pub(super) struct PoolGauge {
    at: Millis,
    vms: [u32; 4],
    /// The total time that VMs have spent in each state, in VM-milliseconds, indexed by `VmUse`.
    pub(super) spent: [u64; 4],
    /// The number of standing VMs, which exist even without jobs. They are paid for only during `window`, however long
    /// the simulation takes.
    pub(super) standing: u32,
    pub(super) window: CostWindow,
    /// The time that standing VMs existed outside `window`, in VM-milliseconds.
    pub(super) outside: u64,
    pub(super) running: u64,
    pub(super) waiting: u64,
    /// The number of waiting jobs.
    pub(super) jobs_waiting: u32,
    /// The limit that currently blocks the waiting jobs, if any.
    pub(super) limit: Option<Limit>,
    pub(super) waits: WaitsByLimit,
    pub(super) series: LoadSeries<QUANTITIES>,
    pub(super) peak: u32,
    /// Whether `limit` may be out of date and must be recomputed.
    pub(super) has_changed: bool,
}

impl PoolGauge {
    /// Accounts for the time elapsed up to `now`. Must be called before any count changes.
    pub(super) fn advance(&mut self, now: Millis) {
        let span = now.since(self.at);
        if span.0 == 0 {
            return;
        }
        self.spent.iter_mut().zip(self.vms).for_each(|(spent, vms)| *spent += u64::from(vms) * span.0);
        // An unfinished batch is charged for its idle VMs even outside the cost window, because no next batch is known
        // that would use them.
        if !(self.window.is_batch() && self.running + self.waiting > 0) {
            self.outside += u64::from(self.size().min(self.standing)) * self.window.outside(self.at, now).0;
        }
        if self.jobs_waiting > 0 {
            self.waits.add(self.limit.unwrap_or(Limit::Fairness), span);
        }
        self.series.add(
            now.since(self.window.first_job),
            [u64::from(self.size()) * 1000, self.running, self.waiting],
        );
        self.at = now;
    }

    /// Returns the time of standing VMs from the end of the simulation to the end of the cost window, in
    /// VM-milliseconds.
    pub(super) fn rest_of_window(&self) -> u64 {
        u64::from(self.size().min(self.standing)) * self.window.until.since(self.at).0
    }

    pub(super) fn vms(&self, what: VmUse) -> u32 {
        self.vms[what as usize]
    }

    /// Returns the number of VMs that are being paid for, in any state.
    pub(super) fn size(&self) -> u32 {
        self.vms.iter().sum()
    }

    pub(super) fn change(&mut self, now: Millis, from: Option<VmUse>, to: Option<VmUse>) {
        if from == to {
            return;
        }
        self.advance(now);
        if let Some(from) = from {
            self.vms[from as usize] -= 1;
        }
        if let Some(to) = to {
            self.vms[to as usize] += 1;
        }
        self.peak = self.peak.max(self.size());
        self.has_changed = true;
    }
}
