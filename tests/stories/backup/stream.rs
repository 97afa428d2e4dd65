//! A stream that breaks off anywhere leaves the last good backup whole, and a backup stays a few files.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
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
    let place =
        fs::read_dir(store.folder().join("blobs").join(&hex[..2]))?.next().expect("it has a file")?.path();
    fs::remove_file(&place)?;
    fs::write(place, vec![2; 600_000])?;
    receive(&stream(&store, 3, &folder)?)?;
    ensure!(verify_backup(&folder)? == (3, vec![new], 1));
    ensure!(matches!(receive(&stream(&store, 2, &folder)?), Err(BackupError::Newer(_))));
    Ok(())
}

fn read_content(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    super::content(folder)?.into_iter().map(|file| Ok((file.clone(), fs::read(file)?))).collect()
}

#[test]
fn many_blobs_make_few_files_that_never_change_and_a_repeat_copies_little() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let store = BlobStore::open(temp.path().join("store"), StoreOptions::default())?;
    let folder = temp.path().join("backup");
    let back_up = |entry| {
        let bytes = stream(&store, entry, &folder)?;
        anyhow::Ok(BackupReceiver::open(&folder)?.receive(&bytes[..], |_| drop)?.copied)
    };
    let mut blobs =
        store.put_many((0..5000).map(|number| format!("{number:0400}").into_bytes()).collect())?;
    back_up(1)?;
    let first = read_content(&folder)?;
    ensure!(first.len() == 1);
    for entry in 2..8 {
        blobs.push(store.put(format!("blob {entry}"))?);
        let copied = back_up(entry)?;
        ensure!(copied < 80_000, "{copied} bytes, although the whole list of blobs has only 160,000");
    }
    let later = read_content(&folder)?;
    ensure!(later.len() == 2 && first.iter().all(|(path, bytes)| later.get(path) == Some(bytes)));

    let mut kept = blobs.split_off(4900);
    store.remove(&blobs, std::time::Duration::ZERO)?;
    back_up(8)?;
    kept.sort_unstable();
    ensure!(verify_backup(&folder)? == (8, kept, 0));
    ensure!(read_content(&folder)?.values().map(Vec::len).sum::<usize>() < 100_000, "the space is returned");
    Ok(())
}

#[test]
fn a_pack_that_is_cut_short_is_reported_and_kept_aside() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let store = BlobStore::open(temp.path().join("store"), StoreOptions::default())?;
    let folder = temp.path().join("backup");
    let back_up = |entry| {
        let bytes = stream(&store, entry, &folder)?;
        anyhow::Ok(BackupReceiver::open(&folder)?.receive(&bytes[..], |_| drop)?.copied)
    };
    let blob = store.put("model")?;
    back_up(1)?;
    let (pack, mut bytes) = read_content(&folder)?.pop_first().context("no pack")?;
    bytes.truncate(bytes.len() - 10);
    fs::write(pack, &bytes)?;

    let aside = BackupReceiver::open(&folder)?.damaged_packs().first().context("it is not reported")?.clone();
    back_up(2)?;
    ensure!(verify_backup(&folder)? == (2, vec![blob], 0));
    ensure!(fs::read(aside)? == bytes);
    Ok(())
}

#[test]
fn a_backup_with_a_file_for_each_blob_is_read_and_continued() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let store = BlobStore::open(temp.path().join("store"), StoreOptions::default())?;
    let folder = temp.path().join("backup");
    let blob = store.put("old")?;
    // Write each record of the stream to its own file, as the releases up to 0.5.0 do.
    let bytes = stream(&store, 1, &folder)?;
    let mut rest = &bytes[8..];
    while let Some((head, after)) = rest.split_first_chunk::<41>() {
        let hex = Digest::from_bytes(head[1..33].try_into()?).hex();
        let (content, after) = after.split_at(u64::from_le_bytes(head[33..].try_into()?) as usize);
        let path = folder.join(if head[0] == b'M' {
            "manifest".to_owned()
        } else {
            format!("content/{}/{hex}", &hex[..2])
        });
        fs::create_dir_all(path.parent().context("no parent")?)?;
        fs::write(path, content)?;
        rest = after;
    }
    ensure!(verify_backup(&folder)? == (1, vec![blob], 0));

    let bytes = stream(&store, 1, &folder)?;
    ensure!(BackupReceiver::open(&folder)?.receive(&bytes[..], |_| drop)?.copied == 0);
    ensure!(verify_backup(&folder)? == (1, vec![blob], 0) && read_content(&folder)?.len() == 1);
    Ok(())
}
