//! Selects the files that an `MLTable` names, for the modes `eval_mount` and `eval_download`.

use std::collections::BTreeSet;

use crate::diagnostics::error::SpecError;
use crate::reader::fields::Field;
use crate::reader::load::decode_source;
use crate::reader::tree::parse_yaml;

/// The name of the file that makes a folder a table.
pub const TABLE_FILE: &str = "MLTable";

#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error(
        "the directory has no file `MLTable` of at most {} bytes; add it, or use the mode `ro_mount`",
        crate::FILE_LIMIT
    )]
    NoFile,
    #[error("{0}")]
    Yaml(#[from] SpecError),
    #[error(
        "MLTable: `paths` must be a list of `file:`, `folder:` or `pattern:`, such as `- file: ./data.csv`"
    )]
    Paths,
    #[error(
        "MLTable: `{0:.300}` is outside of its directory; move the data there, or name it as an input of its own"
    )]
    Outside(String),
    #[error("MLTable: there is no file at `{0:.300}`; check the path, and that no ignore file leaves it out")]
    Missing(String),
}

/// Returns those of a folder's `files` that its MLTable, `definition`, names. The result also has the `MLTable` file
/// itself and the folders above the files.
///
/// # Errors
/// When the definition cannot be read, or one of its paths names no file of the folder.
pub fn select_table_files(definition: Vec<u8>, files: &[&str]) -> Result<BTreeSet<String>, TableError> {
    let source = decode_source(TABLE_FILE, &definition)?;
    let keys = Field::root(&parse_yaml(&source)?, &source).object()?;
    let entries = keys.get("paths").and_then(|paths| paths.as_array()).filter(|paths| !paths.is_empty());
    let mut files = files.to_vec();
    files.sort_unstable();
    let mut kept = BTreeSet::from([TABLE_FILE.to_owned()]);
    for entry in entries.ok_or(TableError::Paths)? {
        let written = ["file", "folder", "pattern"].iter().find_map(|key| entry[*key].as_str());
        let written = written.ok_or(TableError::Paths)?;
        let mut parts: Vec<&str> = written.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if written.contains("://") || written.starts_with('/') || parts.contains(&"..") {
            return Err(TableError::Outside(written.to_owned()));
        }
        // A table may list each of many files, so compare only the files that start with the pattern's literal prefix.
        let plain = parts.join("/");
        let start = plain.split(['*', '?']).next().unwrap_or_default();
        parts.push("**");
        let near = files[files.partition_point(|file| *file < start)..]
            .iter()
            .copied()
            .take_while(|file| file.starts_with(start));
        let found: Vec<&str> = near.filter(|file| is_match(&parts, file)).collect();
        if found.is_empty() {
            return Err(TableError::Missing(written.to_owned()));
        }
        for file in found {
            kept.extend(file.match_indices('/').map(|(end, _)| file[..end].to_owned()));
            kept.insert(file.to_owned());
        }
    }
    Ok(kept)
}

/// Returns `true` if `path` matches the components of `pattern`. `**` matches any number of names; within a name, `*`
/// matches any characters and `?` matches one.
fn is_match(pattern: &[&str], path: &str) -> bool {
    let chars = |text: &str| text.chars().collect::<Vec<_>>();
    let is_name = |part: &&str, name: &&str| {
        fits(&chars(part), &chars(name), &'*', |wanted, c| *wanted == '?' || wanted == c)
    };
    fits(pattern, &path.split('/').collect::<Vec<_>>(), &"**", is_name)
}

/// Returns `true` if `text` matches `pattern`, in which `any` is a wildcard for any sequence. Backtracks only to the
/// last `any`, so no pattern takes exponential time.
fn fits<T: PartialEq>(pattern: &[T], text: &[T], any: &T, is_same: impl Fn(&T, &T) -> bool) -> bool {
    let mut at = 0;
    let mut read = 0;
    // The backtracking point: the pattern position after the last wildcard, and the current end of the text that it
    // matches.
    let mut backtrack: Option<(usize, usize)> = None;
    while read < text.len() {
        match (pattern.get(at), backtrack) {
            (Some(part), _) if part == any => {
                at += 1;
                backtrack = Some((at, read));
            }
            (Some(part), _) if is_same(part, &text[read]) => {
                at += 1;
                read += 1;
            }
            (_, Some((after, from))) => {
                at = after;
                read = from + 1;
                backtrack = Some((at, read));
            }
            (_, None) => return false,
        }
    }
    pattern[at..].iter().all(|part| part == any)
}
