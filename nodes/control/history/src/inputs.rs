//! Indexes the literal inputs of jobs, which count as parameters of their tracked runs.
//!
//! Inputs have rows among a job's tags, under a prefix, so copies and removals of history carry them along. They are not written
//! to the tracked run, because its program may log a parameter of the same name with another value.

use std::collections::BTreeMap;

use rusqlite::Connection;
use serde_json::value::RawValue;
use tidegate_types::ids::RunId;
use tidegate_types::job::Submit;

use super::labels;
use super::rows::unpack;
use tidegate_store::BlobStore;

/// The prefix of an input's key in the table `tags`.
pub(crate) const INPUT_PREFIX: &str = "tidegate.input.";
/// An SQL condition for the rows of `tags` that are inputs. `/` follows `.`, so this is a range of the primary key.
pub(crate) const IS_INPUT: &str = "(key > 'tidegate.input.' AND key < 'tidegate.input/')";

/// Returns the tag rows for the `inputs` of a job. Files and directories get none.
pub(crate) fn derive_tags(inputs: &RawValue) -> Vec<(String, Option<String>)> {
    let inputs: BTreeMap<String, &RawValue> = serde_json::from_str(inputs.get()).unwrap_or_default();
    let to_tag = |(name, value)| Some((format!("{INPUT_PREFIX}{name}"), Some(format_literal(value)?)));
    inputs.into_iter().filter_map(to_tag).collect()
}

/// Returns the text of a literal input, or `None` for other values. Numbers keep their digits, and booleans are spelled
/// as the command receives them. A text that may contain a password becomes `****`.
fn format_literal(value: &RawValue) -> Option<String> {
    let json = value.get();
    let text: String = match json {
        "true" => "True".to_owned(),
        "false" => "False".to_owned(),
        _ if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => json.to_owned(),
        _ => serde_json::from_str(json).ok()?,
    };
    // Mask URLs that may contain a password before indexing. Masking only responses would let filters guess it one
    // character at a time.
    let has_user = text.contains("://") && text.contains('@');
    let has_query = text.contains(['?', '&']) && text.contains('=');
    Some(if has_user || has_query { "****".to_owned() } else { text })
}

/// Returns the names and values of the literal inputs of `job`, sorted by name.
pub(crate) fn load_inputs(db: &Connection, job: RunId) -> rusqlite::Result<Vec<(String, String)>> {
    db.prepare_cached(&format!(
        "SELECT substr(key, ?2), coalesce(value, '') FROM tags WHERE run = ?1 AND {IS_INPUT} ORDER BY key"
    ))?
    .query_map((job.0, INPUT_PREFIX.len() + 1), |row| row.try_into())?
    .collect()
}

/// Indexes the jobs that a release without this index has recorded. It does so once for each database.
pub(crate) fn backfill(db: &mut Connection, blobs: &BlobStore) -> rusqlite::Result<()> {
    if db.prepare("SELECT 1 FROM backfills WHERE name = 'inputs'")?.exists([])? {
        return Ok(());
    }
    let transaction = db.transaction()?;
    index_all_jobs(&transaction, blobs)?;
    transaction.execute("INSERT INTO backfills (name) VALUES ('inputs')", [])?;
    transaction.commit()
}

fn index_all_jobs(db: &Connection, blobs: &BlobStore) -> rusqlite::Result<()> {
    let mut insert = db.prepare("INSERT OR IGNORE INTO tags (run, key, value) VALUES (?1, ?2, ?3)")?;
    let mut query = db.prepare("SELECT run, submit FROM runs")?;
    let mut rows = query.query([])?;
    while let Some(row) = rows.next()? {
        let run: u64 = row.get(0)?;
        let body = blobs.get(&unpack::<Submit>(row, 1)?.digest.into()).unwrap_or_else(|error| {
            tracing::warn!(run, %error, "a job cannot be read, so its inputs do not become parameters");
            None
        });
        let tags = labels::read(&body.unwrap_or_default()).tags;
        for (key, value) in tags.iter().filter(|(key, _)| key.starts_with(INPUT_PREFIX)) {
            insert.execute((run, key, value))?;
        }
    }
    Ok(())
}
