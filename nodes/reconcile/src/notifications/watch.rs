//! Watches for the events that no log entry causes: near time limits, idle GPUs, and reminders.

use crate::error::ReconcileResult;
use crate::runs::history;
use crate::services::{Services, run_blocking};
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_controller::{Controller, wall};
use tidegate_scheduler::command::{NotificationCommand, RunAnnouncement};
use tidegate_scheduler::duration::format_span;
use tidegate_scheduler::ids::{Fence, RunId};
use tidegate_scheduler::message::Phase;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Core, State};
use tidegate_wire::usage::AttemptUsage;

const PAUSE: Duration = Duration::from_secs(3);
/// How long GPUs must be idle before that is reported, unless an `on_idle_gpus` rule reports it earlier.
const IDLE_AFTER: Millis = Millis::seconds(1800);
const IDLE_PERCENT: u64 = 5;
/// The maximum number of events of each sort in one command. The others follow in the next round.
const BATCH: usize = 100;
const TIME_LIMITS: [(&str, u64); 3] =
    [("run.time_limit_50", 50), ("run.time_limit_80", 80), ("run.time_limit_90", 90)];

/// The time since which each attempt has left its GPUs idle. A new leader starts counting again.
type IdleAttempts = BTreeMap<Fence, Millis>;

/// The time limits that only the jobs of runs record, because the core keeps one only where it needs it. 0 means none.
type JobLimits = BTreeMap<RunId, Millis>;

struct WatchedRuns {
    state: State,
    now: Now,
    /// The attempts whose commands are running, each with its start.
    running: Vec<(Fence, WallMicros)>,
}

pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    let (mut idle, mut limits) = (IdleAttempts::new(), JobLimits::new());
    loop {
        tokio::time::sleep(PAUSE).await;
        (idle, limits) =
            reconciliation.attempt(Box::pin(announce(app, idle, limits))).await.unwrap_or_default();
    }
}

async fn announce(
    app: &Services,
    idle: IdleAttempts,
    limits: JobLimits,
) -> ReconcileResult<(IdleAttempts, JobLimits)> {
    let Some(watched) = app.read(WatchedRuns::read).await? else {
        return Ok((IdleAttempts::new(), JobLimits::new()));
    };
    let limits = load_job_limits(app, watched.list_unknown_limits(), limits).await?;
    let controller = app.controller.clone();
    let (mut runs, mut reminders, idle, limits) = run_blocking(move || {
        let idle = watched.find_idle(&controller, &idle);
        Ok((watched.list_due(&idle, &limits), watched.state.list_due_reminders(watched.now), idle, limits))
    })
    .await?;
    runs.truncate(BATCH);
    reminders.truncate(BATCH);
    if !runs.is_empty() || !reminders.is_empty() {
        super::report(app, NotificationCommand::Announce { runs, reminders }).await?;
    }
    Ok((idle, limits))
}

/// Returns the time limits of `runs`, and reads from history only those that are not `known`.
async fn load_job_limits(
    app: &Services,
    mut runs: BTreeSet<RunId>,
    mut known: JobLimits,
) -> ReconcileResult<JobLimits> {
    known.retain(|run, _| runs.remove(run));
    if runs.is_empty() {
        return Ok(known);
    }
    history::query(app, move |history| {
        for run in runs {
            known.insert(run, parse_time_limit(&history.load_body(run)?.unwrap_or_default()));
        }
        Ok(known)
    })
    .await
}

/// Returns the time limit in the body of a run, or 0. A body that is no job has none.
fn parse_time_limit(body: &[u8]) -> Millis {
    let job: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    Millis::seconds(job["limits"]["timeout"].as_u64().unwrap_or(0))
}

/// Returns whether the attempt holds GPUs, and all of them were measured and idle at the last reading.
fn are_gpus_idle(usage: &AttemptUsage) -> bool {
    let mut held = usage.gpus.iter().filter(|gpu| gpu.is_held).peekable();
    held.peek().is_some() && held.all(|gpu| gpu.load_percent.latest.is_some_and(|load| load < IDLE_PERCENT))
}

/// Returns how old a warning at `percent` of `limit` can be, or `None` if none is due. An older one was about a limit
/// that has been extended since. The margin covers clocks that differ, and members of a gang that start a little apart.
fn find_warning_age(limit: u64, percent: u64, elapsed: u64) -> Option<Millis> {
    let (threshold, margin) = (limit / 100 * percent, limit / 20);
    (threshold..limit).contains(&elapsed).then(|| Millis(elapsed - threshold + margin))
}

impl WatchedRuns {
    fn read(core: &Core) -> Option<WatchedRuns> {
        let state = core.state();
        let find_start = |fence| {
            core.watch().seen(fence).filter(|seen| seen.phase == Phase::Running).map(|seen| (fence, seen.at))
        };
        (state.has_listeners() && !state.is_standby()).then(|| WatchedRuns {
            state: state.fork(),
            now: Now { time: core.cluster_now(), wall: wall() },
            running: state.attempts().filter_map(|(fence, _)| find_start(fence)).collect(),
        })
    }

    fn find_idle(&self, controller: &Controller, before: &IdleAttempts) -> IdleAttempts {
        let find_since = |fence: Fence| {
            let sample = controller.node_sample(self.state.attempt(fence)?.node)?;
            are_gpus_idle(sample.attempts.get(&fence.0)?)
                .then(|| (fence, before.get(&fence).copied().unwrap_or(self.now.time)))
        };
        self.running.iter().filter_map(|(fence, _)| find_since(*fence)).collect()
    }

    fn find_time_limit(&self, run: RunId) -> Option<Millis> {
        self.state.settings(run)?.find_time_limit()
    }

    /// Returns the runs whose time limit someone wants to be warned of, but the core does not know.
    fn list_unknown_limits(&self) -> BTreeSet<RunId> {
        let attempts = self.running.iter().filter_map(|(fence, _)| self.state.attempt(*fence));
        let unknown = attempts.filter(|attempt| {
            let is_due = |kind: &str| self.state.is_announcement_due(attempt.slot.run, kind, attempt.placed);
            self.find_time_limit(attempt.slot.run).is_none()
                && TIME_LIMITS.iter().any(|(kind, _)| is_due(kind))
        });
        unknown.map(|attempt| attempt.slot.run).collect()
    }

    fn list_due(&self, idle: &IdleAttempts, limits: &JobLimits) -> Vec<RunAnnouncement> {
        let mut due = Vec::new();
        for &(fence, started) in &self.running {
            let Some(attempt) = self.state.attempt(fence).filter(|attempt| attempt.stopping.is_none()) else {
                continue;
            };
            let run = attempt.slot.run;
            let mut add = |kind: &str, reason: String, since: Millis| {
                let unless_since = since.max(attempt.placed);
                if self.state.is_announcement_due(run, kind, unless_since) {
                    due.push(RunAnnouncement { run, kind: kind.to_owned(), reason, unless_since });
                }
            };
            let limit =
                self.find_time_limit(run).or_else(|| limits.get(&run).copied()).map_or(0, |limit| limit.0);
            let elapsed = self.now.wall.0.saturating_sub(started.0) / 1000;
            for (kind, percent) in TIME_LIMITS {
                if let Some(age) = find_warning_age(limit, percent, elapsed) {
                    let reason = format!("it will be stopped in {}", format_span(limit - elapsed));
                    add(kind, reason, self.now.time.since(age));
                }
            }
            if idle.get(&fence).is_some_and(|since| self.now.time.since(*since) >= IDLE_AFTER) {
                add("run.idle_gpus", format!("no load for {}", format_span(IDLE_AFTER.0)), attempt.placed);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_is_read_from_the_job() {
        assert_eq!(parse_time_limit(br#"{"limits": {"timeout": 40}}"#), Millis(40_000));
        assert_eq!(parse_time_limit(br#"{"command": "true"}"#), Millis(0));
        assert_eq!(parse_time_limit(b""), Millis(0));
    }

    #[test]
    fn an_extended_time_limit_warns_again() {
        let warned = 900;
        let is_due = |limit, elapsed: u64| {
            find_warning_age(limit, 90, elapsed).is_some_and(|age| elapsed - warned > age.0)
        };
        assert!(!is_due(1000, 999) && !is_due(2000, 1799) && !is_due(2000, 2000));
        assert!(is_due(2000, 1800));
        assert_eq!(find_warning_age(0, 90, 5), None);
    }
}
