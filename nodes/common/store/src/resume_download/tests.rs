//! Tests of resuming interrupted downloads.

use std::io::Cursor;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tempfile::TempDir;

use super::*;

/// A source with one blob. Each read fails after `breaks_after` bytes.
struct InterruptedSource {
    content: Vec<u8>,
    breaks_after: AtomicU64,
    /// The offset of the last read.
    read_from: AtomicU64,
}

impl ResumableSource for InterruptedSource {
    fn read_from(&self, _: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        self.read_from.store(offset, Relaxed);
        let rest = Cursor::new(&self.content[offset as usize..]);
        Ok(Some(Box::new(
            rest.take(self.breaks_after.load(Relaxed)).chain(InterruptedEnd(self.breaks_after.load(Relaxed))),
        )))
    }
}

/// Fails, unless the source has no limit.
struct InterruptedEnd(u64);

impl Read for InterruptedEnd {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        if self.0 == u64::MAX { Ok(0) } else { Err(io::Error::other("cut")) }
    }
}

fn tree_of(content: &[u8]) -> FolderTree {
    let file = TreeKind::File { digest: Digest::of(content), size: content.len() as u64, executable: true };
    let entry = |path: &str, kind| TreeEntry { path: path.to_owned(), kind };
    let link = TreeKind::Symlink { target: "model".to_owned() };
    FolderTree::new(vec![entry("out", TreeKind::Dir), entry("out/latest", link), entry("out/model", file)])
        .unwrap()
}

#[test]
fn an_interrupted_download_resumes_and_gets_its_final_name_only_when_complete() {
    let temp = TempDir::new().unwrap();
    let dest = temp.path().join("new");
    let content: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
    let tree = tree_of(&content);
    let source =
        InterruptedSource { content, breaks_after: AtomicU64::new(200_000), read_from: AtomicU64::new(0) };
    let missing = MissingEntries::of(&tree, &dest).unwrap();
    assert!(missing.bytes() == 300_000 && !dest.exists());
    assert!(missing.write(&source).unwrap_err().to_string().contains("cut"));
    assert!(!dest.join("out/model").exists());

    source.breaks_after.store(u64::MAX, Relaxed);
    MissingEntries::of(&tree, &dest).unwrap().write(&source).unwrap();
    assert_eq!(source.read_from.load(Relaxed), 200_000);
    assert!(fs::read(dest.join("out/model")).unwrap() == source.content);
    assert_eq!(fs::read_dir(dest.join("out")).unwrap().count(), 2, "no temporary file remains");
    assert_eq!(MissingEntries::of(&tree, &dest).unwrap().entries.len(), 0);
}

#[cfg(unix)]
#[test]
fn a_private_file_stays_private_when_it_is_replaced() {
    use std::os::unix::fs::PermissionsExt;

    let temp = TempDir::new().unwrap();
    let model = temp.path().join("out/model");
    fs::create_dir(temp.path().join("out")).unwrap();
    fs::write(&model, "old").unwrap();
    fs::set_permissions(&model, fs::Permissions::from_mode(0o600)).unwrap();

    let tree = tree_of(b"new");
    let source = InterruptedSource {
        content: b"new".to_vec(),
        breaks_after: AtomicU64::new(u64::MAX),
        read_from: AtomicU64::new(0),
    };
    MissingEntries::compare(&tree, temp.path(), true).unwrap().write(&source).unwrap();
    assert_eq!(fs::read(&model).unwrap(), b"new");
    assert_eq!(fs::metadata(&model).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_damaged_part_is_fetched_again_and_wrong_content_is_refused() {
    let temp = TempDir::new().unwrap();
    let tree = tree_of(b"right");
    let source = InterruptedSource {
        content: b"right".to_vec(),
        breaks_after: AtomicU64::new(u64::MAX),
        read_from: AtomicU64::new(9),
    };
    fs::create_dir(temp.path().join("out")).unwrap();
    fs::write(temp.path().join(format!("out/.{}-x.part", Digest::of(b"right"))), "wro").unwrap();
    MissingEntries::of(&tree, temp.path()).unwrap().write(&source).unwrap();
    assert_eq!(fs::read(temp.path().join("out/model")).unwrap(), b"right");

    let source = InterruptedSource { content: b"wrong".to_vec(), ..source };
    let other = temp.path().join("other");
    let refused = MissingEntries::of(&tree, &other).unwrap().write(&source);
    assert!(matches!(refused, Err(MaterializeError::Damaged { .. })), "{refused:?}");
    assert!(!other.join("out/model").exists());
}

#[test]
fn an_existing_file_is_refused_before_anything_is_written() {
    let temp = TempDir::new().unwrap();
    let tree = tree_of(b"right");
    fs::create_dir(temp.path().join("out")).unwrap();
    fs::write(temp.path().join("out/model"), "other").unwrap();
    let refused = MissingEntries::of(&tree, temp.path());
    assert!(
        matches!(&refused, Err(MaterializeError::Exists(path)) if path.ends_with("out/model")),
        "{refused:?}"
    );
    assert!(!temp.path().join("out/latest").exists());
    let file = temp.path().join("out/model");
    assert!(matches!(MissingEntries::of(&tree, &file), Err(MaterializeError::Exists(path)) if path == file));
}

/// A source whose batches break off after `batch_length` blobs, and bring wrong bytes for `garbled`.
#[derive(Default)]
struct BatchedSource {
    blobs: std::collections::BTreeMap<Digest, Vec<u8>>,
    batch_length: usize,
    garbled: Option<Digest>,
    batches: AtomicU64,
    singles: AtomicU64,
}

impl BatchedSource {
    /// Returns a source of `contents`, and a tree with a file for each that is named by its position.
    fn of(contents: &[Vec<u8>]) -> (BatchedSource, FolderTree) {
        let files = contents.iter().enumerate().map(|(number, content)| TreeEntry {
            path: number.to_string(),
            kind: TreeKind::File {
                digest: Digest::of(content),
                size: content.len() as u64,
                executable: false,
            },
        });
        let blobs = contents.iter().map(|content| (Digest::of(content), content.clone())).collect();
        let source = BatchedSource { blobs, batch_length: usize::MAX, ..BatchedSource::default() };
        (source, FolderTree::new(files.collect()).unwrap())
    }
}

impl ResumableSource for BatchedSource {
    fn read_from(&self, digest: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        self.singles.fetch_add(1, Relaxed);
        Ok(self.blobs.get(digest).map(|bytes| Box::new(&bytes[offset as usize..]) as Box<dyn Read>))
    }

    fn read_batch(&self, digests: &[Digest], visit: &mut BlobVisitor<'_>) -> Result<(), MaterializeError> {
        self.batches.fetch_add(1, Relaxed);
        let found: Vec<_> = digests.iter().filter_map(|digest| self.blobs.get_key_value(digest)).collect();
        let bytes: usize = found.iter().map(|(_, bytes)| bytes.len()).sum();
        assert!(digests.len() <= MAX_BATCH_BLOBS && bytes as u64 <= MAX_BATCH_BYTES);

        visit(Digest::of(b"unwanted"), b"unwanted")?;
        found.into_iter().take(self.batch_length).try_for_each(|(digest, bytes)| {
            visit(*digest, if self.garbled == Some(*digest) { b"wrong" } else { bytes })
        })
    }
}

#[test]
fn small_files_arrive_in_batches_and_large_ones_alone() {
    let temp = TempDir::new().unwrap();
    let mut contents: Vec<Vec<u8>> =
        (0..2500).map(|number| (number % 2000).to_string().into_bytes()).collect();
    contents.extend((0..9).map(|byte| vec![byte; 1 << 20]));
    contents.extend([vec![0; (1 << 20) + 1], Vec::new()]);
    let (source, tree) = BatchedSource::of(&contents);

    MissingEntries::of(&tree, temp.path()).unwrap().write(&source).unwrap();
    for (number, content) in contents.iter().enumerate() {
        assert!(fs::read(temp.path().join(number.to_string())).unwrap() == *content, "{number}");
    }
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), contents.len());
    assert!(source.batches.load(Relaxed) <= 4);
    assert_eq!(source.singles.load(Relaxed), 1);
}

#[test]
fn a_broken_batch_continues_and_only_its_lost_file_is_reported() {
    let temp = TempDir::new().unwrap();
    let contents: Vec<Vec<u8>> = (0..100).map(|number| format!("{number:05}").into_bytes()).collect();
    let (mut source, tree) = BatchedSource::of(&contents);
    source.batch_length = 30;
    source.garbled = Some(Digest::of(&contents[3]));
    source.blobs.remove(&Digest::of(&contents[7]));

    let written = MissingEntries::of(&tree, temp.path()).unwrap().write(&source);
    assert!(
        matches!(&written, Err(MaterializeError::Lost(paths)) if *paths == [temp.path().join("7")]),
        "{written:?}"
    );
    assert_eq!(fs::read(temp.path().join("3")).unwrap(), contents[3]);
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 99);
    assert_eq!(source.singles.load(Relaxed), 2);
}
