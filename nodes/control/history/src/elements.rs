//! Queries of a run's ended elements. Elements that were cancelled together share one database row.

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension};
use tidegate_types::event::Ending;
use tidegate_types::ids::{RunId, Slot};
use tidegate_types::time::WallMicros;

use super::query::PAGE;
#[cfg(test)]
use super::query::{HistoryCursor, HistoryPage, integer, page};
use super::rows::{self, ElementRow};
use super::{HistoryError, RunHistory};

impl RunHistory {
    /// Reads one element, if it has ended.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn load_element(&self, slot: Slot) -> Result<Option<ElementRow>, HistoryError> {
        let one = format!("SELECT {} FROM elements WHERE run = ?1 AND element = ?2", rows::ELEMENT_COLUMNS);
        Ok(self.inner.readers.read(|db| {
            let found = db
                .prepare_cached(&one)?
                .query_row((slot.run.0, slot.element), rows::read_element)
                .optional()?;
            match found {
                Some(row) => Ok(Some(row)),
                None => Ok(list_bulk_canceled(db, slot.run, slot.element, 1)?
                    .into_iter()
                    .find(|row| row.element == slot.element)),
            }
        })?)
    }

    /// Lists the ended elements of a run, optionally by ending: up to `limit` after `cursor`, and never more than 1000.
    #[cfg(test)]
    pub(crate) fn list_elements(
        &self,
        run: RunId,
        ending: Option<Ending>,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<ElementRow>, HistoryError> {
        let limit = limit.clamp(1, PAGE);
        let from = cursor.map_or(0, |HistoryCursor(element, _)| element.saturating_add(1));
        let query = format!(
            "SELECT {} FROM elements WHERE run = ?1 AND element >= ?2 AND (?3 IS NULL OR ending = ?3)
             ORDER BY element LIMIT ?4",
            rows::ELEMENT_COLUMNS
        );
        let values = (run.0, integer(from), ending.map(rows::ending_name), limit + 1);
        let together = ending.is_none_or(|ending| ending == Ending::Canceled);
        // Use one transaction, so that both queries see the same state.
        let items = self.inner.readers.read(|db| {
            let transaction = db.unchecked_transaction()?;
            let mut items: Vec<ElementRow> = transaction
                .prepare_cached(&query)?
                .query_map(values, rows::read_element)?
                .collect::<Result<_, _>>()?;
            if together && let Ok(from) = u32::try_from(from) {
                items.extend(list_bulk_canceled(&transaction, run, from, limit as usize + 1)?);
                items.sort_unstable_by_key(|row| row.element);
                items.truncate(limit as usize + 1);
            }
            Ok(items)
        })?;
        Ok(page(items, limit, |row| HistoryCursor(u64::from(row.element), 0)))
    }
}

/// Returns up to `limit` elements, starting at `from`, that were cancelled together and have no row of their own.
fn list_bulk_canceled(
    db: &Connection,
    run: RunId,
    from: u32,
    limit: usize,
) -> rusqlite::Result<Vec<ElementRow>> {
    let mut ranges = db.prepare_cached(
        "SELECT first, past, log_index, ended FROM canceled WHERE run = ?1 AND past > ?2 ORDER BY first",
    )?;
    let mut own =
        db.prepare_cached("SELECT element FROM elements WHERE run = ?1 AND element >= ?2 AND element < ?3")?;
    let mut found = Vec::new();
    let mut ranges = ranges.query((run.0, from))?;
    while let Some(range) = ranges.next()? {
        let first: u32 = range.get(0)?;
        let past: u32 = range.get(1)?;
        let index = range.get(2)?;
        let ended = WallMicros(range.get(3)?);
        let mut first = first.max(from);
        while first < past && found.len() < limit {
            let window = past.min(first.saturating_add(PAGE));
            let own: BTreeSet<u32> =
                own.query_map((run.0, first, window), |row| row.get(0))?.collect::<Result<_, _>>()?;
            let elements = (first..window).filter(|element| !own.contains(element));
            found.extend(elements.take(limit - found.len()).map(|element| ElementRow {
                element,
                index,
                ended,
                ending: Ending::Canceled,
                fence: None,
                reason: None,
            }));
            first = window;
        }
    }
    Ok(found)
}
