//! Writes the changes of a chunk to the database.

use rusqlite::{Connection, params_from_iter};

use super::cell::Cell;
use super::chunk::CopyError;
use super::tables::{Column, ColumnKind, GONE, RUNS, RowChange, TABLES};
use crate::tombstones::{self, RemovedRows};

/// Decodes the changes of a chunk and checks them against the columns of the tables.
pub(super) fn decode_changes(bytes: &[u8]) -> Result<Vec<RowChange>, CopyError> {
    let mut changes = Vec::new();
    let mut left = bytes;
    while !left.is_empty() {
        let change: RowChange =
            rmp_serde::from_read(&mut left).map_err(|error| CopyError::Unreadable(error.to_string()))?;
        check(&change).map_err(|error| CopyError::Unreadable(error.to_string()))?;
        changes.push(change);
    }
    Ok(changes)
}

/// An error for a row that does not fit its table.
#[derive(Debug, thiserror::Error)]
enum RowError {
    #[error("a row belongs to an unknown table")]
    UnknownTable,
    #[error("a row of `{table}` has {found} columns, which is the wrong number")]
    ColumnCount { table: &'static str, found: usize },
    #[error("column `{column}` of `{table}` has a value of the wrong type")]
    WrongType { table: &'static str, column: &'static str },
    #[error("a record of removed rows has an invalid element")]
    InvalidElement,
}

fn check(change: &RowChange) -> Result<(), RowError> {
    let table = TABLES.get(usize::from(change.table)).ok_or(RowError::UnknownTable)?;
    if change.cells.len() != table.columns.len() {
        return Err(RowError::ColumnCount { table: table.name, found: change.cells.len() });
    }
    for (cell, Column(name, kind, may_be_null)) in change.cells.iter().zip(table.columns) {
        let fits = match cell {
            Cell::Null => *may_be_null,
            Cell::Integer(_) => *kind == ColumnKind::Integer,
            Cell::Text(_) => *kind == ColumnKind::Text,
            Cell::Bytes(_) => *kind == ColumnKind::Bytes,
        };
        if !fits {
            return Err(RowError::WrongType { table: table.name, column: name });
        }
    }
    if change.table == GONE && parse_removed_rows(change).is_none() {
        return Err(RowError::InvalidElement);
    }
    Ok(())
}

/// Reads a record of removed rows: the log entry, the run and the rows.
fn parse_removed_rows(change: &RowChange) -> Option<(i64, i64, RemovedRows)> {
    match change.cells[..] {
        [Cell::Integer(index), Cell::Integer(run), Cell::Integer(element)] => {
            Some((index, run, RemovedRows::from_column(element)?))
        }
        _ => None,
    }
}

/// Removes all rows, before a copy of the whole history.
pub(super) fn clear(db: &Connection) -> rusqlite::Result<()> {
    TABLES.iter().map(|table| table.name).chain(["tags"]).try_for_each(|table| {
        db.execute(&format!("DELETE FROM {table}"), [])?;
        Ok(())
    })
}

pub(super) fn write_changes(db: &Connection, changes: &[RowChange]) -> rusqlite::Result<()> {
    let mut inserts =
        TABLES.iter().map(|table| db.prepare_cached(&table.insert())).collect::<Result<Vec<_>, _>>()?;
    let mut delete_tags = db.prepare_cached("DELETE FROM tags WHERE run = ?1")?;
    let mut insert_tag =
        db.prepare_cached("INSERT OR REPLACE INTO tags (run, key, value) VALUES (?1, ?2, ?3)")?;
    for change in changes {
        if let (GONE, Some((index, run, rows))) = (change.table, parse_removed_rows(change)) {
            tombstones::replay(db, index, run, rows)?;
        }
        inserts[usize::from(change.table)].execute(params_from_iter(&change.cells))?;
        if change.table == RUNS {
            let run = &change.cells[0];
            delete_tags.execute([run])?;
            for (key, value) in &change.tags {
                insert_tag.execute((run, key, value))?;
            }
        }
    }
    Ok(())
}
