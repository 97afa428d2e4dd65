//! The rows of runs, elements and attempts, and how they are read from the database.

use rusqlite::types::{FromSqlError, Type};
use rusqlite::{Row, ToSql};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidegate_types::event::{Ending, Event};
use tidegate_types::ids::{Fence, NodeId, RunId, Slot};
use tidegate_types::job::Submit;
use tidegate_types::message::Report;
use tidegate_types::stored;
use tidegate_types::time::WallMicros;

/// A run or an array of runs.
#[derive(Debug, Clone, PartialEq)]
pub struct RunRow {
    pub run: RunId,
    /// The index of the log entry that accepted the run.
    pub index: u64,
    pub pool: String,
    /// The submission, with an empty `body`; see [`RunHistory::load_body`](super::RunHistory::load_body).
    pub submit: Submit,
    /// The name to show instead of the run's name.
    pub display_name: Option<String>,
    pub submitted: WallMicros,
    /// The earliest start of a command. Known once the attempt has ended.
    pub started: Option<WallMicros>,
    /// The time at which the last element ended, or `None` until then.
    pub ended: Option<WallMicros>,
    /// How the run ended, or `None` until it has.
    pub ending: Option<Ending>,
    /// Whether a user has cancelled the whole run.
    pub cancel_requested: bool,
    pub completed: u32,
    pub failed: u32,
    pub canceled: u32,
    /// The report of the accepted attempt; absent for arrays.
    pub report: Option<Report>,
    /// The reason why the run ended without an attempt's result. `None` for arrays.
    pub reason: Option<String>,
}

/// An element that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElementRow {
    /// The element's index, from 0.
    pub element: u32,
    /// The index of the log entry that ended the element.
    pub index: u64,
    pub ended: WallMicros,
    pub ending: Ending,
    /// The attempt whose result was accepted, if any.
    pub fence: Option<Fence>,
    /// The reason why the element failed without an attempt's result, if it did.
    pub reason: Option<String>,
}

/// An attempt to execute an element.
#[derive(Debug, Clone, PartialEq)]
pub struct AttemptRow {
    /// The attempt's fencing number.
    pub fence: Fence,
    /// The index of the log entry that started the attempt.
    pub index: u64,
    pub slot: Slot,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    pub node: NodeId,
    /// The time at which the attempt was assigned to its node.
    pub placed: WallMicros,
    /// The time at which the attempt's end was accepted, or `None` until then.
    pub ended: Option<WallMicros>,
    /// The reason why the attempt's result was not accepted, if it was not.
    pub reason: Option<String>,
    /// The node's report at the end of the attempt.
    pub report: Option<Report>,
}

impl AttemptRow {
    /// Returns `true` if the attempt was accepted as its element's result.
    pub fn accepted(&self) -> bool {
        self.ended.is_some() && self.reason.is_none()
    }
}

/// The columns that [`run`] reads: `r` is the run, `e` its only element and `a` that element's attempt.
pub(crate) const RUN_COLUMNS: &str = "r.run, r.log_index, r.pool, r.submit, r.display_name, r.submitted, \
     r.started, r.ended, r.ending, r.cancel_requested, r.completed, r.failed, r.canceled, a.report, e.reason";

/// The tables of [`RUN_COLUMNS`].
pub(crate) const RUN_TABLES: &str = "runs r \
     LEFT JOIN elements e ON r.elements = 1 AND e.run = r.run AND e.element = 0 \
     LEFT JOIN attempts a ON a.fence = e.fence";

pub(crate) fn run(row: &Row<'_>) -> rusqlite::Result<RunRow> {
    Ok(RunRow {
        run: RunId(row.get(0)?),
        index: row.get(1)?,
        pool: row.get(2)?,
        submit: unpack(row, 3)?,
        display_name: row.get(4)?,
        submitted: WallMicros(row.get(5)?),
        started: row.get::<_, Option<u64>>(6)?.map(WallMicros),
        ended: row.get::<_, Option<u64>>(7)?.map(WallMicros),
        ending: row.get::<_, Option<String>>(8)?.map(|name| parse_ending(&name, 8)).transpose()?,
        cancel_requested: row.get(9)?,
        completed: row.get(10)?,
        failed: row.get(11)?,
        canceled: row.get(12)?,
        report: unpack_maybe(row, 13)?,
        reason: row.get(14)?,
    })
}

/// The columns that [`read_element`] reads.
pub(crate) const ELEMENT_COLUMNS: &str = "element, log_index, ended, ending, fence, reason";

pub(crate) fn read_element(row: &Row<'_>) -> rusqlite::Result<ElementRow> {
    Ok(ElementRow {
        element: row.get(0)?,
        index: row.get(1)?,
        ended: WallMicros(row.get(2)?),
        ending: parse_ending(&row.get::<_, String>(3)?, 3)?,
        fence: row.get::<_, Option<u64>>(4)?.map(Fence),
        reason: row.get(5)?,
    })
}

/// The columns that [`attempt`] reads.
pub(crate) const ATTEMPT_COLUMNS: &str =
    "fence, log_index, run, element, attempt, node, placed, ended, reason, report";

pub(crate) fn attempt(row: &Row<'_>) -> rusqlite::Result<AttemptRow> {
    Ok(AttemptRow {
        fence: Fence(row.get(0)?),
        index: row.get(1)?,
        slot: Slot { run: RunId(row.get(2)?), element: row.get(3)? },
        attempt: row.get(4)?,
        node: NodeId(row.get(5)?),
        placed: WallMicros(row.get(6)?),
        ended: row.get::<_, Option<u64>>(7)?.map(WallMicros),
        reason: row.get(8)?,
        report: unpack_maybe(row, 9)?,
    })
}

/// The columns that [`read_event`] reads.
pub(crate) const EVENT_COLUMNS: &str = "log_index, position, wall, what";

/// Reads an event, with its number within its log entry.
pub(crate) fn read_event(row: &Row<'_>) -> rusqlite::Result<(u64, Event)> {
    let event = Event { index: row.get(0)?, wall: WallMicros(row.get(2)?), what: unpack(row, 3)? };
    Ok((row.get(1)?, event))
}

pub(crate) fn ending_name(ending: Ending) -> &'static str {
    match ending {
        Ending::Completed => "Completed",
        Ending::Failed => "Failed",
        Ending::Canceled => "Canceled",
    }
}

fn parse_ending(name: &str, column: usize) -> rusqlite::Result<Ending> {
    let known = [Ending::Completed, Ending::Failed, Ending::Canceled];
    known.into_iter().find(|ending| ending_name(*ending) == name).ok_or_else(|| {
        let unknown = FromSqlError::Other(format!("unknown ending `{name}`").into());
        rusqlite::Error::FromSqlConversionFailure(column, Type::Text, Box::new(unknown))
    })
}

/// Encodes one of the scheduler's types for a column. Field names are included, so that later releases can add fields.
pub(crate) fn pack<T: Serialize>(value: &T) -> rusqlite::Result<impl ToSql + use<T>> {
    rmp_serde::to_vec_named(value).map_err(|error| rusqlite::Error::ToSqlConversionFailure(Box::new(error)))
}

pub(crate) fn unpack<T: DeserializeOwned>(row: &Row<'_>, column: usize) -> rusqlite::Result<T> {
    read_packed(row.get_ref(column)?.as_blob()?, column)
}

fn unpack_maybe<T: DeserializeOwned>(row: &Row<'_>, column: usize) -> rusqlite::Result<Option<T>> {
    row.get_ref(column)?.as_blob_or_null()?.map(|bytes| read_packed(bytes, column)).transpose()
}

fn read_packed<T: DeserializeOwned>(bytes: &[u8], column: usize) -> rusqlite::Result<T> {
    stored::read_named(bytes)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(column, Type::Blob, Box::new(error)))
}
