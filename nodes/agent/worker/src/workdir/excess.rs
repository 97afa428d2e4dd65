//! Chooses what is left out of a working directory that is larger than its job's `keep_files`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use tidegate_types::{action::quoted_path, sorting::CompactSort};

use super::{WrittenEntry, is_output};

/// The most entries that one stored directory can have, less some for a checkpoint's own.
const MAX_ENTRIES: usize = 199_000;
/// The number of paths that a message names.
const NAMED: usize = 5;

/// The files that are not stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Excess {
    /// A few paths that contain all the files, the largest first, with their bytes. Those of directories end with `/`.
    pub(crate) parts: Vec<(String, u64)>,
    /// The limit that they exceed, or `None` if they are too many for one stored directory.
    limit: Option<u64>,
    /// The limit under which all files would be stored.
    needed: u64,
}

#[derive(Default, Clone, Copy)]
struct Amount {
    bytes: u64,
    entries: usize,
}

/// Removes from `written` what exceeds `keep_bytes`. Loose files and the smaller directories stay, because a model is
/// normally among those, and a data set or a heap of samples is not.
pub(super) fn take(written: &mut Vec<WrittenEntry>, keep_bytes: u64) -> Option<Excess> {
    let mut groups: BTreeMap<&str, Amount> = BTreeMap::new();
    for entry in written.iter().filter(|entry| !is_output(&entry.path)) {
        let amount = groups.entry(find_group(entry)).or_default();
        amount.bytes += if entry.found.is_file() { entry.found.version.size } else { 0 };
        amount.entries += 1;
    }
    let needed: u64 = groups.values().map(|amount| amount.bytes).sum();
    if needed <= keep_bytes && written.len() <= MAX_ENTRIES {
        return None;
    }

    let outputs = written.len() - groups.values().map(|amount| amount.entries).sum::<usize>();
    let mut room = Amount { bytes: keep_bytes, entries: MAX_ENTRIES.saturating_sub(outputs) };
    let directories: BTreeSet<&str> =
        written.iter().filter(|entry| entry.found.is_dir()).map(|entry| entry.path.as_str()).collect();
    let mut groups = Vec::from_iter(groups);
    groups.compact_sort_by_key(|(path, amount)| (directories.contains(path), amount.bytes));
    let mut dropped = BTreeSet::new();
    let mut parts = BTreeMap::new();
    for (path, amount) in groups {
        if amount.bytes <= room.bytes && amount.entries <= room.entries {
            room = Amount { bytes: room.bytes - amount.bytes, entries: room.entries - amount.entries };
            continue;
        }
        dropped.insert(path.to_owned());
        let suffix = if directories.contains(path) { "/" } else { "" };
        parts.insert(format!("{path}{suffix}"), amount.bytes);
    }

    written.retain(|entry| is_output(&entry.path) || !dropped.contains(find_group(entry)));
    let limit = (needed > keep_bytes).then_some(keep_bytes);
    (!parts.is_empty()).then(|| Excess { parts: summarize(parts), limit, needed })
}

/// Returns the path of what `entry` is kept or dropped with: a directory with its own files, or a loose file alone.
fn find_group(entry: &WrittenEntry) -> &str {
    match entry.path.rsplit_once('/') {
        Some((directory, _)) if !entry.found.is_dir() => directory,
        _ => &entry.path,
    }
}

/// Replaces the deepest directories by their parents, until few are left.
fn summarize(mut parts: BTreeMap<String, u64>) -> Vec<(String, u64)> {
    let depth = |path: &str| path.matches('/').count();
    while let Some(deepest) = parts.keys().map(|path| depth(path)).max()
        && deepest > 1
        && parts.len() > NAMED
    {
        for (mut path, bytes) in std::mem::take(&mut parts) {
            if let Some((end, _)) = path.match_indices('/').nth(deepest - 2) {
                path.truncate(end + 1);
            }
            *parts.entry(path).or_default() += bytes;
        }
    }
    let mut parts = Vec::from_iter(parts);
    parts.compact_sort_by_key(|(_, bytes)| Reverse(*bytes));
    parts
}

impl Excess {
    /// Says what is too much, and how the owner of `run` has it stored or ignored.
    pub(crate) fn describe(&self, run: &str) -> String {
        let named =
            self.parts.iter().take(NAMED).map(|(path, bytes)| format!("`{path:.200}` ({})", size(*bytes)));
        let more = (self.parts.len() > NAMED).then(|| format!("and {} more", self.parts.len() - NAMED));
        let names = named.chain(more).collect::<Vec<_>>().join(", ");
        let largest = self.parts[0].0.trim_end_matches('/');
        let scratch = format!("`tidegate run set {run} scratch={}`", quoted_path(Path::new(largest)));
        match self.limit {
            Some(limit) => format!(
                "the working directory has more than the {} of `keep_files`, so this is not stored: {names}; \
                 `tidegate run set {run} keep_files={}Gi` stores it, and {scratch} says that it is not needed",
                size(limit),
                (self.needed + self.needed / 4).div_ceil(1 << 30)
            ),
            None => format!(
                "the working directory has more than {MAX_ENTRIES} files, so this is not stored: {names}; write them \
                 into an archive, or say with {scratch} that they are not needed"
            ),
        }
    }
}

pub(crate) fn size(bytes: u64) -> String {
    let unit = [("GiB", 30), ("MiB", 20), ("KiB", 10)].into_iter().find(|(_, bits)| bytes >> bits > 0);
    unit.map_or(format!("{bytes} B"), |(name, bits)| {
        format!("{:.1} {name}", bytes as f64 / f64::from(1_u32 << bits))
    })
}
