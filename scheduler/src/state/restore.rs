//! Prepares a state that was read from a backup or from a copied folder, before a controller starts on it.
//!
//! The original cluster kept running after the copy was made, so workers have seen terms, fences and node ids that the
//! copy does not have. There is no way to know how far the original got, and a backup may be restored twice. All three
//! counters therefore restart from values derived from the wall clock, at rates that no cluster sustains.

use super::State;
use crate::command::Outcome;
use crate::consensus::{Members, SnapshotPoint};
use crate::controllers::{Controller, ControllerCard, DesiredRole};
use crate::ids::ControllerId;
use crate::page_map::PageMap;
use crate::time::WallMicros;
use crate::version;

/// The start of 2020. Counted from here, fences stay below 2^53 for forty years, so JSON readers keep them exact.
const BEGIN: WallMicros = WallMicros(1_577_836_800_000_000);
/// The wall-clock microseconds per skipped term and log entry, which is a hundred of each a second.
const MICROS_PER_ENTRY: u64 = 10_000;
/// The wall-clock microseconds per skipped node id, which is one node a second.
const MICROS_PER_NODE: u64 = 1_000_000;

impl State {
    /// Returns `true` if the cluster was restored and has not taken over yet. Until then it touches no worker and no
    /// VM.
    pub fn is_standby(&self) -> bool {
        self.is_standby
    }

    /// Returns the index of the last entry before the latest restore, and that of the first entry after it. Entries
    /// between them belong to the original cluster. Both are 0 if there was no restore.
    pub fn skipped_entries(&self) -> (u64, u64) {
        self.skipped
    }

    /// Replaces all controllers with a single new one, and returns its id.
    pub fn found_again(&mut self, takes_over: bool) -> ControllerId {
        self.next_controller += 1;
        let id = ControllerId(self.next_controller);
        let card = ControllerCard { supports: version::NEWEST, ..ControllerCard::default() };
        self.controllers = PageMap::default();
        self.controllers.insert(id, Controller { card, wish: DesiredRole::Voter, replaces: None });

        self.raise_version(version::NEWEST);
        self.is_standby = !takes_over;

        let nodes = self.machines.nodes().map(|(node, _)| node);
        let absent = nodes.filter(|node| self.is_own_machine(*node)).collect();
        self.machines.absent = absent;
        id
    }

    pub(super) fn take_over(&mut self) -> Outcome {
        self.is_standby = false;
        Outcome::Done
    }

    /// Skips all terms, log indexes and node ids that the original cluster can have used until `wall`.
    ///
    /// Returns the position of a snapshot of this state, from which the only controller, `id`, continues. `term` is the
    /// last term that the copy knows.
    pub fn skip_used_numbers(&mut self, id: ControllerId, term: u64, wall: WallMicros) -> SnapshotPoint {
        let passed = wall.max(self.wall).0.saturating_sub(BEGIN.0);
        let entries = passed / MICROS_PER_ENTRY;
        self.skipped = (self.applied, entries.max(self.applied + 1));
        self.applied = self.skipped.1;
        self.next_node = self.next_node.max(passed / MICROS_PER_NODE);
        SnapshotPoint { index: self.applied, term: entries.max(term + 1), members: Members::of(&[id.0]) }
    }
}
