//! Recognises files that a program always has open, such as shards of rollouts, so that saves don't wait for them.
//!
//! The evidence is that the program saves several times while such a file, or its successor, stays open.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use tidegate_store::checkpoint::{SavedRole, is_status_name, looks_like_save};

use super::open_files::WriteAccess;

/// How long a file must have been open. One that is written in the background may outlast a few quick updates of others.
const MIN_OPEN: Duration = Duration::from_secs(10);
const MIN_SAVES: usize = 3;

#[derive(Debug)]
struct OpenStream {
    since: Instant,
    /// The newest modification times that the checks have found for each closed file, or series of saves.
    versions: BTreeMap<String, BTreeSet<i64>>,
}

/// Files are identified by their paths without digits.
#[derive(Debug, Default)]
pub(super) struct StreamWatch {
    candidates: BTreeMap<String, OpenStream>,
    roles: BTreeMap<String, SavedRole>,
}

impl StreamWatch {
    pub(super) fn find_role(&self, path: &str) -> Option<SavedRole> {
        self.roles.get(&strip_digits(path)).copied()
    }

    /// Forgets the streams of which `changed` has files, but no open one. Such a file was a slow save after all.
    pub(super) fn forget_closed(&mut self, changed: &[(&str, bool)]) {
        self.roles.retain(|pattern, _| {
            let mut files = changed.iter().filter(|(path, _)| strip_digits(path) == *pattern).peekable();
            files.peek().is_none() || files.any(|(_, is_open)| *is_open)
        });
    }

    /// Records one check, at which the changed files of state are `open`, or `closed` with their modification times.
    pub(super) fn observe(&mut self, now: Instant, open: &[(&str, WriteAccess)], closed: &[(&str, i64)]) {
        // Find the time of the newest version of each closed file. Numbered saves count as versions of one file.
        let mut newest: BTreeMap<String, i64> = BTreeMap::new();
        for &(path, modified) in closed.iter().filter(|(path, _)| !is_status_name(path)) {
            let key = if looks_like_save(path) { strip_digits(path) } else { path.to_owned() };
            newest.entry(key).and_modify(|time| *time = modified.max(*time)).or_insert(modified);
        }

        // A candidate must have been open at every check, and must not be named like a save.
        let open = open.iter().filter(|(path, _)| !looks_like_save(path));
        let open: BTreeMap<String, WriteAccess> =
            open.map(|(path, access)| (strip_digits(path), *access)).collect();
        self.candidates.retain(|pattern, _| open.contains_key(pattern));

        // It is a stream once it has been open for long, while one other file has been saved several times.
        for (pattern, access) in open {
            let stream = self
                .candidates
                .entry(pattern.clone())
                .or_insert_with(|| OpenStream { since: now, versions: BTreeMap::new() });
            for (key, modified) in &newest {
                stream.versions.entry(key.clone()).or_default().insert(*modified);
            }
            if now - stream.since >= MIN_OPEN
                && stream.versions.values().any(|times| times.len() >= MIN_SAVES)
            {
                self.roles.insert(pattern, access.to_lasting_role());
            }
        }
    }
}

fn strip_digits(path: &str) -> String {
    path.replace(|c: char| c.is_ascii_digit(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_a_stream_only_if_it_stays_open_over_several_saves() {
        for (open, closed, role) in [
            ("rollouts_N.rec", "state", Some(SavedRole::Log)),
            ("weights.bin", "status.json", None),
            ("weights.bin", "chunk-N", None),
            ("weights.pt", "state", None),
        ] {
            let (mut watch, start) = (StreamWatch::default(), Instant::now());
            for second in 0..20u32 {
                let [open, closed] = [open, closed].map(|path| path.replace('N', &second.to_string()));
                let now = start + Duration::from_secs(second.into());
                watch.observe(
                    now,
                    &[(open.as_str(), WriteAccess::WriteOnly)],
                    &[(closed.as_str(), second.into())],
                );
            }
            assert_eq!(watch.find_role(&open.replace('N', "99")), role, "{open} beside {closed}");
        }
    }
}
