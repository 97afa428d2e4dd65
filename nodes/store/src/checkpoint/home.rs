//! Merges what a session has changed into a person's home.
//!
//! The merge has three sides: the home, the session's files, and the *base*, which is the session's files as they were last
//! merged. It never drops a version that the session has not seen.

use std::collections::BTreeMap;

use super::{CheckpointRecord, CheckpointSave, OTHER_RUN, SaveStatus, SavedEntry};
use crate::TreeKind;
use crate::beneath::split;

/// The bytes of a name's parts that the name of a conflicting copy keeps, which leaves it below the limit of 255.
const MAX_STEM_BYTES: usize = 130;
const MAX_EXTENSION_BYTES: usize = 20;
const MAX_SESSION_BYTES: usize = 60;

/// The entries of a home or of a session's directory, by path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HomeFiles(BTreeMap<String, SavedEntry>);

/// A file that two sessions have changed. The version of the one that was merged later is at `copy`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HomeConflict {
    pub path: String,
    pub copy: String,
}

impl HomeFiles {
    /// Takes the directory of `snapshot`, whose contents the controllers must have.
    pub fn from_snapshot(snapshot: CheckpointSave) -> Self {
        let entries = snapshot.entries.into_iter().filter(SavedEntry::is_in_directory).map(|entry| {
            let entry = SavedEntry { writer: OTHER_RUN, object: None, origin: None, replaced: None, ..entry };
            (entry.path.clone(), entry)
        });
        Self(entries.collect())
    }

    pub fn to_snapshot(&self) -> CheckpointSave {
        let entries = self.0.values().cloned().collect();
        CheckpointSave { entries, status: SaveStatus::Settled, ..CheckpointSave::default() }
    }

    /// Returns the record in which a home is stored, and from which a session starts.
    pub fn to_record(&self) -> CheckpointRecord {
        CheckpointRecord {
            saves: vec![self.to_snapshot()],
            is_session: true,
            last_number: Some(0),
            ..CheckpointRecord::default()
        }
    }

    /// Returns the path and the size of each regular file.
    pub fn list_sizes(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.values().filter_map(|entry| Some((entry.path.as_str(), entry.content()?.1)))
    }

    /// Removes `path` and all that is below it. Returns `false` if there is no such entry.
    pub fn remove(&mut self, path: &str) -> bool {
        let prefix = format!("{path}/");
        self.0.retain(|other, _| !other.starts_with(&prefix));
        self.0.remove(path).is_some()
    }

    /// Applies the changes from `base` to `changed`, which the session `session` has made. Returns the new conflicts.
    pub fn merge(&mut self, base: &Self, changed: &Self, session: &str) -> Vec<HomeConflict> {
        // Go backwards, so that a directory comes after its content.
        for (path, before) in base.0.iter().rev() {
            let is_directory = before.kind == TreeKind::Dir;
            let is_gone = changed.0.get(path).is_none_or(|now| (now.kind == TreeKind::Dir) != is_directory);
            if is_gone && self.find_kind(path) == Some(&before.kind) && !self.has_entries_below(path) {
                self.0.remove(path);
            }
        }

        let mut conflicts = Vec::new();
        for (path, entry) in &changed.0 {
            let before = base.0.get(path);
            match before {
                Some(before) if before.kind == entry.kind => {
                    // A file that was only touched is no reason for a conflict, or to undo a deletion.
                    let own = self.0.get_mut(path).filter(|own| own.kind == entry.kind);
                    if let Some(own) = own.filter(|own| own.modified == before.modified) {
                        own.modified = entry.modified;
                    }
                }
                _ => self.place(entry, before.map(|before| &before.kind), session, &mut conflicts),
            }
        }
        conflicts
    }

    fn find_kind(&self, path: &str) -> Option<&TreeKind> {
        self.0.get(path).map(|entry| &entry.kind)
    }

    fn has_entries_below(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        self.0.range(prefix.clone()..).next().is_some_and(|(other, _)| other.starts_with(&prefix))
    }

    /// Adds `entry`, which replaces `before` in the session, with the directories above it.
    fn place(
        &mut self,
        entry: &SavedEntry,
        before: Option<&TreeKind>,
        session: &str,
        conflicts: &mut Vec<HomeConflict>,
    ) {
        let mut placed = String::new();
        let mut names = entry.path.split('/').peekable();
        while let Some(name) = names.next() {
            let is_last = names.peek().is_none();
            let kind = if is_last { &entry.kind } else { &TreeKind::Dir };
            let replaced = before.filter(|before| is_last && **before != TreeKind::Dir);
            let wanted = if placed.is_empty() { name.to_owned() } else { format!("{placed}/{name}") };

            placed.clone_from(&wanted);
            let mut number = 0;
            while self.find_kind(&placed).is_some_and(|found| found != kind && Some(found) != replaced) {
                number += 1;
                placed = name_copy(&wanted, session, number);
            }
            if number > 0 && !self.0.contains_key(&placed) {
                conflicts.push(HomeConflict { path: wanted, copy: placed.clone() });
            }
            if is_last || !self.0.contains_key(&placed) {
                let added = SavedEntry { path: placed.clone(), kind: kind.clone(), ..entry.clone() };
                self.0.insert(placed.clone(), added);
            }
        }
    }
}

/// Returns a warning if a home with this many `bytes` is near its `limit`, or above it.
///
/// It names the difference, because the two sizes would look equal once they are rounded.
pub fn warn_of_home_size(bytes: u64, limit: u64, format_size: fn(u64) -> String) -> Option<String> {
    if bytes < limit - limit / 5 {
        return None;
    }
    let difference = format_size(bytes.abs_diff(limit));
    let state = if bytes > limit {
        format!("is {difference} over its limit of {}", format_size(limit))
    } else {
        format!("is nearly full, with {difference} left of {}", format_size(limit))
    };
    Some(format!("your home {state}; above the limit, all files are stored, but no new session starts"))
}

/// Names the copy of `path` that holds the version of `session`, such as `thesis (from monday).ipynb`.
fn name_copy(path: &str, session: &str, number: u32) -> String {
    let name = split(path).1;
    let directory = &path[..path.len() - name.len()];
    let dot = name.rfind('.').filter(|dot| *dot > 0 && name.len() - dot <= MAX_EXTENSION_BYTES);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let stem = &stem[..stem.floor_char_boundary(MAX_STEM_BYTES)];
    let session = &session[..session.floor_char_boundary(MAX_SESSION_BYTES)];
    let suffix = if number > 1 { format!(" {number}") } else { String::new() };
    format!("{directory}{stem} (from {session}{suffix}){extension}")
}

#[cfg(test)]
mod tests;
