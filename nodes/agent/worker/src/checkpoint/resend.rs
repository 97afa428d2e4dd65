//! Sends the files of an attempt's saves again to a leader that lacks them, as one does that was restored from a backup.
//!
//! The *record* lists an instance's snapshots, or saves. The *ledger* holds it, with its id (`content`) and the *stamps*, by
//! which changes of the stored files are noticed. A *session* is an interactive run.

use std::{collections::BTreeSet, io::Read};

use tidegate_store::{Digest, checkpoint::SavedEntry, hash_reader};

use super::{CheckpointError, ledger::CheckpointLedger, rank, saver::CheckpointSaver, upload::SaverTurn};
use crate::link::{ContentSource, FilePart, UploadContents, open_log};

impl SaverTurn<'_> {
    /// Makes sure that the present leader has all files of the stored record, and reports the record if it lacked some.
    /// Returns at once while there is no leader.
    ///
    /// Fails if the newest save cannot be completed. The next snapshot then stores all files anew.
    pub(super) async fn resend_missing(&mut self) -> Result<(), CheckpointError> {
        while let Some(leader) = self.preparer.remote.find_leader()
            && let Some(saver) = self.saver.as_ref()
            && saver.ledger.content.is_some()
            && saver.confirmed_by != Some(leader)
        {
            let needed = self.with(|saver| saver.list_needed()).await?;
            let missing = self.preparer.remote.find_missing_on_leader(&needed).await?;
            if !missing.is_empty() {
                self.resend(missing).await?;
            }
            if let Some(saver) = self.saver.as_mut() {
                saver.confirmed_by = Some(leader);
            }
        }
        Ok(())
    }

    /// Sends the `missing` contents that this node still has, with a record that leaves out the saves which need any other.
    ///
    /// Fails with `LostByControllers` if the newest save is among those left out. The next snapshot then stores its files
    /// anew.
    async fn resend(&mut self, missing: BTreeSet<Digest>) -> Result<(), CheckpointError> {
        tracing::info!(files = missing.len(), "sending the files of a checkpoint that the leader lacks");

        // A content that this node no longer has is lost only if the controllers cannot obtain it either.
        let (mut contents, gone) = self.with(move |saver| saver.find_sources(missing)).await?;
        let mut lost = BTreeSet::new();
        for digest in gone {
            if !self.preparer.remote.is_obtainable(digest).await? {
                lost.insert(digest);
            }
        }

        // Drop the saves with lost contents from a copy of the ledger. If a record remains to be sent, encode it into
        // `contents`.
        let rebuild = move |saver: &mut CheckpointSaver| {
            let mut ledger = saver.ledger.clone();
            let lost_path = ledger.forget_contents(&lost);
            if ledger.content.is_some() {
                ledger.seal(&saver.attempt.assignment, &mut contents)?;
            }
            Ok((ledger, lost_path, contents))
        };
        let (ledger, lost_path, contents) = self.with(rebuild).await?;
        self.preparer.remote.put(&contents).await?;

        // The upload has succeeded, so adopt the copy, and tell the leader of its record.
        let news = ledger.describe_record();
        let is_whole = lost_path.is_none();
        self.with(move |saver| Ok(saver.adopt_resent(ledger, is_whole)?)).await?;
        if let Some(news) = news {
            (self.announce)(news);
        }

        match lost_path {
            Some(path) => Err(CheckpointError::LostByControllers(path)),
            None => Ok(()),
        }
    }
}

impl CheckpointSaver {
    /// Lists the blobs that the controllers must have for the stored record.
    fn list_needed(&self) -> Result<Vec<Digest>, CheckpointError> {
        let (tree, blobs) = self.ledger.record.encode(rank(&self.attempt.assignment))?;
        let mut needed = tree.contents();
        // The flags of the record may have changed since it was stored, and then its description is a new one.
        if self.ledger.content != Some(tree.digest().into()) {
            let descriptions: Vec<Digest> = blobs.iter().map(|bytes| Digest::of(bytes)).collect();
            needed.retain(|digest| !descriptions.contains(digest));
        }
        needed.extend(self.ledger.content.map(Digest::from));
        Ok(needed)
    }

    /// Returns the files on this node that still have one of the `missing` contents, and the contents that none has.
    fn find_sources(
        &self,
        mut missing: BTreeSet<Digest>,
    ) -> Result<(UploadContents, BTreeSet<Digest>), CheckpointError> {
        let _acting = self.folder.act_as_owner()?;
        let mut contents = UploadContents::default();
        let mut gone = BTreeSet::new();
        let mut tried = BTreeSet::new();

        for entry in self.ledger.record.entries() {
            let Some((digest, size)) = entry.content() else { continue };
            if !missing.contains(&digest) || !tried.insert((&entry.path, digest)) {
                continue;
            }

            // A log may have grown since. A file that cannot be read is as useless as one that has changed.
            let place = self.ledger.resolve(&self.folder, &entry.path);
            let found = open_log(&place).and_then(|file| hash_reader(&mut file.take(size)));
            if found.is_ok_and(|found| found == (digest, size)) {
                let parts = vec![FilePart::Bytes { from: 0, len: size }];
                contents.add(digest, size, ContentSource::File(place, parts));
                missing.remove(&digest);
                gone.remove(&digest);
            } else {
                gone.insert(digest);
            }
        }
        Ok((contents, gone))
    }
}

impl CheckpointLedger {
    /// Forgets the saves that need one of the `lost` contents. Returns the path of such a file in the newest save, if it
    /// has one. Clears `content` if what remains must not replace the controllers' checkpoint.
    fn forget_contents(&mut self, lost: &BTreeSet<Digest>) -> Option<String> {
        let is_lost = |entry: &SavedEntry| entry.content().is_some_and(|(digest, _)| lost.contains(&digest));
        let record = &mut self.record;
        let newest = record.all().take(1).flat_map(|save| &save.entries);
        let lost_paths: BTreeSet<String> =
            newest.filter(|entry| is_lost(entry)).map(|entry| entry.path.clone()).collect();
        let lost_path = lost_paths.first().cloned();

        // Keep the highest number, so that no later save gets the number of one that is forgotten here.
        record.last_number = Some(record.find_last_number());

        // The files of a session do not belong together, so the others stay.
        if record.is_session && lost_path.is_some() {
            let newest = record.saves.iter_mut().chain(&mut record.earlier).next()?;
            newest.entries.retain(|entry| !is_lost(entry));
            // Without its mark, the incomplete snapshot is no numbered save any more.
            newest.mark = None;
        }

        for saves in [&mut record.saves, &mut record.earlier] {
            saves.retain(|save| !save.entries.iter().any(is_lost));
        }
        // This is a newer checkpoint from which the run has gone back.
        record.set_aside.take_if(|save| save.entries.iter().any(is_lost));

        // Without their stamps, the next snapshot stores the files anew: all those of a run, or the lost ones of a session.
        if lost_path.is_some() {
            self.has_new_save = false;
            self.stamps.retain(|path, _| record.is_session && !lost_paths.contains(path));
            // What is left lacks files of the session, or has no save of this attempt.
            if record.is_session || record.saves.is_empty() {
                self.content = None;
            }
        }
        lost_path
    }
}
