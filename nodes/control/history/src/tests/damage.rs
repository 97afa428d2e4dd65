//! Damage to history and blobs is found, and no intact file is taken for a damaged one.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::{EventFilter, HistoryError, RunHistory, Scrub};
use tempfile::TempDir;
use tidegate_store::{BlobPart, BlobStore, StoreError, StoreOptions};
use tidegate_types::event::{Event, What};
use tidegate_types::time::WallMicros;

const PAGE_BYTES: u64 = 4096;

struct DamageFixture {
    history: RunHistory,
    blobs: BlobStore,
    file: PathBuf,
}

impl DamageFixture {
    fn open(folder: &Path) -> Result<DamageFixture, HistoryError> {
        let blobs = BlobStore::open(
            folder.join("blobs"),
            StoreOptions { durable: false, ..StoreOptions::default() },
        )?;
        let file = folder.join("history.db");
        Ok(DamageFixture { history: RunHistory::open(&file, blobs.clone())?, blobs, file })
    }

    /// Half of the events are written before the file has checksums, as after an upgrade.
    fn fill(folder: &Path, events: &[Event]) -> DamageFixture {
        let fixture = DamageFixture::open(folder).unwrap();
        let (earlier, later) = events.split_at(events.len() / 2);
        fixture.history.apply(earlier).unwrap();
        assert_eq!(fixture.read().unwrap(), earlier);
        fixture.history.add_checksums().unwrap();
        fixture.history.apply(later).unwrap();
        assert_eq!(fixture.read().unwrap(), events);
        fixture
    }

    fn read(&self) -> Result<Vec<Event>, HistoryError> {
        Ok(self.history.list_events(EventFilter::Cluster, None, 1000)?.items.into_iter().rev().collect())
    }

    fn scrub(&self) {
        let mut scrub = Scrub::new(self.history.clone(), self.blobs.clone(), None);
        while scrub.step().unwrap() {}
    }
}

/// Entries of the audit log, some of which need overflow pages.
fn make_events(count: u64) -> Vec<Event> {
    let entry = |index: u64| {
        let target = format!("target {index} ").repeat(if index.is_multiple_of(10) { 900 } else { 5 });
        let (user, from, action) = ("ann".to_owned(), "here".to_owned(), "run.cancel".to_owned());
        Event {
            index,
            wall: WallMicros(index),
            what: What::Requested { user, from, action, workspace: None, target },
        }
    };
    (1..=count).map(entry).collect()
}

fn flip_bit(file: &Path, offset: u64) {
    fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
    let file = File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

fn find_offset(file: &Path, text: &str) -> u64 {
    fs::read(file).unwrap().windows(text.len()).position(|bytes| bytes == text.as_bytes()).unwrap() as u64
}

#[test]
fn a_flipped_bit_in_any_page_is_detected_and_never_returns_wrong_data() {
    let (temp, events) = (TempDir::new().unwrap(), make_events(40));
    let file = DamageFixture::fill(temp.path(), &events).file;
    let intact = fs::read(&file).unwrap();
    for page in 0..intact.len() as u64 / PAGE_BYTES {
        fs::write(&file, &intact).unwrap();
        flip_bit(&file, page * PAGE_BYTES + (page * 997 + 200) % PAGE_BYTES);
        match DamageFixture::open(temp.path()) {
            Err(error) => assert!(error.is_damaged_database(), "page {page}: {error}"),
            Ok(fixture) => {
                assert!(
                    fixture.read().map_or_else(|error| error.is_damaged_database(), |read| read == events)
                );
                fixture.scrub();
                assert!(fixture.history.damage().is_some(), "page {page}");
            }
        }
    }
}

#[test]
fn another_program_may_read_the_database_and_checkpoint_its_wal() {
    let (temp, events) = (TempDir::new().unwrap(), make_events(40));
    let running = DamageFixture::fill(temp.path(), &events);
    // Copy the database and its write-ahead log while they are open, which is what a crash would leave.
    let crashed = TempDir::new().unwrap();
    for name in ["history.db", "history.db-wal"] {
        fs::copy(temp.path().join(name), crashed.path().join(name)).unwrap();
    }
    drop(running);
    let plain = rusqlite::Connection::open(crashed.path().join("history.db")).unwrap();
    assert_eq!(plain.query_row("PRAGMA integrity_check", [], |row| row.get::<_, String>(0)).unwrap(), "ok");
    drop(plain);
    let fixture = DamageFixture::open(crashed.path()).unwrap();
    fixture.scrub();
    assert_eq!(fixture.read().unwrap(), events);
    assert!(fixture.history.damage().is_none());
}

#[test]
fn a_copy_for_a_backup_has_checksums_too() {
    let (temp, restored, events) = (TempDir::new().unwrap(), TempDir::new().unwrap(), make_events(40));
    let file = restored.path().join("history.db");
    DamageFixture::fill(temp.path(), &events).history.pin().unwrap().copy_to(&file).unwrap();
    assert_eq!(DamageFixture::open(restored.path()).unwrap().read().unwrap(), events);
    flip_bit(&file, find_offset(&file, "target 33 "));
    let fixture = DamageFixture::open(restored.path()).unwrap();
    let error = fixture.history.pin().unwrap().copy().unwrap_err();
    assert!(error.to_string().contains("history.db is damaged"), "{error}");
    assert!(fixture.history.damage().is_some());
}

#[test]
fn a_damaged_database_is_set_aside_and_its_replacement_is_filled_by_a_copy() {
    let (temp, other, events) = (TempDir::new().unwrap(), TempDir::new().unwrap(), make_events(40));
    let source = DamageFixture::fill(other.path(), &events);
    let file = DamageFixture::fill(temp.path(), &events).file;
    flip_bit(&file, find_offset(&file, "target 33 "));
    let fixture = DamageFixture::open(temp.path()).unwrap();
    assert!(fixture.read().unwrap_err().is_damaged_database());

    assert_eq!(fixture.history.replace_damaged().unwrap(), 40);
    assert!(fixture.history.sweep_blobs(Default::default()).unwrap_err().is_behind());
    while fixture.history.is_behind() {
        fixture.history.import(&source.history.export(&fixture.history.copy_cursor(), 40).unwrap()).unwrap();
    }
    assert_eq!(fixture.read().unwrap(), events);
    assert!(fixture.history.damage().is_none() && fixture.history.find_replaced_file().is_some());
}

#[test]
fn the_scrub_quarantines_exactly_the_damaged_blobs() {
    let temp = TempDir::new().unwrap();
    let fixture = DamageFixture::open(temp.path()).unwrap();
    let sizes = [100, 70_000, 1 << 20, 3 << 20];
    let digests = fixture.blobs.put_many((0..8).map(|at| vec![at as u8; sizes[at % 4]]).collect()).unwrap();
    let mut damaged = digests[1..4].to_vec();
    for digest in &damaged {
        let hex = digest.hex();
        flip_bit(&temp.path().join("blobs/blobs").join(&hex[..2]).join(&hex[2..]), 69_999);
    }
    fixture.scrub();
    damaged.sort_unstable();
    assert_eq!(fixture.blobs.all_quarantined().unwrap(), damaged);
}

#[test]
fn only_old_entries_of_the_audit_log_are_pruned() {
    let (temp, mut events) = (TempDir::new().unwrap(), make_events(1200));
    let fixture = DamageFixture::open(temp.path()).unwrap();
    events[0].what = What::PoolDeleted { workspace: "default".to_owned(), pool: "old".to_owned() };
    fixture.history.apply(&events).unwrap();
    assert_eq!(fixture.history.prune_audit_log(WallMicros(1101)).unwrap(), 1099);
    events.drain(1..1100);
    assert_eq!(fixture.read().unwrap(), events);
}

#[test]
fn freeing_space_for_a_download_keeps_its_own_partial_blob() {
    let temp = TempDir::new().unwrap();
    let cache = DamageFixture::open(temp.path()).unwrap().blobs;
    let parts = [1, 2].map(|byte| BlobPart::of(tidegate_store::Digest::of(&[byte]), 1 << 20));
    for part in parts {
        cache.put_part(part, 0, &mut std::iter::once(Ok(vec![0; 1000]))).unwrap_err();
    }
    let refused = cache.check_disk_space_for_part(parts[0].name, u64::MAX);
    assert!(matches!(refused, Err(StoreError::DiskFull { .. })));
    assert_eq!(parts.map(|part| cache.received_len(&part.name).unwrap()), [1000, 0]);
}
