//! Decides which snapshots a record keeps: the newest, and one for each of the last saves.

use std::collections::BTreeSet;

use super::{CheckpointRecord, CheckpointSave};

/// The number of saves that are kept by default.
pub(super) const KEPT: usize = 2;
/// The most saves that a job can keep.
const MAX_KEPT: usize = 20;

impl CheckpointRecord {
    pub(super) fn count_kept_saves(&self) -> usize {
        self.keep.map_or(KEPT, |keep| (keep as usize).clamp(1, MAX_KEPT))
    }

    pub(super) fn forget_old_snapshots(&mut self) {
        let last_whole = self.all().position(|save| self.is_whole(save)).filter(|_| !self.is_final);
        let is_distributed = self.instances > 1;
        let needs_one = self.is_final && !is_distributed && self.keep.is_none();
        let wanted = if needs_one { 1 } else { self.count_kept_saves() };
        // Other instances may be one save behind.
        let is_ahead = is_distributed && self.is_whole_part(&self.saves[0]);
        let numbered = self.find_last_saves(wanted + usize::from(is_ahead));
        // A program whose saves are not recognised can still go back to its previous snapshot.
        let recent = if numbered.len() < wanted.min(KEPT) {
            wanted.min(KEPT) + usize::from(is_distributed || !self.is_final && last_whole != Some(0))
        } else {
            1
        };
        let needed: BTreeSet<usize> = numbered.into_iter().chain(last_whole).collect();
        // Keep all earlier saves until this attempt has saved, because it may still have to fall back to one.
        if self.is_final || self.has_saved() {
            let repeats_start = self.saves.last().is_some_and(|oldest| oldest.last_written_at().is_none());
            let own = self.saves.len() - usize::from(repeats_start && !self.is_final);
            let inherited = needed.last().map_or(0, |index| (index + 1).saturating_sub(self.saves.len()));
            self.earlier.truncate(recent.saturating_sub(own).max(inherited));
            self.set_aside = None;
        }
        let saves = std::mem::take(&mut self.saves).into_iter().enumerate();
        let saves = saves.filter(|(index, _)| *index < recent || needed.contains(index));
        self.saves = saves.map(|(_, save)| save).collect();
    }

    /// Returns the positions, among all snapshots, of those that stand for the last `count` saves.
    ///
    /// A small file that changes between two saves may end the first, as `latest` does, or begin the second. It is
    /// attributed to the nearer one, so the newest save keeps its first snapshot until the next is known.
    fn find_last_saves(&self, count: usize) -> Vec<usize> {
        let is_final = |index: usize| self.is_final && index == 0;
        let whole =
            self.all().enumerate().filter(|(index, save)| is_final(*index) || self.is_whole_part(save));
        let whole: Vec<(usize, &CheckpointSave)> = whole.collect();
        let mut positions = Vec::new();
        let mut next_written: Option<i64> = None;
        for group in whole.chunk_by(|newer, older| newer.1.number() == older.1.number()).take(count) {
            let Some(mark) = &group[0].1.mark else { break };
            let halfway = next_written.filter(|_| mark.is_own()).map(|next| next.midpoint(mark.written));
            let nearer =
                group.iter().find(|(index, save)| is_final(*index) || save.last_written_at() < halfway);
            let first = group.iter().rfind(|(_, save)| save.mark.as_ref() == Some(mark));
            positions.extend(nearer.or(first).map(|(index, _)| *index));
            next_written = Some(mark.first_written);
        }
        positions
    }
}
