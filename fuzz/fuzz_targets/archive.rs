//! Reads any bytes as an uploaded archive.

#![no_main]

use std::collections::HashMap;
use std::io::{Cursor, Read};

use libfuzzer_sys::fuzz_target;
use tidegate_store::{ArchiveStore, Digest, FolderTree, SeekableArchive, StoreError, read_archive};

const LIMIT: u64 = 1 << 20;

/// The size of each stored file.
#[derive(Default)]
struct StoredSizes(HashMap<Digest, u64>);

fn read_all(from: &mut dyn Read) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).map_err(|error| StoreError::Source(error.into()))?;
    Ok(bytes)
}

impl ArchiveStore for StoredSizes {
    fn put(&mut self, content: &mut dyn Read) -> Result<(Digest, u64), StoreError> {
        let bytes = read_all(content)?;
        assert!(bytes.len() as u64 <= LIMIT + 1, "more is read than allowed");
        let (digest, size) = (Digest::of(&bytes), bytes.len() as u64);
        self.0.insert(digest, size);
        Ok((digest, size))
    }

    fn keep(&mut self, archive: &mut dyn Read) -> Result<Box<dyn SeekableArchive>, StoreError> {
        Ok(Box::new(Cursor::new(read_all(archive)?)))
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut sizes = StoredSizes::default();
    let Ok(tree) = read_archive(bytes, LIMIT, &mut sizes) else { return };
    assert!(tree.total_bytes() <= LIMIT);
    assert!(tree.files().all(|(_, digest, size)| sizes.0.get(&digest) == Some(&size)));
    assert_eq!(FolderTree::decode(&tree.encode()).as_ref(), Ok(&tree));
});
