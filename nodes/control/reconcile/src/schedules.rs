//! Submits the runs of schedules while this controller is the leader.
//!
//! A due time is first claimed in the schedule's labels, at the revision that was read, so a schedule that was changed,
//! paused or deleted meanwhile submits nothing. Then its run is submitted, and the claim becomes a record. A leader
//! that finds a claim checks whether the run exists, whose name follows from the due time.

pub mod stored;

use crate::error::{ReconcileResult, internal, invalid};
use crate::services::Services;
use crate::submission::admit_request;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stored::{StoredSchedule, TIMES, TimeRecord, now};
use tidegate_admission::Submissions;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, ExpectedAsset};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::{Core, Refusal};
use tidegate_spec::ScheduleAction;

/// The interval at which the leader checks its wall clock, which may jump.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const RETRY_SECONDS: i64 = 5;
/// The time of the next check for a schedule that has to be read again immediately. `NEVER` is for a schedule that has
/// nothing to do until it is changed.
const AT_ONCE: i64 = 0;
const NEVER: i64 = i64::MAX;

/// The number of due times that are remembered for a schedule, each with a reason of at most `REASON_LENGTH`
/// characters. Together they fit into a label.
const KEPT_TIMES: usize = 10;
const REASON_LENGTH: usize = 300;

/// Runs the loop that advances all schedules, concurrently so that a slow admission delays no other schedule. Returns
/// when the controller stops.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    // For each schedule, its revision and the time until which that revision has nothing to do.
    let mut waits: BTreeMap<AssetKey, (u64, i64)> = BTreeMap::new();
    let mut failing: BTreeMap<AssetKey, Reconciliation<'_>> = BTreeMap::new();
    let mut last_look = now();
    let mut busy = BTreeSet::new();
    let mut tasks = FuturesUnordered::new();
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = looks.tick() => {
                let Ok(all) = app.controller.read(revisions).await else { return };
                if std::mem::replace(&mut last_look, now()) > last_look {
                    waits.clear();
                }
                waits.retain(|key, (revision, until)| all.get(key) == Some(revision) && now() < *until);
                failing.retain(|key, _| all.contains_key(key));
                for (key, revision) in all {
                    if !waits.contains_key(&key) && busy.insert(key.clone()) {
                        let mut reconciliation =
                            failing.remove(&key).unwrap_or_else(|| Reconciliation::of_asset(monitor, &key));
                        tasks.push(async move {
                            let until = reconciliation.attempt(Box::pin(advance(app, &key))).await;
                            (key, revision, until, reconciliation)
                        });
                    }
                }
            }
            Some((key, revision, until, reconciliation)) = tasks.next() => {
                busy.remove(&key);
                if until.is_none() {
                    failing.insert(key.clone(), reconciliation);
                }
                waits.insert(key, (revision, until.unwrap_or(now() + RETRY_SECONDS)));
            }
        }
    }
}

/// Returns the revision of every schedule. The map is empty on a restored cluster, which submits nothing until it takes
/// over.
fn revisions(core: &Core) -> BTreeMap<AssetKey, u64> {
    let state = core.state();
    let mut all = BTreeMap::new();
    for workspace in state.workspaces().filter(|_| !state.is_standby()) {
        for (name, asset) in state.assets().of_kind(&workspace.name, AssetKind::SCHEDULE) {
            all.insert(AssetKey::new(&workspace.name, AssetKind::SCHEDULE, name), asset.revision());
        }
    }
    all
}

/// Submits or skips the run that is due for the schedule `key`, if any. Returns the time of the next check, in seconds
/// since 1970.
async fn advance(app: &Services, key: &AssetKey) -> ReconcileResult<i64> {
    let schedule = StoredSchedule::load(&app.controller, key).await?;
    let Some(schedule) = schedule.filter(|schedule| !schedule.is_paused()) else { return Ok(NEVER) };
    let time = |due, missed| TimeRecord { due, missed, ..TimeRecord::default() };
    let facts = schedule.facts();
    if let Some(record) = stored::plan_rewind(facts.since, facts.now) {
        write(app, &schedule, record).await?;
        return Ok(AT_ONCE);
    }
    let record = match schedule.trigger.decide(facts) {
        ScheduleAction::Wait(until) => return Ok(until.unwrap_or(NEVER)),
        ScheduleAction::Skip { due, missed } => {
            let reason =
                format!("skipped, since run {} had not ended", schedule.open_run().unwrap_or_default());
            TimeRecord { reason: Some(reason), ..time(due, missed) }
        }
        ScheduleAction::Submit { due, missed } => match submit(app, &schedule, time(due, missed)).await {
            Ok(Some(run)) => TimeRecord { run: Some(run), ..time(due, missed) },
            Ok(None) => return Ok(AT_ONCE),
            Err(problem) if problem.is_transient() => return Err(problem),
            Err(problem) => {
                tracing::warn!(
                    schedule = key.name,
                    reason = %problem,
                    "the run of a schedule was refused"
                );
                let why = problem.to_string().replace(char::is_control, " ");
                TimeRecord {
                    reason: Some(
                        format!("{}: {why}", tidegate_api::ScheduledTime::REFUSED)
                            .chars()
                            .take(REASON_LENGTH)
                            .collect(),
                    ),
                    ..time(due, missed)
                }
            }
        },
    };
    tracing::debug!(
        due = record.due,
        missed = record.missed,
        run = record.run.as_deref(),
        reason = record.reason.as_deref(),
        "a schedule was due"
    );
    write(app, &schedule, record).await?;
    Ok(AT_ONCE)
}

/// Claims `time` in the schedule and submits its run. Returns the name of the run, or `None` if the schedule has
/// changed.
async fn submit(
    app: &Services,
    schedule: &StoredSchedule,
    time: TimeRecord,
) -> ReconcileResult<Option<String>> {
    let job = admit(app, schedule, time.due).await?;
    let name = job.name.clone();
    if !write(app, schedule, TimeRecord { run: Some(name.clone()), is_claim: true, ..time }).await? {
        return Ok(None);
    }
    let by = schedule.requester();
    match app.controller.execute(None, ClientCommand::Submit(job).requested_by(Some(by))).await {
        Ok(_) | Err(Refusal::NameConflict { .. }) => Ok(Some(name)),
        Err(refusal) => Err(refusal.into()),
    }
}

async fn admit(app: &Services, schedule: &StoredSchedule, due: i64) -> ReconcileResult<Box<Submit>> {
    if let Some(why) = schedule.unusable(&app.controller) {
        return Err(invalid(why));
    }
    let build = |suffix| stored::request(&schedule.key, &schedule.definition.create_job, due, suffix);
    let mut request = build(None);
    if schedule.may_have_run_early(due)
        && let Some(taken) = find_taken_name(app, &request).await?
    {
        request = build(taken.rsplit('-').next().map(|time| format!("{time}-2")));
    }
    if let Some(name) = find_taken_name(app, &request).await? {
        return Err(invalid(format!("another run has the name {name}")));
    }
    crate::upgrade::migrate_job(app, &schedule.key, &mut request.job).await?;
    let by = schedule.requester();
    let submissions = Submissions::of_stored(&app.admission, &schedule.definition.owner);
    Ok(admit_request(app, &by, &submissions, request, &String::new).await?.job)
}

async fn find_taken_name(
    app: &Services,
    request: &tidegate_api::SubmitRequest,
) -> ReconcileResult<Option<String>> {
    let workspace = request.workspace.clone().unwrap_or_default();
    let name = request.name.clone().unwrap_or_default();
    app.read(move |core| core.state().find_run(&workspace, &name).is_some().then_some(name)).await
}

/// Stores `record` in the schedule's label, in front of the records that were read. Returns `false` if the schedule is
/// gone, or if `record` is a claim and the schedule has changed.
async fn write(app: &Services, schedule: &StoredSchedule, mut record: TimeRecord) -> ReconcileResult<bool> {
    let inherited = schedule.records.first().and_then(|last| last.early_until);
    record.early_until = record.early_until.max(inherited).filter(|until| *until >= record.due);
    let expected = record.is_claim.then_some(ExpectedAsset::Revision(schedule.asset.revision()));
    // Keep the record of the last run, however many later times were skipped because of it.
    let last_run = schedule
        .records
        .iter()
        .position(|earlier| earlier.run.is_some())
        .filter(|_| record.run.is_none() || record.is_claim);
    let kept =
        schedule.records.iter().enumerate().filter(|(at, _)| at + 1 < KEPT_TIMES || Some(*at) == last_run);
    let records: Vec<&TimeRecord> = [&record].into_iter().chain(kept.map(|(_, earlier)| earlier)).collect();
    let labels = [(TIMES.to_owned(), Some(serde_json::to_string(&records).map_err(internal)?))].into();
    let command = AssetCommand {
        key: schedule.key.clone(),
        expected,
        change: AssetChange::Label { version: None, labels },
    };
    match app.controller.execute(None, ClientCommand::Asset(Box::new(command))).await {
        Ok(_) => Ok(true),
        Err(Refusal::AssetChanged { .. } | Refusal::UnknownAsset { .. }) => Ok(false),
        Err(refusal) => Err(refusal.into()),
    }
}
