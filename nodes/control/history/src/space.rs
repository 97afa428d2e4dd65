//! Returns the space of removed rows to the file system.

use super::{HistoryError, RunHistory};
use tidegate_store::sqlite;

/// The number of pages that one step releases. Other writes wait for a step.
const STEP_PAGES: u32 = 1000;
/// The number of free pages that are always left for new rows.
const SPARE_PAGES: u64 = 64;

impl RunHistory {
    /// Shrinks the file by a few megabytes if more than a twentieth of it is free. Returns `true` if it has, and should
    /// be called again.
    ///
    /// # Errors
    /// When the database cannot be written.
    pub fn release_space(&self) -> Result<bool, HistoryError> {
        let writer = self.writer();
        let release = || {
            let read = |name| writer.db.pragma_query_value(None, name, |row| row.get::<_, u64>(0));
            let pages = read("page_count")?;
            if read("freelist_count")? <= (pages / 20).max(SPARE_PAGES) {
                return Ok(false);
            }
            sqlite::release_pages(&writer.db, STEP_PAGES)?;
            // The file shrinks only at a checkpoint.
            sqlite::checkpoint(&writer.db, "PASSIVE")?;
            Ok(read("page_count")? < pages)
        };
        Ok(release().map_err(|error| self.inner.readers.wrap_error(error))?)
    }
}
