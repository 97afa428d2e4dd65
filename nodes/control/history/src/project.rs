//! Writes the rows of one event.
//!
//! Existing rows are replaced. History must accept every event of the log, or no controller could start again.
//!
//! For a statement that can be aborted, SQLite first copies each page that it changes. An error ends the whole
//! transaction here, so the frequent statements use `OR FAIL` or `OR IGNORE`, which need no copy.

use rusqlite::{Connection, OptionalExtension, params};
use tidegate_types::event::{Ending, Event, What};
use tidegate_types::ids::{ContentId, Fence, NodeId, RunId, Slot};
use tidegate_types::job::{JobSettings, Submit};
use tidegate_types::message::Report;

use super::checkpoints::OF_DEPARTED_RANKS;
use super::query::integer;
use super::rows::{self, ending_name, pack};
use super::tombstones::{self, RemovedRows};
use super::tracking::{self, JudgedBatch};
use super::{labels, late_report};

type SqlResult = rusqlite::Result<()>;

/// Inserts a row, or replaces one with the same key, which is rare.
macro_rules! put_row {
    ($db:expr, $into:literal, $values:expr) => {{
        let values = $values;
        if $db.prepare_cached(concat!("INSERT OR IGNORE ", $into))?.execute(values)? == 0 {
            $db.prepare_cached(concat!("INSERT OR REPLACE ", $into))?.execute(values)?;
        }
    }};
}

/// Writes the rows of `event`, whose number within its log entry is `position`. Returns the verdicts if the event is a
/// batch of tracking requests.
pub(crate) fn write(db: &Connection, position: u64, event: &Event) -> rusqlite::Result<Option<JudgedBatch>> {
    let at = EventWriter { db, index: event.index, wall: event.wall.0, position };
    match &event.what {
        What::Submitted { run, pool, submit } => at.record_submit(*run, pool, submit),
        What::Started { slot, fence, node, attempt } => at.record_start(*slot, *fence, *node, *attempt),
        What::Ended { slot, ending, report, node: _, attempt: _ } => at.record_end(*slot, *ending, report),
        What::Requeued { slot, fence, reason, report } => {
            at.end_attempt(*slot, *fence, Some(reason), report.as_deref())
        }
        What::ReportedLate { node, report } => at.record_late_report(*node, report),
        What::Canceled { run, from, to } => {
            at.record_cancel(*run, *from, *to)?;
            at.record_event(Some(*run), None, event)
        }
        What::Concluded { run, ending, why, reused, report } => {
            at.record_conclusion(Slot { run: *run, element: 0 }, *ending, why, report)?;
            reused.iter().try_for_each(|(original, owner)| {
                at.copy_checkpoints(*original, *run)?;
                tracking::copy_job(db, event, *original, *run, owner)
            })
        }
        What::Abandoned { slot, reason } => at.record_abandon(*slot, reason),
        What::RunEnded { run, ending } => at.run_ended(*run, *ending),
        What::Retried { run, element } => {
            at.record_retry(*run, *element)?;
            at.record_event(Some(*run), None, event)
        }
        What::CancelRequested { run, element } => {
            if element.is_none() {
                at.db
                    .prepare_cached(
                        "UPDATE OR FAIL runs SET cancel_requested = 1, changed = ?2 WHERE run = ?1",
                    )?
                    .execute((run.0, at.index))?;
            }
            at.record_event(Some(*run), None, event)
        }
        What::Checkpointed { slot, content, fence: _ } => at.record_checkpoint(*slot, *content),
        What::Preempted { slot, .. } | What::Spent { slot, .. } | What::StopRequested { slot, .. } => {
            at.record_event(Some(slot.run), None, event)
        }
        What::Incomplete { run, node, .. } => at.record_event(Some(*run), Some(*node), event),
        What::Moved { run, pool } => {
            at.record_move(*run, pool)?;
            at.record_event(Some(*run), None, event)
        }
        What::Resized { run, count } => {
            at.record_resize(*run, *count)?;
            at.record_event(Some(*run), None, event)
        }
        What::PrerequisiteNotMet { run, .. }
        | What::Promoted { run, .. }
        | What::Held { run, .. }
        | What::RunSet { run, .. } => at.record_event(Some(*run), None, event),
        What::Requested { .. }
        | What::PoolApplied { .. }
        | What::PoolSettings { .. }
        | What::PoolDeleted { .. }
        | What::WorkspaceSet { .. }
        | What::QuotaSet { .. } => at.record_event(None, None, event),
        What::Node { node, .. } => at.record_event(None, Some(*node), event),
        What::Forgotten { runs } => runs.iter().try_for_each(|run| at.forgotten(*run)),
        What::OwnerRenamed { from, to } => at.record_owner_rename(from, to),
        What::Tracked(batch) => return tracking::write_batch(db, position, event, batch),
    }?;
    Ok(None)
}

/// The context for writing one event: the database, and the event's log entry and time.
struct EventWriter<'a> {
    db: &'a Connection,
    index: u64,
    wall: u64,
    position: u64,
}

impl EventWriter<'_> {
    fn record_owner_rename(&self, from: &str, to: &str) -> SqlResult {
        let rename = "UPDATE OR FAIL tracked SET owner = ?2, changed = ?3 WHERE owner = ?1";
        self.db.execute(rename, (from, to, self.index)).map(drop)
    }

    fn record_submit(&self, run: RunId, pool: &str, submit: &Submit) -> SqlResult {
        let labels::RunLabels { display_name, tags } = labels::read(&submit.body);
        // Copy the submission without its body, which may be 64 KiB.
        let bare = Submit {
            name: submit.name.clone(),
            workspace: submit.workspace.clone(),
            experiment: submit.experiment.clone(),
            pool: submit.pool.clone(),
            scheduling: submit.scheduling.clone(),
            body: Vec::new(),
            settings: JobSettings::default(),
            ..*submit
        };
        let name = &submit.name;
        let workspace = &submit.workspace;
        let experiment = &submit.experiment;
        let bare = pack(&bare)?;
        put_row!(
            self.db,
            "INTO runs (run, log_index, workspace, name, experiment, pool, display_name, elements, submit, submitted, changed)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?2)",
            (run.0, self.index, workspace, name, experiment, pool, &display_name, submit.count, &bare, self.wall)
        );
        for (key, value) in tags {
            self.db
                .prepare_cached("INSERT OR REPLACE INTO tags (run, key, value) VALUES (?1, ?2, ?3)")?
                .execute((run.0, key, value))?;
        }
        Ok(())
    }

    fn record_start(&self, slot: Slot, fence: Fence, node: NodeId, attempt: u32) -> SqlResult {
        put_row!(
            self.db,
            "INTO attempts (fence, log_index, run, element, attempt, node, placed, changed) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?2)",
            (fence.0, self.index, slot.run.0, slot.element, attempt, node.0, self.wall)
        );
        Ok(())
    }

    /// Gives a reused run the checkpoints of its `original`. As copies, they outlast the original.
    fn copy_checkpoints(&self, original: RunId, run: RunId) -> SqlResult {
        let copy = "INSERT OR REPLACE INTO checkpoints (run, element, log_index, wall, content)
                    SELECT ?2, element, ?3, wall, content FROM checkpoints WHERE run = ?1";
        self.db.prepare_cached(copy)?.execute((original.0, run.0, self.index)).map(drop)
    }

    /// Replaces the element's previous checkpoint, and those of the ranks that an elastic run no longer has.
    fn record_checkpoint(&self, slot: Slot, content: ContentId) -> SqlResult {
        self.db
            .prepare_cached(
                "INSERT OR REPLACE INTO checkpoints (run, element, log_index, wall, content)
                 VALUES (?1, ?2, ?3, ?4, ?5)",
            )?
            .execute((slot.run.0, slot.element, self.index, self.wall, content.0))?;
        let departed: Vec<u32> = self
            .db
            .prepare_cached(&format!("DELETE FROM checkpoints WHERE {OF_DEPARTED_RANKS} RETURNING element"))?
            .query_map([slot.run.0], |row| row.get(0))?
            .collect::<Result<_, _>>()?;
        departed.into_iter().min().map_or(Ok(()), |rank| {
            tombstones::record(self.db, self.index, slot.run, RemovedRows::CheckpointsFrom(rank))
        })
    }

    /// Sets the number of elements. All of them wait, so the results of those that completed before a retry are void.
    fn record_resize(&self, run: RunId, count: u32) -> SqlResult {
        self.db
            .prepare_cached("UPDATE OR FAIL runs SET elements = ?2, changed = ?3 WHERE run = ?1")?
            .execute((run.0, count, self.index))?;
        let ended: Vec<u32> = self
            .db
            .prepare_cached("SELECT element FROM elements WHERE run = ?1")?
            .query_map([run.0], |row| row.get(0))?
            .collect::<Result<_, _>>()?;
        ended.into_iter().try_for_each(|element| self.record_retry(run, Some(element)))
    }

    fn record_move(&self, run: RunId, pool: &str) -> SqlResult {
        self.db
            .prepare_cached("UPDATE OR FAIL runs SET pool = ?2, changed = ?3 WHERE run = ?1")?
            .execute((run.0, pool, self.index))?;
        Ok(())
    }

    fn record_end(&self, slot: Slot, ending: Ending, report: &Report) -> SqlResult {
        self.end_attempt(slot, report.fence, None, Some(report))?;
        self.end_element(slot, ending, Some(report.fence), None)
    }

    /// Records the end of a run that is never placed. Its result is stored as an attempt on no node, so that everything
    /// that reads outputs finds it.
    fn record_conclusion(&self, slot: Slot, ending: Ending, why: &str, report: &Report) -> SqlResult {
        let mut earlier =
            self.db.prepare_cached("SELECT count(*) FROM attempts WHERE run = ?1 AND fence < ?2")?;
        let earlier: u32 = earlier.query_row((slot.run.0, report.fence.0), |row| row.get(0))?;
        self.record_start(slot, report.fence, NodeId::NONE, earlier + 1)?;
        let report = Report { notes: vec![why.to_owned()], ..report.clone() };
        self.end_attempt(slot, report.fence, None, Some(&report))?;
        self.end_element(slot, ending, Some(report.fence), Some(why))
    }

    /// Ends an attempt. Without a `reason` the attempt is its element's result.
    fn end_attempt(
        &self,
        slot: Slot,
        fence: Fence,
        reason: Option<&str>,
        report: Option<&Report>,
    ) -> SqlResult {
        let packed = report.map(pack).transpose()?;
        self.db
            .prepare_cached(
                "UPDATE OR FAIL attempts SET ended = ?2, reason = ?3, report = ?4, changed = ?5 WHERE fence = ?1",
            )?
            .execute((fence.0, self.wall, reason, packed, self.index))?;
        self.note_start(slot, report)
    }

    /// Merges a `late` report into its attempt. The report is ignored unless the attempt was on `node`.
    fn record_late_report(&self, node: NodeId, late: &Report) -> SqlResult {
        let query = format!("SELECT {} FROM attempts WHERE fence = ?1 AND node = ?2", rows::ATTEMPT_COLUMNS);
        let key = (integer(late.fence.0), node.0);
        let Some(attempt) = self.db.prepare_cached(&query)?.query_row(key, rows::attempt).optional()? else {
            return Ok(());
        };
        let Some(report) = late_report::merge(&attempt, late) else { return Ok(()) };
        self.db
            .prepare_cached("UPDATE OR FAIL attempts SET report = ?2, changed = ?3 WHERE fence = ?1")?
            .execute((attempt.fence.0, pack(&report)?, self.index))?;
        self.note_start(attempt.slot, Some(&report))
    }

    /// Sets the run's start time from `report`, if that is earlier than the recorded one. A run starts with its first
    /// command.
    fn note_start(&self, slot: Slot, report: Option<&Report>) -> SqlResult {
        let started = report.map(|report| report.started.0).filter(|started| *started > 0);
        if let Some(started) = started {
            self.db
                .prepare_cached(
                    "UPDATE OR FAIL runs SET started = ?2, changed = ?3
                     WHERE run = ?1 AND (started IS NULL OR started > ?2)",
                )?
                .execute((slot.run.0, integer(started), self.index))?;
        }
        Ok(())
    }

    fn end_element(
        &self,
        slot: Slot,
        ending: Ending,
        fence: Option<Fence>,
        reason: Option<&str>,
    ) -> SqlResult {
        put_row!(
            self.db,
            "INTO elements (run, element, log_index, ended, ending, fence, reason) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
            (
                slot.run.0,
                slot.element,
                self.index,
                self.wall,
                ending_name(ending),
                fence.map(|fence| fence.0),
                reason
            )
        );
        let count = match ending {
            Ending::Completed => {
                "UPDATE OR FAIL runs SET completed = completed + 1, changed = ?2 WHERE run = ?1"
            }
            Ending::Failed => "UPDATE OR FAIL runs SET failed = failed + 1, changed = ?2 WHERE run = ?1",
            Ending::Canceled => {
                "UPDATE OR FAIL runs SET canceled = canceled + 1, changed = ?2 WHERE run = ?1"
            }
        };
        self.db.prepare_cached(count)?.execute((slot.run.0, self.index))?;
        Ok(())
    }

    fn record_cancel(&self, run: RunId, from: u32, to: u32) -> SqlResult {
        if to - from == 1 {
            let slot = Slot { run, element: from };
            self.lose_attempt(slot, "canceled")?;
            return self.end_element(slot, Ending::Canceled, None, None);
        }
        // The range may overlap ranges that were canceled earlier, whose rows stay unchanged.
        let before: Vec<(u32, u32)> = self
            .db
            .prepare_cached(
                "SELECT first, past FROM canceled WHERE run = ?1 AND first < ?3 AND past > ?2 ORDER BY first",
            )?
            .query_map((run.0, from, to), |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect::<Result<_, _>>()?;
        let mut first = from;
        for (known, past) in before.into_iter().chain([(to, to)]) {
            self.write_canceled_range(run, first, known, self.index, self.wall)?;
            first = past;
        }
        self.recount(run)
    }

    fn write_canceled_range(&self, run: RunId, first: u32, past: u32, index: u64, ended: u64) -> SqlResult {
        if first < past {
            self.db
                .prepare_cached(
                    "INSERT OR REPLACE INTO canceled (run, first, past, log_index, ended, changed)
                     VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                )?
                .execute((run.0, first, past, index, ended, self.index))?;
        }
        Ok(())
    }

    fn record_abandon(&self, slot: Slot, reason: &str) -> SqlResult {
        self.lose_attempt(slot, reason)?;
        self.end_element(slot, Ending::Failed, None, Some(reason))
    }

    /// Ends the element's current attempt, if any, without a report.
    fn lose_attempt(&self, slot: Slot, reason: &str) -> SqlResult {
        self.db
            .prepare_cached(
                "UPDATE OR FAIL attempts SET ended = ?3, reason = ?4, changed = ?5
                 WHERE run = ?1 AND element = ?2 AND ended IS NULL",
            )?
            .execute((slot.run.0, slot.element, self.wall, reason, self.index))?;
        Ok(())
    }

    fn run_ended(&self, run: RunId, ending: Ending) -> SqlResult {
        self.db
            .prepare_cached("UPDATE OR FAIL runs SET ended = ?2, ending = ?3, changed = ?4 WHERE run = ?1")?
            .execute((run.0, self.wall, ending_name(ending), self.index))?;
        Ok(())
    }

    fn record_retry(&self, run: RunId, element: Option<u32>) -> SqlResult {
        tombstones::record(
            self.db,
            self.index,
            run,
            element.map_or(RemovedRows::NotCompleted, RemovedRows::Element),
        )?;
        match element {
            Some(element) => {
                self.db
                    .prepare_cached("DELETE FROM elements WHERE run = ?1 AND element = ?2")?
                    .execute((run.0, element))?;
                self.remove_from_canceled_range(run, element)?;
            }
            None => {
                self.db
                    .prepare_cached("DELETE FROM elements WHERE run = ?1 AND ending <> 'Completed'")?
                    .execute([run.0])?;
                self.db.prepare_cached("DELETE FROM canceled WHERE run = ?1")?.execute([run.0])?;
            }
        }
        self.db
            .prepare_cached(
                "UPDATE OR FAIL runs SET ended = NULL, ending = NULL, cancel_requested = 0, changed = ?2 WHERE run = ?1",
            )?
            .execute((run.0, self.index))?;
        self.recount(run)
    }

    /// Removes `element` from the range of elements that were cancelled together, which may split the range.
    fn remove_from_canceled_range(&self, run: RunId, element: u32) -> SqlResult {
        let range: Option<(u32, u32, u64, u64)> = self
            .db
            .prepare_cached(
                "DELETE FROM canceled WHERE run = ?1 AND first <= ?2 AND past > ?2
                 RETURNING first, past, log_index, ended",
            )?
            .query_row((run.0, element), |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?)))
            .optional()?;
        let Some((first, past, index, ended)) = range else { return Ok(()) };
        self.write_canceled_range(run, first, element, index, ended)?;
        self.write_canceled_range(run, element + 1, past, index, ended)
    }

    /// Recounts a run's ended elements from their rows.
    fn recount(&self, run: RunId) -> SqlResult {
        self.db
            .prepare_cached(
                "UPDATE OR FAIL runs SET
                     completed = (SELECT count(*) FROM elements e WHERE e.run = ?1 AND e.ending = 'Completed'),
                     failed = (SELECT count(*) FROM elements e WHERE e.run = ?1 AND e.ending = 'Failed'),
                     canceled = (SELECT count(*) FROM elements e WHERE e.run = ?1 AND e.ending = 'Canceled')
                         + (SELECT coalesce(sum(c.past - c.first), 0) FROM canceled c WHERE c.run = ?1)
                         - (SELECT count(*) FROM canceled c JOIN elements e ON e.run = c.run
                                AND e.element >= c.first AND e.element < c.past WHERE c.run = ?1),
                     changed = ?2
                 WHERE run = ?1",
            )?
            .execute((run.0, self.index))?;
        Ok(())
    }

    fn forgotten(&self, run: RunId) -> SqlResult {
        tracking::forget_job(self.db, self.index, run)?;
        tombstones::record(self.db, self.index, run, RemovedRows::Run)?;
        tombstones::drop_run(self.db, integer(run.0))
    }

    fn record_event(&self, run: Option<RunId>, node: Option<NodeId>, event: &Event) -> SqlResult {
        self.db
            .prepare_cached(
                "INSERT OR REPLACE INTO events (log_index, position, wall, run, node, what)
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
            )?
            .execute(params![
                self.index,
                self.position,
                self.wall,
                run.map(|run| run.0),
                node.map(|node| node.0),
                pack(&event.what)?,
            ])?;
        Ok(())
    }
}
