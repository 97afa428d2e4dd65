//! A stream that breaks off anywhere leaves the last good backup whole.

use std::io::{self, Seek, Write};
use std::path::Path;

use anyhow::{Result, ensure};
use tidegate_scheduler::time::WallMicros;
use tidegate_store::{
    BackupError, BackupLoss, BackupReceiver, BackupRepair, BackupSource, BackupSubject, BlobStore, Digest,
    StoreOptions, StoredBackup,
};

/// A cluster of one controller, which needs every blob.
struct NoRepair;

impl BackupRepair for NoRepair {
    fn fetch(&self, _: Digest) -> bool {
        false
    }

    fn select_losses(&self, digests: Vec<Digest>) -> io::Result<Vec<BackupLoss>> {
        Ok(digests.into_iter().map(|digest| BackupLoss { digest, needed_by: Vec::new() }).collect())
    }
}

/// The backup stream of a cluster at log entry `entry`, without the content that `folder` already has.
fn stream(store: &BlobStore, entry: u64, folder: &Path) -> Result<Vec<u8>> {
    let mut history = tempfile::tempfile()?;
    let mut blobs = Vec::new();
    let mut bytes = Vec::new();
    write!(history, "history at {entry}")?;
    history.rewind()?;
    store.for_each(|blob| blobs.push(blob))?;
    let subject = BackupSubject {
        cluster: "sea".to_owned(),
        authorities: vec!["ab".to_owned()],
        created: WallMicros(1),
        release: String::new(),
        entry,
        skipped: (0, 0),
        open_runs: 0,
        ended_runs: 0,
        nodes: 0,
    };
    let keys = b"keys".to_vec();
    let state = format!("state at {entry}").into_bytes();
    let source = BackupSource {
        subject,
        keys,
        state,
        history,
        store: store.clone(),
        blobs,
        lost: Vec::new(),
        kept: store.keep_for_backup(),
        repair: Box::new(NoRepair),
    };
    source.send(&BackupReceiver::open(folder)?.present(), &mut bytes)?;
    Ok(bytes)
}

/// Reads all files. Returns the entry, the blobs, and how many are lost.
fn verify_backup(folder: &Path) -> Result<(u64, Vec<Digest>, u64)> {
    let backup = StoredBackup::open(folder)?;
    let files: Vec<Digest> = backup.list_files()?.into_iter().map(|(digest, _)| digest).collect();
    backup.read(&files, &mut io::sink())?;
    Ok((backup.manifest.subject.entry, backup.read_blob_list()?, backup.manifest.lost))
}

#[test]
fn an_interrupted_backup_leaves_the_previous_backup_intact() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let store = BlobStore::open(temp.path().join("store"), StoreOptions::default())?;
    let folder = temp.path().join("backup");
    let receive = |bytes: &[u8]| BackupReceiver::open(&folder)?.receive(bytes, |_| drop);
    let old = store.put("old")?;
    receive(&stream(&store, 1, &folder)?)?;

    store.remove(&[old], std::time::Duration::ZERO)?;
    let new = store.put("new")?;
    let second = stream(&store, 2, &folder)?;
    for length in (0..second.len()).step_by(7).chain([second.len() - 1]) {
        ensure!(matches!(receive(&second[..length]), Err(BackupError::Interrupted(_))), "at byte {length}");
        ensure!(verify_backup(&folder)? == (1, vec![old], 0), "at byte {length}");
    }
    ensure!(receive(&stream(&store, 2, &folder)?)?.copied == 0, "what had arrived is kept");
    ensure!(verify_backup(&folder)? == (2, vec![new], 0));
    ensure!(StoredBackup::open(&folder)?.open_unchecked(&old).is_err(), "unused content is removed");

    // A blob that is corrupt on the controller is counted as lost, and the rest is still backed up.
    let hex = store.put(vec![1; 600_000])?.hex();
    let place = std::fs::read_dir(store.folder().join("blobs").join(&hex[..2]))?
        .next()
        .expect("it has a file")?
        .path();
    std::fs::remove_file(&place)?;
    std::fs::write(place, vec![2; 600_000])?;
    receive(&stream(&store, 3, &folder)?)?;
    ensure!(verify_backup(&folder)? == (3, vec![new], 1));
    ensure!(matches!(receive(&stream(&store, 2, &folder)?), Err(BackupError::Newer(_))));
    Ok(())
}
