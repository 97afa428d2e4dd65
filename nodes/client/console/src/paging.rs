//! Lists that the server returns in pages.

use crate::output::note;
use tidegate_api::Page;
use tidegate_client::ClientError;

/// Fetches all pages of a list and returns their items. `get` fetches the page at a cursor.
pub fn all_pages<T>(
    get: &dyn Fn(Option<String>) -> Result<Page<T>, ClientError>,
) -> Result<Vec<T>, ClientError> {
    let Page { mut items, mut next_cursor } = get(None)?;
    while next_cursor.is_some() {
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
