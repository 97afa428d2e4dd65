//! Divides the files of a download into batches, each of which takes one request and one thread.

use std::collections::{BTreeMap, HashMap};
use std::io::Read;

use super::ResumableSource;
use crate::tree::{TreeEntry, TreeKind};
use crate::{Digest, StoreError};

/// The maximum number of blobs that are downloaded together.
pub const MAX_BATCH_BLOBS: usize = 1024;
/// The maximum total size of those blobs.
pub const MAX_BATCH_BYTES: u64 = 8 << 20;
/// The size of the largest blob in a batch. A larger one is worth a request, which can resume it.
pub const MAX_BATCHED_BLOB_BYTES: u64 = 1 << 20;

/// The files of a batch by their content. Files with the same content may share a temporary name, so they are never in
/// different batches.
pub(super) type Batch<'a> = BTreeMap<Digest, Vec<&'a TreeEntry>>;

/// Divides `files` in their order, so that threads mostly write to different directories. A large content is a batch of
/// its own.
pub(super) fn divide<'a>(files: &[&'a TreeEntry]) -> Vec<Batch<'a>> {
    let mut batches: Vec<Batch<'a>> = Vec::new();
    let mut places: HashMap<Digest, usize> = HashMap::new();
    // The batch that takes further small contents, and their size so far.
    let mut open: Option<(usize, u64)> = None;

    for file in files {
        let TreeKind::File { digest, size, .. } = file.kind else { continue };
        let place = *places.entry(digest).or_insert_with(|| {
            let is_small = size <= MAX_BATCHED_BLOB_BYTES;
            if let Some((place, bytes)) = &mut open
                && is_small
                && batches[*place].len() < MAX_BATCH_BLOBS
                && *bytes + size <= MAX_BATCH_BYTES
            {
                *bytes += size;
                return *place;
            }
            if is_small {
                open = Some((batches.len(), size));
            }
            batches.push(Batch::new());
            batches.len() - 1
        });
        batches[place].entry(digest).or_default().push(file);
    }
    batches
}

/// A source with the bytes that a batch has brought for one blob.
pub(super) struct ReceivedContent<'a>(pub(super) &'a [u8]);

impl ResumableSource for ReceivedContent<'_> {
    fn read_from(&self, _: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.0.get(offset..));
        Ok(Some(Box::new(rest.unwrap_or_default())))
    }
}
