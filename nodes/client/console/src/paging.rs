//! Lists that the server returns in pages, and the progress of long ones.

use crate::output::note;
use indicatif::ProgressBar;
use std::time::{Duration, Instant};
use tidegate_api::Page;
use tidegate_client::ClientError;

/// How long work may take before its progress is shown.
const QUIET_TIME: Duration = Duration::from_millis(500);

/// Counts what has been fetched. Once that takes long, the count is shown on standard error, if that is a terminal. It
/// is erased when the counter is dropped.
pub struct FetchCounter {
    noun: &'static str,
    count: usize,
    started: Instant,
    line: Option<ProgressBar>,
}

impl FetchCounter {
    /// Starts to count. `noun` is in the plural.
    pub fn start(noun: &'static str) -> FetchCounter {
        FetchCounter { noun, count: 0, started: Instant::now(), line: None }
    }

    pub fn add(&mut self, count: usize) {
        self.count += count;
        if self.started.elapsed() >= QUIET_TIME {
            let line = self.line.get_or_insert_with(ProgressBar::new_spinner);
            line.set_message(format!("fetched {} {}", self.count, self.noun));
        }
    }
}

impl Drop for FetchCounter {
    fn drop(&mut self) {
        if let Some(line) = &self.line {
            line.finish_and_clear();
        }
    }
}

/// Fetches all pages of a list and returns their items. `get` fetches the page at a cursor.
pub fn all_pages<T>(
    get: &dyn Fn(Option<String>) -> Result<Page<T>, ClientError>,
) -> Result<Vec<T>, ClientError> {
    let mut counter = FetchCounter::start("entries");
    let Page { mut items, mut next_cursor } = get(None)?;
    while next_cursor.is_some() {
        counter.add(items.len() - counter.count);
        let page = get(next_cursor)?;
        items.extend(page.items);
        next_cursor = page.next_cursor;
    }
    Ok(items)
}

/// Prints how to get the next page, if there is one.
pub fn note_next_page(cursor: &Option<String>) {
    if let Some(cursor) = cursor {
        note(format_args!("there are more entries; continue with --cursor {cursor}"));
    }
}
