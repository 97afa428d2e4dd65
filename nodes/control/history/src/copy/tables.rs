//! The tables that are copied, and the order of their changes.

use rusqlite::{Connection, Row, Rows};
use serde::{Deserialize, Serialize};

use super::cell::Cell;
use tidegate_wire::history::RowPosition;

/// A table that is copied.
pub(super) struct CopiedTable {
    pub(super) name: &'static str,
    /// The columns to sort by: the log entry that last changed a row, then the row's key.
    order: &'static [&'static str],
    pub(super) columns: &'static [Column],
}

/// A column: its name, its type, and whether it may be NULL.
pub(super) struct Column(pub(super) &'static str, pub(super) ColumnKind, pub(super) bool);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnKind {
    Integer,
    Text,
    Bytes,
}

use ColumnKind::{Bytes, Integer, Text};

/// The index of the table `gone` in [`TABLES`].
pub(super) const GONE: u8 = 0;
/// The index of the table `runs` in [`TABLES`].
pub(super) const RUNS: u8 = 1;

/// The tables in the order in which the changes of one log entry are sent. Removed rows must come first.
pub(super) const TABLES: [CopiedTable; 10] = [
    CopiedTable {
        name: "gone",
        order: &["changed", "run", "element"],
        columns: &[
            Column("changed", Integer, false),
            Column("run", Integer, false),
            Column("element", Integer, false),
        ],
    },
    CopiedTable {
        name: "runs",
        order: &["changed", "run"],
        columns: &[
            Column("run", Integer, false),
            Column("log_index", Integer, false),
            Column("workspace", Text, false),
            Column("name", Text, false),
            Column("experiment", Text, false),
            Column("pool", Text, false),
            Column("display_name", Text, true),
            Column("elements", Integer, false),
            Column("submit", Bytes, false),
            Column("submitted", Integer, false),
            Column("started", Integer, true),
            Column("ended", Integer, true),
            Column("ending", Text, true),
            Column("cancel_requested", Integer, false),
            Column("completed", Integer, false),
            Column("failed", Integer, false),
            Column("canceled", Integer, false),
            Column("changed", Integer, false),
        ],
    },
    CopiedTable {
        name: "attempts",
        order: &["changed", "fence"],
        columns: &[
            Column("fence", Integer, false),
            Column("log_index", Integer, false),
            Column("run", Integer, false),
            Column("element", Integer, false),
            Column("attempt", Integer, false),
            Column("node", Integer, false),
            Column("placed", Integer, false),
            Column("ended", Integer, true),
            Column("reason", Text, true),
            Column("report", Bytes, true),
            Column("changed", Integer, false),
        ],
    },
    CopiedTable {
        name: "elements",
        order: &["log_index", "run", "element"],
        columns: &[
            Column("run", Integer, false),
            Column("element", Integer, false),
            Column("log_index", Integer, false),
            Column("ended", Integer, false),
            Column("ending", Text, false),
            Column("fence", Integer, true),
            Column("reason", Text, true),
        ],
    },
    CopiedTable {
        name: "canceled",
        order: &["changed", "run", "first"],
        columns: &[
            Column("run", Integer, false),
            Column("first", Integer, false),
            Column("past", Integer, false),
            Column("log_index", Integer, false),
            Column("ended", Integer, false),
            Column("changed", Integer, false),
        ],
    },
    CopiedTable {
        name: "events",
        order: &["log_index", "position"],
        columns: &[
            Column("log_index", Integer, false),
            Column("position", Integer, false),
            Column("wall", Integer, false),
            Column("run", Integer, true),
            Column("node", Integer, true),
            Column("what", Bytes, false),
        ],
    },
    CopiedTable {
        name: "checkpoints",
        order: &["log_index", "run", "element"],
        columns: &[
            Column("run", Integer, false),
            Column("element", Integer, false),
            Column("log_index", Integer, false),
            Column("wall", Integer, false),
            Column("content", Bytes, false),
        ],
    },
    CopiedTable {
        name: "tracked",
        order: &["changed", "id"],
        columns: &[
            Column("id", Integer, false),
            Column("workspace", Text, false),
            Column("kind", Integer, false),
            Column("key", Text, false),
            Column("experiment", Text, false),
            Column("name", Text, false),
            Column("user", Text, false),
            Column("owner", Text, false),
            Column("status", Text, false),
            Column("started", Integer, false),
            Column("ended", Integer, true),
            Column("deleted", Integer, false),
            Column("location", Text, false),
            Column("job", Integer, true),
            Column("element", Integer, true),
            Column("fence", Integer, true),
            Column("changed", Integer, false),
        ],
    },
    CopiedTable {
        name: "tracked_values",
        order: &["changed", "id"],
        columns: &[
            Column("id", Integer, false),
            Column("item", Integer, false),
            Column("kind", Integer, false),
            Column("key", Text, false),
            Column("attempt", Integer, false),
            Column("changed", Integer, false),
            Column("data", Bytes, true),
        ],
    },
    CopiedTable {
        name: "tracked_points",
        order: &["changed", "id"],
        columns: &[
            Column("id", Integer, false),
            Column("item", Integer, false),
            Column("metric", Integer, false),
            Column("attempt", Integer, false),
            Column("first_step", Integer, false),
            Column("last_step", Integer, false),
            Column("first_time", Integer, false),
            Column("last_time", Integer, false),
            Column("changed", Integer, false),
            Column("data", Bytes, false),
        ],
    },
];

impl CopiedTable {
    fn names(&self) -> String {
        self.columns.iter().map(|Column(name, ..)| *name).collect::<Vec<_>>().join(", ")
    }

    /// Returns the SQL query for the sorted rows after the position `?1, ?2, ?3`. It selects three columns for the
    /// position, then the table's own.
    pub(super) fn select(&self) -> String {
        let order = self.order.join(", ");
        // A position has two key columns after the log index. If the table's key has one column, the second is 0.
        let position = if self.order.len() == 2 { format!("{order}, 0") } else { order.clone() };
        format!(
            "SELECT {position}, {} FROM {} WHERE ({position}) > (?1, ?2, ?3) ORDER BY {order}",
            self.names(),
            self.name
        )
    }

    /// Returns the SQL statement that inserts a row or replaces the one with the same key.
    pub(super) fn insert(&self) -> String {
        let values: Vec<String> = (1..=self.columns.len()).map(|number| format!("?{number}")).collect();
        format!("INSERT OR REPLACE INTO {} ({}) VALUES ({})", self.name, self.names(), values.join(", "))
    }
}

/// A changed row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowChange {
    /// The table's index in [`TABLES`].
    pub(super) table: u8,
    pub(super) cells: Vec<Cell>,
    /// The tags of a run; empty for other tables.
    pub(super) tags: Vec<(String, Option<String>)>,
}

/// Calls `visit` for the changes after `from`, in order, until it returns false. Skips records of removed rows before the
/// log entry `base`. Returns whether all changes were visited.
pub(super) fn read_changes(
    db: &Connection,
    from: RowPosition,
    base: u64,
    mut visit: impl FnMut(RowPosition, RowChange) -> bool,
) -> rusqlite::Result<bool> {
    let mut statements =
        TABLES.iter().map(|table| db.prepare_cached(&table.select())).collect::<Result<Vec<_>, _>>()?;
    let mut tables = Vec::with_capacity(TABLES.len());
    for (table, statement) in (0_u8..).zip(&mut statements) {
        let mut after = from.in_table(table);
        if table == GONE {
            after = after.max((i64::try_from(base).unwrap_or(i64::MAX), i64::MIN, i64::MIN));
        }
        let mut rows = statement.query(after)?;
        let head = next(&mut rows, table)?;
        tables.push((rows, head));
    }
    let mut tags = db.prepare_cached("SELECT key, value FROM tags WHERE run = ?1 ORDER BY key")?;
    // Merge the tables by always taking the row with the smallest position.
    while let Some((rows, head)) = tables
        .iter_mut()
        .filter(|(_, head)| head.is_some())
        .min_by_key(|(_, head)| head.as_ref().map(|(at, _)| *at))
        && let Some((at, mut change)) = head.take()
    {
        if change.table == RUNS {
            change.tags = tags
                .query_map([&change.cells[0]], |row| Ok((row.get(0)?, row.get(1)?)))?
                .collect::<Result<_, _>>()?;
        }
        *head = next(rows, change.table)?;
        if !visit(at, change) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn next(rows: &mut Rows<'_>, table: u8) -> rusqlite::Result<Option<(RowPosition, RowChange)>> {
    let Some(row) = rows.next()? else { return Ok(None) };
    let at = RowPosition { changed: row.get(0)?, table, key: (row.get(1)?, row.get(2)?) };
    let cells = (3..3 + TABLES[usize::from(table)].columns.len()).map(|column| cell(row, column));
    Ok(Some((at, RowChange { table, cells: cells.collect::<Result<_, _>>()?, tags: Vec::new() })))
}

fn cell(row: &Row<'_>, column: usize) -> rusqlite::Result<Cell> {
    Cell::of(row.get_ref(column)?)
}
