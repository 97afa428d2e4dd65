//! Writes the missing files of a folder tree and resumes interrupted downloads. Incomplete files have a temporary name.

mod batches;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use tidegate_os::parallel::map_files;

use crate::beneath::{self, OpenFolder, open_folder_at, open_root, split};
use crate::hashing::BackgroundDigest;
use crate::local_names::LocalPaths;
use crate::tree::{FolderTree, TreeEntry, TreeKind};
use crate::{Digest, MaterializeError, StoreError, hash_reader};
use batches::{Batch, ReceivedContent};
pub use batches::{MAX_BATCH_BLOBS, MAX_BATCH_BYTES, MAX_BATCHED_BLOB_BYTES};

/// Creating a file takes about as long as transferring this many bytes.
const FILE_COST_BYTES: u64 = 32 << 10;

/// A callback that gets the digest and the bytes of each blob of a batch.
pub type BlobVisitor<'a> = dyn FnMut(Digest, &[u8]) -> Result<(), MaterializeError> + 'a;

/// A source of blobs that can resume an interrupted download.
pub trait ResumableSource {
    /// Opens the blob `digest` for reading from `offset`, or returns `None` if it does not exist. The caller verifies
    /// the digest.
    ///
    /// # Errors
    /// When the blob cannot be read.
    fn read_from(&self, digest: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError>;

    /// Reads several small blobs at once, and calls `visit` as each arrives. The source may leave out any of them, which
    /// are then read with [`read_from`](Self::read_from). The caller verifies the digests.
    ///
    /// # Errors
    /// When the source refuses the request, or `visit` fails.
    fn read_batch(&self, _digests: &[Digest], _visit: &mut BlobVisitor<'_>) -> Result<(), MaterializeError> {
        Ok(())
    }

    /// Reports that the blob `digest` has arrived damaged, so that the source can replace its copy before it is read
    /// again.
    ///
    /// # Errors
    /// When the source has no good copy.
    fn report_damage(&self, _digest: &Digest) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The entries of a tree that a folder does not have yet.
#[derive(Debug)]
pub struct MissingEntries<'a> {
    dest: PathBuf,
    entries: Vec<&'a TreeEntry>,
    /// The paths of those `entries` that take the place of a different file or link.
    replaced: BTreeSet<&'a str>,
    local: LocalPaths<'a>,
}

impl<'a> MissingEntries<'a> {
    /// Compares the folder `dest`, which need not exist, with `tree`, and returns the missing entries. Writes nothing.
    ///
    /// # Errors
    /// [`MaterializeError::Exists`] for the first entry that exists with another kind or content.
    pub fn of(tree: &'a FolderTree, dest: &Path) -> Result<MissingEntries<'a>, MaterializeError> {
        Self::compare(tree, dest, false)
    }

    /// Compares like [`Self::of`]. With `may_replace`, a file or link that differs counts as missing too, as does a program
    /// that may not be executed.
    ///
    /// # Errors
    /// [`MaterializeError::Exists`] for the first entry that cannot be replaced. A directory never is, nor replaces a file.
    pub fn compare(
        tree: &'a FolderTree,
        dest: &Path,
        may_replace: bool,
    ) -> Result<MissingEntries<'a>, MaterializeError> {
        let local = LocalPaths::of(tree);
        let inspect = |entry: &TreeEntry| inspect_entry(dest, local.get(&entry.path), entry, may_replace);
        let states = map_files(tree.entries(), tree.total_bytes(), &inspect)?;
        let all = || tree.entries().iter().zip(&states);
        let entries =
            all().filter(|(_, state)| **state != LocalEntry::Same).map(|(entry, _)| entry).collect();
        let replaced = all()
            .filter(|(_, state)| **state == LocalEntry::Outdated)
            .map(|(entry, _)| entry.path.as_str())
            .collect();
        Ok(MissingEntries { dest: dest.to_owned(), entries, replaced, local })
    }

    /// Returns the files and links that writing will replace.
    pub fn list_replaced(&self) -> Vec<PathBuf> {
        self.replaced.iter().map(|path| self.dest.join(self.local.get(path))).collect()
    }

    /// Returns the paths in the tree of the files and links that writing will add or replace.
    pub fn list_written(&self) -> impl Iterator<Item = &'a str> + '_ {
        self.entries.iter().filter(|entry| entry.kind != TreeKind::Dir).map(|entry| entry.path.as_str())
    }

    /// Describes each missing entry that this system cannot store as it is, and what is written instead.
    pub fn describe_changes(&self) -> Vec<String> {
        let describe = |entry: &&TreeEntry| {
            let (path, local) = (&entry.path, self.local.get(&entry.path));
            match &entry.kind {
                TreeKind::Symlink { target } if cfg!(windows) => Some(format!("the link {local} becomes a file that names its target, {target}")),
                _ => (split(local).1 != split(path).1).then(|| format!("{path} is written as {local}, because this system reserves its name, or takes it for another one")),
            }
        };
        self.entries.iter().filter_map(describe).collect()
    }

    /// Returns the total size of the missing files in bytes.
    pub fn bytes(&self) -> u64 {
        let size = |entry: &&TreeEntry| match entry.kind {
            TreeKind::File { size, .. } => size,
            TreeKind::Dir | TreeKind::Symlink { .. } => 0,
        };
        self.entries.iter().map(size).sum()
    }

    /// Writes the missing entries and creates the folder if necessary. If this is interrupted, no file is incomplete under its
    /// final name, and the next call resumes.
    ///
    /// # Errors
    /// When content is missing or damaged, or cannot be written. Content that is missing does not stop the other files.
    pub fn write(&self, source: &(dyn ResumableSource + Sync)) -> Result<(), MaterializeError> {
        let root = self.create_root()?;
        let (files, others): (Vec<&TreeEntry>, Vec<&TreeEntry>) =
            self.entries.iter().partition(|entry| matches!(entry.kind, TreeKind::File { .. }));
        others.iter().try_for_each(|entry| self.write_entry(&root, entry, source))?;

        let cost = self.bytes().saturating_add(FILE_COST_BYTES * files.len() as u64);
        let batches = batches::divide(&files);
        let mut lost = map_files(&batches, cost, &|batch| self.write_batch(&root, batch, source))?.concat();
        lost.sort();
        if lost.is_empty() { Ok(()) } else { Err(MaterializeError::Lost(lost)) }
    }

    /// Writes the files of `batch`, and returns the paths of those whose content the source does not have.
    fn write_batch(
        &self,
        root: &OpenFolder,
        batch: &Batch<'_>,
        source: &dyn ResumableSource,
    ) -> Result<Vec<PathBuf>, MaterializeError> {
        let mut waiting = batch.clone();

        // A response may break off, so ask for the rest for as long as that brings something.
        while waiting.len() > 1 {
            let digests: Vec<Digest> = waiting.keys().copied().collect();
            source.read_batch(&digests, &mut |digest, bytes| {
                let Some(files) = waiting.get(&digest) else { return Ok(()) };
                let content = ReceivedContent(bytes);
                match files.iter().try_for_each(|file| self.write_entry(root, file, &content)) {
                    Ok(()) => drop(waiting.remove(&digest)),
                    Err(MaterializeError::Damaged { .. }) => {}
                    Err(error) => return Err(error),
                }
                Ok(())
            })?;
            if waiting.len() == digests.len() {
                break;
            }
        }

        // Only a request for a single blob resumes it, has it repaired, or shows that it is lost.
        let mut lost = Vec::new();
        for file in waiting.values().flatten() {
            match self.write_entry(root, file, source) {
                Err(MaterializeError::Missing { path, .. }) => lost.push(path),
                written => written?,
            }
        }
        Ok(lost)
    }

    fn write_entry(
        &self,
        root: &OpenFolder,
        entry: &TreeEntry,
        source: &dyn ResumableSource,
    ) -> Result<(), MaterializeError> {
        EntryTarget::of(self, root, &entry.path)?.write(&entry.kind, source)
    }

    fn create_root(&self) -> Result<OpenFolder, StoreError> {
        let dest = &self.dest;
        fs::create_dir_all(dest).map_err(|error| StoreError::io("create the directory", dest, error))?;
        open_root(dest).map_err(|error| StoreError::io("open the directory", dest, error))
    }
}

/// What a folder has at the path of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalEntry {
    Absent,
    Same,
    Outdated,
}

/// Compares `entry` with what `dest` has at its path. Fails if that is something else, which may not be replaced.
fn inspect_entry(
    dest: &Path,
    local: &str,
    entry: &TreeEntry,
    may_replace: bool,
) -> Result<LocalEntry, MaterializeError> {
    let path = dest.join(local);
    let io = |error| StoreError::io("look at", &path, error);
    let found = match fs::symlink_metadata(&path) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(LocalEntry::Absent),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return Err(MaterializeError::Exists(dest.to_owned()));
        }
        Err(error) => return Err(io(error).into()),
    };
    let same = match &entry.kind {
        TreeKind::Dir => found.is_dir(),
        TreeKind::Symlink { target } => beneath::is_link_to(&path, target).map_err(io)?,
        TreeKind::File { digest, size, executable } => {
            found.is_file()
                && !(may_replace && *executable && !is_executable(&found))
                && found.len() == *size
                && File::open(&path).and_then(|mut file| hash_reader(&mut file)).map_err(io)?.0 == *digest
        }
    };
    if same {
        Ok(LocalEntry::Same)
    } else if may_replace && !found.is_dir() && entry.kind != TreeKind::Dir {
        Ok(LocalEntry::Outdated)
    } else {
        Err(MaterializeError::Exists(path))
    }
}

#[cfg(unix)]
fn is_executable(found: &fs::Metadata) -> bool {
    crate::EntryMetadata::from(found).is_executable()
}

/// Windows needs no permission to execute a file.
#[cfg(windows)]
fn is_executable(_: &fs::Metadata) -> bool {
    true
}

/// The destination of a tree entry: its folder, opened without following links, and its name.
struct EntryTarget<'a> {
    path: PathBuf,
    folder: OpenFolder,
    name: &'a str,
    replaces: bool,
}

/// A file of the tree.
struct TreeFile<'a> {
    digest: &'a Digest,
    size: u64,
    executable: bool,
}

impl<'a> EntryTarget<'a> {
    fn of(
        all: &'a MissingEntries<'_>,
        root: &OpenFolder,
        entry: &'a str,
    ) -> Result<EntryTarget<'a>, MaterializeError> {
        let (parent, name) = split(all.local.get(entry));
        let path = all.dest.join(all.local.get(entry));
        let folder = open_folder_at(root, parent)
            .map_err(|error| StoreError::io("open the directory of", &path, error))?;
        Ok(EntryTarget { path, folder, name, replaces: all.replaced.contains(entry) })
    }

    fn write(&self, kind: &TreeKind, source: &dyn ResumableSource) -> Result<(), MaterializeError> {
        match kind {
            TreeKind::Dir => {
                beneath::create_folder(&self.folder, self.name).map_err(|error| self.create_error(error))
            }
            TreeKind::Symlink { target } => {
                if self.replaces {
                    beneath::remove_file(&self.folder, self.name)
                        .map_err(|error| self.io("replace", error))?;
                }
                beneath::create_link(&self.folder, self.name, target)
                    .map_err(|error| self.create_error(error))
            }
            TreeKind::File { digest, size, executable } => {
                self.write_file(&TreeFile { digest, size: *size, executable: *executable }, source)
            }
        }
    }

    /// Writes a file under a temporary name and renames it once it is complete.
    fn write_file(
        &self,
        content: &TreeFile<'_>,
        source: &dyn ResumableSource,
    ) -> Result<(), MaterializeError> {
        let end = if content.executable { "-x" } else { "" };
        // Name the partial file after its digest, so that a later call can resume the download.
        let part = format!(".{}{end}.part", content.digest);
        let to = beneath::open_or_create(&self.folder, &part, content.executable)
            .map_err(|error| self.create_error(error))?;
        #[cfg(unix)]
        if self.replaces {
            self.keep_private(&to).map_err(|error| self.io("protect", error))?;
        }

        let fetched = self.fetch(content, &to, source);
        let is_useless = match &fetched {
            Ok(complete) => !complete,
            Err(_) => to.metadata().is_ok_and(|found| found.len() == 0),
        };
        drop(to);
        if is_useless {
            beneath::remove_file(&self.folder, &part).map_err(|error| self.create_error(error))?;
        }
        if !fetched? {
            return Err(MaterializeError::Damaged { path: self.path.clone(), digest: *content.digest });
        }
        beneath::rename(&self.folder, &part, self.name, self.replaces)
            .map_err(|error| self.create_error(error))
    }

    /// Gives other users no more rights to `new` than they have to the file that it replaces.
    #[cfg(unix)]
    fn keep_private(&self, new: &File) -> io::Result<()> {
        use std::os::unix::fs::PermissionsExt;

        // Whoever may read the old file may also execute the new one.
        let old = fs::symlink_metadata(&self.path)?.permissions().mode();
        let allowed = old | 0o700 | (old & 0o044) >> 2;
        let mode = new.metadata()?.permissions().mode() & 0o777;
        if mode & !allowed == 0 {
            return Ok(());
        }
        new.set_permissions(fs::Permissions::from_mode(mode & allowed))
    }

    /// Downloads the rest of `content` into `to`, and retries once from the start if the result is damaged. Returns
    /// whether the file then has the expected content.
    fn fetch(
        &self,
        content: &TreeFile<'_>,
        mut to: &File,
        source: &dyn ResumableSource,
    ) -> Result<bool, MaterializeError> {
        if self.fetch_rest(content, to, source)? {
            return Ok(true);
        }
        // Either the partial file from an earlier call or the source is damaged, so restart from the first byte.
        to.set_len(0).and_then(|()| to.rewind()).map_err(|error| self.io("empty", error))?;
        source.report_damage(content.digest).map_err(|error| self.source_error(error))?;
        self.fetch_rest(content, to, source)
    }

    /// Converts an error of the source and adds the file's path, since the source knows only the digest.
    fn source_error(&self, error: StoreError) -> MaterializeError {
        match error {
            StoreError::Source(cause) => self.io("fetch", io::Error::other(cause)),
            error => error.into(),
        }
    }

    /// Appends the missing bytes of `content` to the file `to`. Returns whether the file then has the expected content.
    fn fetch_rest(
        &self,
        content: &TreeFile<'_>,
        mut to: &File,
        source: &dyn ResumableSource,
    ) -> Result<bool, MaterializeError> {
        let mut digest = BackgroundDigest::default();
        digest.copy(&mut to, &mut io::sink()).map_err(|error| self.io("read", error))?;
        let length = digest.length();
        if length < content.size {
            let from = source.read_from(content.digest, length).map_err(|error| self.source_error(error))?;
            let Some(from) = from else {
                return Err(MaterializeError::Missing { path: self.path.clone(), digest: *content.digest });
            };
            // Read at most the announced size, so that a faulty source cannot fill the disk.
            let mut from = from.take(content.size - length);
            digest.copy(&mut from, &mut to).map_err(|error| self.io("fetch", error))?;
        }
        Ok(digest.finish() == (*content.digest, content.size))
    }

    fn create_error(&self, error: io::Error) -> MaterializeError {
        match error.kind() {
            io::ErrorKind::AlreadyExists => MaterializeError::Exists(self.path.clone()),
            _ => self.io("create", error),
        }
    }

    fn io(&self, doing: &'static str, error: impl Into<io::Error>) -> MaterializeError {
        StoreError::io(doing, &self.path, error).into()
    }
}
