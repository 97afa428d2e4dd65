//! Checks the accounting identities that must hold in every simulation, whatever the scenario: two independent counts
//! of the same thing must agree. A difference is a bug in the simulator, and means that its figures are wrong.

use thiserror::Error;
use tidegate_scheduler::State;
use tidegate_scheduler::time::Millis;

use super::ledger::Ledger;
use super::outcome::{ClusterOutcome, Fate};

/// The error returned when two independent counts of the same thing differ.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the simulator has counted wrongly: {what} is {one}, but {other} by another count; please report this with the scenario and the seed"
)]
pub struct BrokenIdentity {
    pub what: String,
    pub one: u64,
    pub other: u64,
}

/// The counts of open and running jobs in the core's own state, integrated over time.
#[derive(Debug, Default)]
pub(super) struct StateCounts {
    at: Millis,
    open: u32,
    running: u32,
    /// The total time that jobs have spent between submission and end, in job-milliseconds.
    in_system: u64,
    /// The total time that instances have spent on VMs, in instance-milliseconds.
    on_vms: u64,
}

impl StateCounts {
    /// Accounts for the time elapsed up to `now`, using the counts of the last `read`.
    pub(super) fn advance(&mut self, now: Millis) {
        let span = now.since(self.at).0;
        self.in_system += u64::from(self.open) * span;
        self.on_vms += u64::from(self.running) * span;
        self.at = self.at.max(now);
    }

    pub(super) fn read(&mut self, state: &State) {
        self.open = 0;
        self.running = 0;
        for workspace in state.workspaces() {
            self.open += workspace.open;
            self.running += workspace.running;
        }
    }
}

fn same(what: impl Into<String>, one: u64, other: u64) -> Result<(), BrokenIdentity> {
    if one == other { Ok(()) } else { Err(BrokenIdentity { what: what.into(), one, other }) }
}

/// Checks the identities of a finished simulation. `requested` is the number of jobs given to the core, and `submitted`
/// holds each job's submission time.
pub(super) fn check(
    ledger: &Ledger<'_>,
    counts: &StateCounts,
    requested: u64,
    submitted: &[Millis],
    outcome: &ClusterOutcome,
) -> Result<(), BrokenIdentity> {
    let end = counts.at;
    let mut accepted = 0;
    let mut sojourn = 0;
    for (number, job) in outcome.jobs.iter().enumerate() {
        if matches!(job.fate, Fate::Later | Fate::NeverFits(_)) {
            continue;
        }
        accepted += 1;
        let ended = job.outcome.ended.map_or(end, |at| Millis(at.0 / 1000));
        sojourn += ended.since(submitted[number]).0;
        if job.stops == 0 {
            let started = job.outcome.started.map_or(ended, |at| Millis(at.0 / 1000));
            let waited = started.since(submitted[number]);
            same(format!("the wait of job {number}"), job.waits.total().0, waited.0)?;
        }
    }
    same("the number of jobs that the core has accepted", accepted, requested)?;
    same("the time of jobs in the system (Little's law)", sojourn, counts.in_system)?;
    same("the time of instances on VMs", ledger.held, counts.on_vms)?;
    for (pool, ledger) in outcome.pools.iter().zip(&ledger.vms.pools) {
        same(
            format!("the time of the VMs of pool {}", pool.name),
            ledger.gauge.spent.iter().sum(),
            ledger.billed,
        )?;
        // The maximum of an offer applies to each team that has a quota.
        let max = if ledger.plan.is_offer { u32::MAX } else { ledger.plan.max_nodes };
        let beyond = u64::from(pool.max_vms.saturating_sub(max));
        same(format!("the number of VMs of pool {} beyond its maximum", pool.name), beyond, 0)?;
    }
    let by_team: u64 = outcome.teams.iter().map(|team| team.vm_time).sum();
    same("the time of VMs by team", by_team, outcome.pools.iter().map(|pool| pool.vm_time.total()).sum())?;
    if let (Ok(cost), Some(by_team)) = (outcome.cost(), outcome.teams.iter().map(|team| team.cost).sum()) {
        same("the cost", cost.total(), by_team)?;
    }
    for (at, quota) in ledger.scenario.quotas.iter().enumerate() {
        let beyond = ledger.vms.peak_quota_use(at).saturating_sub(quota.vcpu + quota.borrow);
        same(format!("the vCPU beyond quotas[{at}]"), beyond, 0)?;
    }
    Ok(())
}
