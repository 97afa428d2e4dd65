//! The newest two snapshots on a disk. Faults damage their bytes, and a checksum finds the damage, as in
//! the real file.

use tidegate_scheduler::consensus::SnapshotPoint;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_sim_base::Random;

/// The number of snapshots that are kept: the newest, and the one before it in case the newest is damaged.
const KEPT: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFlaw {
    /// The end of the snapshot is missing.
    Truncated,
    /// A bit was flipped.
    BitFlipped,
    /// The file is missing, and the snapshot before it is older than the log.
    Missing,
}

#[derive(Clone, Debug)]
pub struct StoredSnapshot {
    /// The snapshot's position in the log.
    pub point: SnapshotPoint,
    /// The bytes that can be read; they may be damaged.
    pub image: Vec<u8>,
    /// The length in bytes of what was written. `sum` is its checksum.
    len: usize,
    sum: u64,
}

/// A snapshot that was refused as damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedSnapshot {
    /// The bytes that can be read.
    pub image: Vec<u8>,
    /// Whether the end of the snapshot is missing.
    pub cut_short: bool,
}

impl StoredSnapshot {
    pub fn new(point: SnapshotPoint, image: Vec<u8>) -> StoredSnapshot {
        StoredSnapshot { len: image.len(), sum: checksum(&image), point, image }
    }

    /// Returns `true` if the bytes still have the length and checksum with which they were written.
    pub fn is_whole(&self) -> bool {
        self.image.len() == self.len && checksum(&self.image) == self.sum
    }
}

/// Returns the FNV-1a hash of `bytes`.
fn checksum(bytes: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// The stored snapshots, oldest first.
#[derive(Debug, Default)]
pub(super) struct StoredSnapshots(Vec<StoredSnapshot>);

impl StoredSnapshots {
    pub(super) fn save(&mut self, saved: StoredSnapshot) {
        self.0.retain(|known| known.point.index != saved.point.index);
        self.0.push(saved);
        self.0.compact_sort_by_key(|saved| saved.point.index);
        let surplus = self.0.len().saturating_sub(KEPT);
        self.0.drain(..surplus);
    }

    pub(super) fn at(&self, index: u64) -> Option<&StoredSnapshot> {
        self.0.iter().find(|saved| saved.point.index == index)
    }

    pub(super) fn newest(&self) -> Option<&StoredSnapshot> {
        self.0.last()
    }

    pub(super) fn newest_whole(&self) -> Option<&StoredSnapshot> {
        self.0.iter().rev().find(|saved| saved.is_whole())
    }

    pub(super) fn damage_newest(&mut self, flaw: SnapshotFlaw, random: &mut Random) -> bool {
        if flaw == SnapshotFlaw::Missing {
            return self.0.pop().is_some();
        }
        let Some(StoredSnapshot { image, .. }) = self.0.last_mut().filter(|newest| !newest.image.is_empty())
        else {
            return false;
        };
        let at = random.below(image.len() as u64) as usize;
        match flaw {
            SnapshotFlaw::Truncated => image.truncate(at),
            SnapshotFlaw::BitFlipped => image[at] ^= 1 << random.below(8),
            SnapshotFlaw::Missing => {}
        }
        true
    }

    /// Removes and returns the damaged snapshots, newest first: recovery ignores them from now on.
    pub(super) fn remove_damaged(&mut self) -> Vec<DamagedSnapshot> {
        let (whole, damaged) = std::mem::take(&mut self.0).into_iter().partition(StoredSnapshot::is_whole);
        self.0 = whole;
        let damaged: Vec<StoredSnapshot> = damaged;
        let refused = |saved: StoredSnapshot| DamagedSnapshot {
            cut_short: saved.image.len() < saved.len,
            image: saved.image,
        };
        damaged.into_iter().rev().map(refused).collect()
    }
}
