//! What a pool has at each moment: VMs by what they do, and the demand of its jobs.

use tidegate_scheduler::time::Millis;

use super::series::LoadSeries;
use super::waits::{Limit, WaitsByLimit};
use super::window::CostWindow;

/// What a VM does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VmUse {
    Boot,
    /// At least one job is on it.
    Busy,
    Idle,
    /// It takes no new job, and is released or taken away.
    Drain,
}

/// What the series of a pool shows: VMs, and the demand of running and of waiting jobs, in thousandths of a VM.
pub const QUANTITIES: usize = 3;

/// Counts the VMs and the demand of one pool over time.
#[derive(Debug, Default)]
pub(super) struct PoolGauge {
    at: Millis,
    vms: [u32; 4],
    /// Milliseconds of VMs, by what they did.
    pub(super) spent: [u64; 4],
    /// So many VMs exist even without jobs. They are paid for the window only, however long the simulation takes.
    pub(super) standing: u32,
    pub(super) window: CostWindow,
    /// Milliseconds of standing VMs outside the window.
    pub(super) outside: u64,
    pub(super) running: u64,
    pub(super) waiting: u64,
    /// How many jobs wait.
    pub(super) jobs_waiting: u32,
    /// What the jobs wait for now.
    pub(super) limit: Option<Limit>,
    pub(super) waits: WaitsByLimit,
    pub(super) series: LoadSeries<QUANTITIES>,
    pub(super) peak: u32,
    /// Whether something has changed that may have changed the limit.
    pub(super) has_changed: bool,
}

impl PoolGauge {
    /// Counts the time until now. Must be called before anything changes.
    pub(super) fn advance(&mut self, now: Millis) {
        let span = now.since(self.at);
        if span.0 == 0 {
            return;
        }
        self.spent.iter_mut().zip(self.vms).for_each(|(spent, vms)| *spent += u64::from(vms) * span.0);
        // No next batch is known, so nothing fills the time of the VMs that idle until this one is done.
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

    /// Milliseconds of standing VMs from the end of the simulation to that of the window.
    pub(super) fn rest_of_window(&self) -> u64 {
        u64::from(self.size().min(self.standing)) * self.window.until.since(self.at).0
    }

    pub(super) fn vms(&self, what: VmUse) -> u32 {
        self.vms[what as usize]
    }

    /// The VMs that are paid for.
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
