//! Causes a fail-over and measures it.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};

use super::backlog::Backlog;
use crate::{Replicas, faults::Paused, percentile};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderFault {
    /// The process is killed with SIGKILL.
    Kill,
    /// The process is stopped with SIGSTOP, and continued once there is a new leader.
    Stop,
    /// The host is cut off from all others in both directions, and reconnected once there is a new leader.
    Cut,
}

/// The durations of one fail-over, measured from just before the fault.
#[derive(Debug, Clone, Copy)]
pub struct FailoverTimes {
    /// Until there was a new leader.
    pub leads: Duration,
    /// Until the first command started that the new leader had decided.
    pub started: Duration,
}

/// Percentiles of many measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationPercentiles {
    pub p50: Duration,
    pub p99: Duration,
    pub max: Duration,
}

impl fmt::Display for LeaderFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            LeaderFault::Kill => "SIGKILL",
            LeaderFault::Stop => "SIGSTOP",
            LeaderFault::Cut => "cut network",
        })
    }
}

/// Causes the fault, waits for the first command that the new leader starts, undoes the fault, and waits until all
/// controllers have caught up.
pub fn fail_over(
    replicas: &mut Replicas,
    backlog: &mut Backlog,
    fault: LeaderFault,
) -> Result<FailoverTimes> {
    let before = replicas.wait_for_all()?;
    backlog.stamps.take()?;
    backlog.stamps.wait_for_any().context("no command was started before the fault")?;
    let at = SystemTime::now();
    let mut stopped: Option<Paused> = None;
    match fault {
        LeaderFault::Kill => replicas.kill(before.at)?,
        LeaderFault::Stop => stopped = Some(replicas.pause(before.at)?),
        LeaderFault::Cut => replicas
            .hosts()
            .context("the controllers have no hosts whose network could be cut")?
            .cut_off(before.at)?,
    }
    let lead = replicas.wait_for_lead_after(before.term)?;
    let first =
        backlog.stamps.wait_for_first_after(lead.index).context("no command was started after the fault")?;
    match fault {
        LeaderFault::Kill => replicas.start(before.at)?,
        LeaderFault::Stop => stopped.map_or(Ok(()), Paused::resume)?,
        LeaderFault::Cut => replicas.hosts().map_or(Ok(()), |hosts| hosts.heal())?,
    }
    replicas.wait_for_all()?;
    Ok(FailoverTimes { leads: since(lead.when, at), started: since(first.at, at) })
}

fn since(later: SystemTime, earlier: SystemTime) -> Duration {
    later.duration_since(earlier).unwrap_or_default()
}

impl DurationPercentiles {
    /// Panics if there are no durations.
    pub fn of(all: impl IntoIterator<Item = Duration>) -> DurationPercentiles {
        let mut seconds: Vec<f64> = all.into_iter().map(|one| one.as_secs_f64()).collect();
        let [p50, p99, max] =
            [50, 99, 100].map(|share| Duration::from_secs_f64(percentile(&mut seconds, share)));
        DurationPercentiles { p50, p99, max }
    }
}

/// Prints the percentiles of all measurements.
pub fn print_percentiles(fault: LeaderFault, all: &[FailoverTimes]) {
    let line = |what: &str, of: fn(&FailoverTimes) -> Duration| {
        let DurationPercentiles { p50, p99, max } = DurationPercentiles::of(all.iter().map(of));
        println!("{fault:12} {what:34} p50 {p50:8.3?}  p99 {p99:8.3?}  max {max:8.3?}  of {}", all.len());
    };
    line("until there is a new leader", |took| took.leads);
    line("until its first command has started", |took| took.started);
}
