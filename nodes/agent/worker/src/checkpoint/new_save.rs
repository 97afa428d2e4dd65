//! Turns a snapshot into a save, and collects the contents that have to be sent.
//!
//! A *stamp* is the metadata by which a change of a file is noticed. The *ledger* has the stamps of the stored files, and the
//! *record*, which lists the stored snapshots. An *object* is the path of a content in a datastore. The *shared directory* is
//! a checkpoint directory there, which all instances use in place.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use tidegate_os::parallel::map_files;
use tidegate_store::{
    Digest, TreeKind,
    checkpoint::{CheckpointSave, OTHER_RUN, OUTPUTS, SaveStatus, SavedEntry, SavedRole, WORKING_COPY},
    hash_reader,
};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    formats::ends_with_line,
    ledger::CheckpointLedger,
    listing::{FileStamps, StampKind, list_working_paths},
    project_directory::WORK,
    rank,
    saver::CheckpointSaver,
    snapshot::{CaptureMethod, CapturedFile, Snapshot},
};
use crate::{
    folder::{make, relative_path},
    link::{ContentSource, EarlySender, FilePart, FinalDigests, UploadContents, open_log},
};

/// Stands for the attempt's own folder in the target of a stored link.
pub(super) const ATTEMPT_FILES: &str = "/.tidegate-attempt/";

/// A save that is ready to be sent.
#[derive(Debug)]
pub(super) struct NewSave {
    pub(super) snapshot: Snapshot,
    /// The ledger as it will be once this save is stored.
    pub(super) ledger: CheckpointLedger,
    /// The contents to upload to the controllers.
    pub(super) contents: UploadContents,
    /// The directory with the files to upload to the datastore, or `None` if there are none.
    pub(super) objects: Option<PathBuf>,
}

/// A captured file that has been hashed.
struct HashedFile {
    method: CaptureMethod,
    source: PathBuf,
    digest: Digest,
    size: u64,
}

impl CheckpointSaver {
    /// Reads the files that have changed, and adds the contents that this instance has not stored yet.
    pub(super) fn read_snapshot(
        &self,
        snapshot: Snapshot,
        status: SaveStatus,
        has_ended: bool,
    ) -> Result<(NewSave, CheckpointSave), CheckpointError> {
        let _acting = self.folder.act_as_owner()?;
        let mut new = NewSave::new(snapshot, self.ledger.clone());

        if new.ledger.datastore.is_none() {
            let known = if has_ended { self.final_digests.clone() } else { FinalDigests::default() };
            new.contents.send_early(EarlySender::new(&self.remote, None, known));
        }

        let files: Vec<_> = new.snapshot.files.iter().collect();
        let bytes = files.iter().map(|(_, file)| file.stamp.size).sum();
        let hashed = map_files(&files, bytes, &|(path, file)| new.hash(path, file))?;
        let hashed = files.iter().map(|(path, _)| (*path).clone()).zip(hashed).collect();

        let entries = self.build_entries(&mut new, hashed)?;
        let deleted = list_working_paths(&new.snapshot.stamps, &StampKind::Deleted);
        let omitted = list_working_paths(&new.snapshot.stamps, &StampKind::Omitted);
        Ok((new, CheckpointSave { entries, status, mark: None, deleted, omitted }))
    }

    /// Describes a snapshot without hashing its files, whose digests are therefore left blank. A file that has only
    /// gained lines counts as unchanged, so that a log makes no save, whatever its name. Also returns the paths of
    /// those files.
    pub(super) fn outline<'a>(
        &self,
        snapshot: &'a Snapshot,
        status: SaveStatus,
    ) -> (CheckpointSave, Vec<&'a String>) {
        // Index the entries of the newest stored snapshot by path.
        let newest = self.ledger.record.all().take(1).flat_map(|save| &save.entries);
        let newest: BTreeMap<&String, &SavedEntry> = newest.map(|entry| (&entry.path, entry)).collect();

        let mut entries = Vec::new();
        let mut logs = Vec::new();
        for (path, stamp) in &snapshot.stamps {
            let kind = match stamp.kind.clone() {
                // These have nothing to store.
                StampKind::Unsupported | StampKind::Deleted | StampKind::Omitted => continue,
                StampKind::Directory => TreeKind::Dir,
                StampKind::Link { target } => TreeKind::Symlink { target },
                StampKind::File { executable } => {
                    TreeKind::File { digest: Digest::from_bytes([0; 32]), size: stamp.size, executable }
                }
            };

            // An unchanged file and a grown log keep their stored entries.
            let before = newest.get(path).copied();
            if let Some(before) = before
                && (before.modified == stamp.modified || self.ledger.stamps.get(path) == Some(stamp))
            {
                entries.push(before.clone());
            } else if let Some(before) = before
                && self.has_only_gained_lines(before, snapshot)
            {
                logs.push(path);
                entries.push(before.clone());
            } else {
                entries.push(self.build_entry(path.clone(), kind, stamp.modified, before));
            }
        }
        (CheckpointSave { entries, status, ..CheckpointSave::default() }, logs)
    }

    /// Returns `true` if `snapshot` has the file `before` with more lines of text at its end. A file that cannot be read
    /// here fails the snapshot when it is hashed.
    fn has_only_gained_lines(&self, before: &SavedEntry, snapshot: &Snapshot) -> bool {
        let Some((digest, size)) = before.content() else { return false };
        let Some(file) = snapshot.files.get(&before.path) else { return false };
        let has_grown = size > 0 && size < file.stamp.size;
        if before.role() != SavedRole::State || !before.is_in_directory() || !has_grown {
            return false;
        }

        // Both versions must end with a line, and the new one must begin with the old.
        let compare = || -> io::Result<bool> {
            let _acting = self.folder.act_as_owner()?;
            let opened = open_log(&file.place)?;
            let mut old_end = [0];
            opened.read_exact_at(&mut old_end, size - 1)?;
            Ok(old_end == *b"\n"
                && ends_with_line(&file.place)
                && hash_reader(&mut opened.take(size))?.0 == digest)
        };
        compare().unwrap_or(false)
    }

    fn build_entry(
        &self,
        path: String,
        kind: TreeKind,
        modified: i64,
        before: Option<&SavedEntry>,
    ) -> SavedEntry {
        SavedEntry {
            observed_role: self.writes.observed_role(&path),
            replaced: before.map(|before| before.modified),
            is_inherited: false,
            origin: self.ledger.origin,
            writer: rank(&self.attempt.assignment),
            object: None,
            mode: before.and_then(|before| before.mode),
            path,
            kind,
            modified,
        }
    }

    /// Returns an entry for each path of the snapshot, and adds the `hashed` contents that are not stored yet to `new`.
    fn build_entries(
        &self,
        new: &mut NewSave,
        mut hashed: BTreeMap<String, HashedFile>,
    ) -> io::Result<Vec<SavedEntry>> {
        let record = &self.ledger.record;
        let writer = rank(&self.attempt.assignment);
        let newest: BTreeMap<&String, &SavedEntry> =
            record.all().take(1).flat_map(|save| &save.entries).map(|entry| (&entry.path, entry)).collect();

        // Collect the contents that this instance has stored. Do not deduplicate against files in the shared directory, because
        // the program may delete them.
        let is_lasting = |entry: &&SavedEntry| {
            let located = self.ledger.datastore.as_ref().zip(entry.object.as_ref());
            entry.writer == writer && !located.is_some_and(|(datastore, object)| datastore.is_shared(object))
        };
        let own = record.entries().filter(is_lasting);
        let mut stored: BTreeMap<Digest, Option<String>> =
            own.filter_map(|entry| Some((entry.content()?.0, entry.object.clone()))).collect();

        let mut entries = Vec::new();
        for (path, stamp) in new.snapshot.stamps.clone() {
            // A path whose stamp has not changed keeps its entry.
            let before = newest.get(&path).copied();
            if let Some(before) = before
                && self.ledger.stamps.get(&path) == Some(&stamp)
            {
                entries.push(before.clone());
                continue;
            }

            let (kind, object) = match &stamp.kind {
                StampKind::Unsupported | StampKind::Deleted | StampKind::Omitted => continue,
                StampKind::Directory => (TreeKind::Dir, None),
                StampKind::Link { target } => {
                    // A link must work in the next attempt too, whose directories may have other paths.
                    let target =
                        self.make_relative(&path, target).unwrap_or_else(|| self.make_portable(target));
                    (TreeKind::Symlink { target }, None)
                }
                StampKind::File { executable } => {
                    let file =
                        hashed.remove(&path).expect("a snapshot captures each file that is not stored");
                    let kind =
                        TreeKind::File { digest: file.digest, size: file.size, executable: *executable };
                    (kind, new.add(&path, file, &mut stored)?)
                }
            };

            // Keep the previous entry of a file that was read again but is unchanged, so that it does not count as newly
            // written. This happens for files of another run, whose writer is `OTHER_RUN` in place of a rank, and for
            // databases after the command exits.
            if let Some(before) = before
                && [OTHER_RUN, writer].contains(&before.writer)
                && before.kind == kind
                && before.modified == stamp.modified
            {
                entries.push(SavedEntry { object, ..before.clone() });
            } else {
                entries.push(SavedEntry { object, ..self.build_entry(path, kind, stamp.modified, before) });
            }
        }
        Ok(entries)
    }

    /// Converts the absolute `target` of the symbolic link at `path` into a relative one. Returns `None` unless the
    /// target is inside the saved directory that contains the link.
    fn make_relative(&self, path: &str, target: &str) -> Option<String> {
        // Find the paths by which the program may know the link's directory, and the link's own path in that directory.
        let (mut roots, link) = match path.splitn(3, '/').collect::<Vec<_>>()[..] {
            [OUTPUTS, name, link] => (vec![self.folder.output(name)], link),
            _ if let Some(link) = path.strip_prefix(WORKING_COPY) => {
                let stable = self.stable_paths.iter().map(|stable| stable.join(WORK));
                ([self.folder.work()].into_iter().chain(stable).collect(), link)
            }
            _ => ([vec![self.ledger.directory(&self.folder)], self.aliases.clone()].concat(), path),
        };
        roots.extend(roots[0].canonicalize());

        let inside = roots.iter().find_map(|root| Path::new(target).strip_prefix(root).ok())?;
        relative_path(inside, Path::new(link))?.into_os_string().into_string().ok()
    }

    /// Returns the form of a link's `target` that the next attempt can restore. Its inputs and outputs have another path.
    fn make_portable(&self, target: &str) -> String {
        match Path::new(target).strip_prefix(self.folder.files()) {
            Ok(inside) if !self.ledger.record.is_session => format!("{ATTEMPT_FILES}{}", inside.display()),
            _ => target.to_owned(),
        }
    }

    pub(super) fn warn_of_unsupported(
        &mut self,
        stamps: &FileStamps,
        save: &CheckpointSave,
    ) -> Result<(), CheckpointError> {
        let (tree, _) = save.directory_tree()?;
        let mut state = self.writes.select(stamps, &[SavedRole::State]).map(|(path, _)| path);
        let missing = state.find(|path| !path.starts_with(WORKING_COPY) && tree.get(path).is_none()).cloned();
        drop(state);

        if let Some(path) = missing {
            let rule =
                "a checkpoint has only files, directories and links within itself, with names in UTF-8";
            self.warn_once(
                "unsupported",
                Note::incomplete(format!("`checkpoint/{path}` was not kept: {rule}")),
            );
        }
        Ok(())
    }
}

impl NewSave {
    pub(super) fn new(snapshot: Snapshot, ledger: CheckpointLedger) -> Self {
        Self { snapshot, ledger, contents: UploadContents::default(), objects: None }
    }

    fn hash(&self, path: &str, file: &CapturedFile) -> Result<HashedFile, CheckpointError> {
        let open = |place: &Path| {
            open_log(place).map_err(|error| io::Error::new(error.kind(), format!("`{path}`: {error}")))
        };

        // A file that is held by its prefix may have grown since, so copy the part that the snapshot has.
        let mut source = file.place.clone();
        if file.method == CaptureMethod::Prefix {
            source.set_extension("copy");
            let copied =
                io::copy(&mut open(&file.place)?.take(file.stamp.size), &mut File::create_new(&source)?)?;
            if copied < file.stamp.size && SavedRole::of(path) != SavedRole::Output {
                return Err(CheckpointError::Overwritten(path.to_owned()));
            }
        }

        let (digest, size) = self.contents.hash(open(&source)?, file.stamp.size)?;
        Ok(HashedFile { method: file.method, source, digest, size })
    }

    /// Adds a file's content to the upload, unless it is already in `stored`. Returns the content's path in the
    /// datastore, or `None` if it goes to the controllers.
    ///
    /// `stored` maps each known digest to such a result, and gains this content.
    fn add(
        &mut self,
        path: &str,
        HashedFile { method, source, digest, size }: HashedFile,
        stored: &mut BTreeMap<Digest, Option<String>>,
    ) -> io::Result<Option<String>> {
        if let Some(object) = stored.get(&digest) {
            return Ok(object.clone());
        }

        let object = match &self.ledger.datastore {
            // The file is in the shared directory, and so in the datastore already. The program may delete it, so no other
            // entry may refer to it through `stored`.
            Some(datastore) if method == CaptureMethod::InPlace => {
                return Ok(Some(format!("{}/{path}", datastore.shared_directory())));
            }
            Some(datastore) => {
                // A datastore is sent one directory, with a link to each new content.
                let objects = self.snapshot.directory.0.join("objects");
                if self.objects.is_none() {
                    make(&objects)?;
                }
                let name = datastore.name_of(digest);
                fs::hard_link(source, self.objects.insert(objects).join(&name))?;
                Some(datastore.object(&name))
            }
            None => {
                let parts = vec![FilePart::Bytes { from: 0, len: size }];
                self.contents.add(digest, size, ContentSource::File(source, parts));
                None
            }
        };

        stored.insert(digest, object.clone());
        Ok(object)
    }

    /// Checks that the snapshot is still valid, and fails if a file no longer has the content that was read.
    pub(super) fn check(&self) -> Result<(), CheckpointError> {
        match self.snapshot.find_overwritten() {
            Some(path) => Err(CheckpointError::Overwritten(path.to_owned())),
            None => Ok(()),
        }
    }
}
