//! Removes or detaches the tracked runs and logged models of a job when the job is forgotten.

use rusqlite::Connection;
use tidegate_types::ids::RunId;

use super::values::ValueStamp;
use super::{ItemKind, ItemValues, ValueKind, item, values};
use crate::tombstones::{self, RemovedRows};

/// The attribute that marks an item from which a model was registered.
pub(super) const KEPT: &str = "kept";

/// Removes the runs and models of a job, except for those that are [kept](super::TrackingChange::Keep). The job must still have
/// its rows.
pub(crate) fn forget_job(db: &Connection, index: u64, run: RunId) -> rusqlite::Result<()> {
    let mut query = db.prepare_cached("SELECT id, kind FROM tracked WHERE job = ?1")?;
    let items: Vec<(i64, u8)> = query.query_map([run.0], |row| row.try_into())?.collect::<Result<_, _>>()?;
    for (id, kind) in items {
        match values::get(db, (id, ValueKind::Attribute, KEPT), |_| Ok(()))? {
            Some(()) => detach(db, index, id, kind)?,
            None => purge(db, index, id)?,
        }
    }
    Ok(())
}

/// Detaches an item from its job, so that it is like an item logged from a notebook. The item's files are removed,
/// since a registered version has its own copy.
fn detach(db: &Connection, index: u64, id: i64, kind: u8) -> rusqlite::Result<()> {
    if kind == ItemKind::Run as u8 {
        // Copy the status and times into the row, because they can no longer be derived from the job.
        let run = item::run_in_row(db, id)?;
        db.prepare_cached("UPDATE tracked SET status = ?2, started = ?3, ended = ?4 WHERE id = ?1")?
            .execute((id, &run.status, run.started, run.ended))?;
        let all = ItemValues::read(db, &run)?;
        for (name, value) in
            all.texts(ValueKind::Param).iter().filter(|(name, _)| all.input_params.contains(name))
        {
            values::put(
                db,
                (id, ValueKind::Param, name),
                ValueStamp { index, attempt: 0 },
                Some(value.as_bytes()),
            )?;
        }
    }
    db.prepare_cached(
        "UPDATE tracked SET job = NULL, element = NULL, fence = NULL, changed = ?2 WHERE id = ?1",
    )?
    .execute((id, index))?;
    db.prepare_cached("UPDATE tracked_values SET data = NULL, changed = ?3 WHERE item = ?1 AND kind = ?2")?
        .execute((id, ValueKind::File as u8, index))?;
    Ok(())
}

pub(super) fn purge(db: &Connection, index: u64, item: i64) -> rusqlite::Result<()> {
    tombstones::record(db, index, RunId(item.unsigned_abs()), RemovedRows::Tracked)?;
    tombstones::drop_tracked(db, item)
}
