//! Keeps a journal of what was wrong with the cluster, and logs each beginning and end.
//!
//! The leader examines the cluster as `tidegate doctor` does, and the other controllers copy its records. So the journal
//! needs no consensus, and survives the loss of the leader. Without a leader, each controller records what it sees.

mod incidents;
mod journal;
mod log_lines;

use crate::services::Services;
use journal::JournalScope;
use log_lines::ConditionLog;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tidegate_api::{ConditionRecord, ConditionView, Timestamp, format_wall};
use tidegate_controller::{on_thread, wall};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::locked;
use tidegate_scheduler::ids::ControllerId;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

pub use journal::{ConditionJournal, KEPT_FOR};

/// The name of the journal's file in the data directory.
const FILE: &str = "conditions.json";
/// The shortest interval between two examinations.
const INTERVAL: Duration = Duration::from_secs(5);
const LONGEST_INTERVAL: Duration = Duration::from_secs(30);
/// The ratio of the interval to the duration of an examination. It bounds the cost in a cluster of thousands of nodes.
const PAUSE_FACTOR: u32 = 20;
/// The time for which incidents are collected, so that the runs of a lost node share a record.
const COLLECT_FOR: Duration = Duration::from_millis(500);

/// What one look at the cluster has found.
pub enum ClusterSighting {
    /// All conditions of the cluster, as this leader has found them.
    Cluster(Vec<ConditionView>),
    /// The leader's open and recent records.
    Copied(Vec<ConditionRecord>),
    /// What the controller with this name finds without a leader.
    Own(String, Vec<ConditionView>),
}

/// This controller's journal, with its file.
pub struct RecordedConditions {
    journal: Mutex<ConditionJournal>,
    file: PathBuf,
    changed: Notify,
}

impl RecordedConditions {
    /// Reads the journal in the data directory `folder`. An unreadable one begins anew, since nothing depends on it.
    pub(crate) fn load(folder: &Path) -> RecordedConditions {
        let file = folder.join(FILE);
        let read = std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let journal = read.unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(file = %file.display(), %error, "the earlier conditions cannot be read, and are dropped");
            }
            ConditionJournal::default()
        });
        RecordedConditions { journal: Mutex::new(journal), file, changed: Notify::new() }
    }

    pub fn journal(&self) -> MutexGuard<'_, ConditionJournal> {
        locked(&self.journal)
    }

    /// Records that a complete backup was stored at `time`, in seconds since 1970, unless a later one is known.
    pub fn note_backup(&self, time: i64) {
        let mut journal = self.journal();
        if journal.last_backup < Some(time) {
            journal.last_backup = Some(time);
            self.changed.notify_one();
        }
    }

    /// Writes the file after each change. A failed write is repeated, because a full disk is itself a condition.
    async fn keep_saving(&self) {
        let mut is_failing = false;
        loop {
            if is_failing {
                sleep(LONGEST_INTERVAL).await;
            } else {
                self.changed.notified().await;
            }
            let journal = self.journal().clone();
            let file = self.file.clone();
            let write = move || {
                atomic_file::write(&file, serde_json::to_vec(&journal)?, PRIVATE, Durability::Unsynced)
            };
            let written: std::io::Result<()> = on_thread(write).await;
            if let Err(error) = &written
                && !is_failing
            {
                tracing::warn!(file = %self.file.display(), %error, "conditions cannot be saved, so a restart would lose them");
            }
            is_failing = written.is_err();
        }
    }
}

/// Keeps the journal of `app` up to date until the future is dropped. `observe` looks at the cluster once, and gets the time
/// at which the leader's records were last copied.
pub async fn keep_watching<E: Display>(
    app: &Services,
    observe: impl AsyncFn(Option<Instant>) -> Result<ClusterSighting, E>,
) {
    let log = ConditionLog::default();
    tokio::join!(
        keep_examining(app, &log, observe),
        keep_recording_incidents(app, &log),
        app.conditions.keep_saving()
    );
}

async fn keep_examining<E: Display>(
    app: &Services,
    log: &ConditionLog,
    observe: impl AsyncFn(Option<Instant>) -> Result<ClusterSighting, E>,
) {
    let mut next = Instant::now() + INTERVAL;
    let mut copied_at = None;
    let mut last_leader = None;
    loop {
        note_leader(app, log, &mut last_leader);
        sleep_until(next).await;
        note_leader(app, log, &mut last_leader);

        let started = Instant::now();
        let observation = observe(copied_at).await;
        let now = read_time();
        let changes = match observation {
            Ok(ClusterSighting::Cluster(found)) => {
                app.conditions.journal().update(found, JournalScope::Cluster, &now)
            }
            Ok(ClusterSighting::Own(name, found)) => {
                app.conditions.journal().update(found, JournalScope::Own(&name), &now)
            }
            Ok(ClusterSighting::Copied(records)) => {
                copied_at = Some(started);
                app.conditions.journal().adopt(records, &now)
            }
            Err(error) => {
                tracing::warn!(%error, "the cluster cannot be examined");
                Vec::new()
            }
        };
        publish(app, log, &changes);
        next = Instant::now() + (started.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, LONGEST_INTERVAL);
    }
}

/// Records an event if this controller has replaced `last_leader`.
fn note_leader(app: &Services, log: &ConditionLog, last_leader: &mut Option<ControllerId>) {
    let leadership = *app.controller.leadership().borrow();
    let Some(leader) = leadership.leader else { return };
    if let Some(former) = last_leader.replace(leader)
        && former != leader
        && leader == leadership.own
    {
        let event = incidents::describe_takeover(leader, former);
        let changes = app.conditions.journal().add_events(vec![event], &read_time());
        publish(app, log, &changes);
    }
}

async fn keep_recording_incidents(app: &Services, log: &ConditionLog) {
    loop {
        app.controller.wait_for_incident().await;
        let began = read_time();
        sleep(COLLECT_FOR).await;
        match incidents::describe(app, app.controller.take_incidents()).await {
            Ok(events) => {
                let changes = app.conditions.journal().add_events(events, &began);
                publish(app, log, &changes);
            }
            Err(error) => tracing::warn!(%error, "lost nodes and interrupted runs cannot be recorded"),
        }
    }
}

fn publish(app: &Services, log: &ConditionLog, changes: &[ConditionRecord]) {
    log.write(changes);
    if !changes.is_empty() {
        app.conditions.changed.notify_one();
    }
}

fn read_time() -> Timestamp {
    Timestamp(format_wall(wall()))
}
