//! Holds sampled requests and answers until they are stored.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tidegate_os::locked;
use tidegate_scheduler::asset::AssetKey;
use tokio::time::Instant;

/// A buffer is stored early at this size. At four times this size it takes no more.
pub(super) const FILE_BYTES: usize = 8 << 20;

/// Lines of JSON, by the data asset that they go to.
#[derive(Default)]
pub struct SampleBuffers(Mutex<BTreeMap<AssetKey, SampleBuffer>>);

pub(super) struct SampleBuffer {
    pub(super) lines: Vec<u8>,
    pub(super) due: Instant,
    pub(super) folder_depth: usize,
}

impl SampleBuffers {
    pub(super) fn all(&self) -> MutexGuard<'_, BTreeMap<AssetKey, SampleBuffer>> {
        locked(&self.0)
    }

    /// Returns `false` if there is no room.
    pub fn keep(&self, data: AssetKey, line: &str, every: Duration, folder_depth: usize) -> bool {
        let mut all = self.all();
        let new = || SampleBuffer { lines: Vec::new(), due: Instant::now() + every, folder_depth };
        let lines = &mut all.entry(data).or_insert_with(new).lines;
        let has_room = lines.len() < 4 * FILE_BYTES;
        if has_room {
            lines.extend(line.as_bytes());
        }
        has_room
    }
}
