//! Replaces the links from an attempt's outputs to its inputs and its other files by those files, since they go away with it.
//!
//! No other link is followed: the command may have run in a container that cannot see the files of the node.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, symlink},
    },
    path::{Path, PathBuf},
};

use tidegate_os::closed_folders::remove_folder;

use super::{DiskSpace, KEPT_FOLDERS, RemoteMounts};

/// The maximum number of entries that an output can have. `MAX_DEPTH` is the maximum depth of its directories.
const MAX_ENTRIES: usize = 200_000;
const MAX_DEPTH: usize = 256;
/// The number of bytes that are copied between two progress reports.
const CHUNK_BYTES: u64 = 4 << 20;
/// The temporary name of a copy in progress. The link that the copy replaces stays until the copy is complete.
const PARTIAL: &str = ".tidegate-linked";
/// The directories of an attempt in which its command writes.
const WRITTEN: [&str; 4] = ["wd", "tmp", "checkpoint", "named"];
/// How the short paths of `TMPDIR` begin.
const TEMPORARY_LINKS: [&str; 2] = ["/tmp/tg-", "/var/tmp/tg-"];
/// The maximum number of consecutive links that are followed through the path that the checkpoint directory had.
const MAX_HOPS: usize = 8;

#[derive(Debug, thiserror::Error)]
#[error("the outputs are incomplete: what `{}` links to cannot be copied: {error}", link.display())]
pub(crate) struct LinkNotCopied {
    link: PathBuf,
    error: io::Error,
}

/// The inputs and outputs of an attempt whose command has ended. Use it with the rights of the run's user.
pub(crate) struct InputLinks<'a> {
    /// The directory with the attempt's `wd`, `inputs` and `named`.
    pub(crate) files: &'a Path,
    /// The paths of inputs from datastores. `other_outputs` has the outputs that are uploaded to datastores. The links
    /// in these paths were resolved before the command could change any.
    pub(crate) other_inputs: &'a [PathBuf],
    pub(crate) other_outputs: &'a [PathBuf],
    /// The paths at which the command has seen its checkpoint directory, which is back in `files` by now.
    pub(crate) checkpoint_paths: &'a [PathBuf],
    pub(crate) keep_free_bytes: u64,
    /// A callback that is called whenever the work makes progress.
    pub(crate) progress: &'a dyn Fn(),
}

impl InputLinks<'_> {
    /// Replaces the links in the outputs that lead to the attempt's inputs or other files with those files. Skips
    /// directories that cannot be read, since storing the outputs reports those. This function blocks.
    pub(crate) fn replace(&self) -> Result<(), LinkNotCopied> {
        let Ok(files) = self.files.canonicalize() else { return Ok(()) };
        let kept = KEPT_FOLDERS.map(|kept| files.join("wd").join(kept));
        let mut outputs = vec![files.join("named")];
        outputs.extend_from_slice(&kept);
        outputs.extend_from_slice(self.other_outputs);
        let mounts = RemoteMounts::list_except(
            &[std::slice::from_ref(&files), self.other_inputs, self.other_outputs].concat(),
        );
        for output in
            outputs.iter().filter(|output| mounts.resolve(output).is_ok_and(|real| real == **output))
        {
            for link in self.links_below(output) {
                let named = link.ancestors().find(|above| above.parent() == Some(&files.join("named")));
                let same_output = match named {
                    Some(named) => vec![named.to_owned()],
                    None if kept.contains(output) => kept.to_vec(),
                    None => vec![output.clone()],
                };
                let mut copy = InputCopy {
                    links: self,
                    mounts: &mounts,
                    files: &files,
                    link: &link,
                    entries: 0,
                    above: Vec::new(),
                };
                let shown = link.strip_prefix(output.parent().unwrap_or(output)).unwrap_or(&link);
                copy.replace(&same_output)
                    .map_err(|error| LinkNotCopied { link: shown.to_owned(), error })?;
            }
        }
        Ok(())
    }

    /// Returns the symbolic links below `output`. They are sorted, so that links to other links always give the same
    /// result.
    fn links_below(&self, output: &Path) -> Vec<PathBuf> {
        let mut links = Vec::new();
        let mut directories = vec![output.to_owned()];
        while let Some(directory) = directories.pop() {
            (self.progress)();
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                    Ok(kind) if kind.is_symlink() => links.push(entry.path()),
                    _ => {}
                }
            }
        }
        links.sort();
        links
    }
}

/// A file or directory of the run. It is checked after it was opened, since others may change a shared directory meanwhile.
struct LinkedInput {
    opened: File,
    real: PathBuf,
}

fn path_of(opened: &File) -> PathBuf {
    format!("/proc/self/fd/{}", opened.as_raw_fd()).into()
}

/// The state for replacing one link with a copy of its target.
struct InputCopy<'a> {
    links: &'a InputLinks<'a>,
    mounts: &'a RemoteMounts,
    /// The canonical path of the attempt's directory.
    files: &'a Path,
    link: &'a Path,
    entries: usize,
    /// The directories that are being copied. A link to one of them is a cycle.
    above: Vec<PathBuf>,
}

impl InputCopy<'_> {
    /// Replaces the link with a copy of its target. A link that leads into `same_output` stays, because it can be
    /// stored as a link.
    fn replace(&mut self, same_output: &[PathBuf]) -> io::Result<()> {
        let link = self.link;
        let leaves = |input: &LinkedInput| !same_output.iter().any(|output| input.real.starts_with(output));
        let input = self.open(link)?;
        if input.is_none() && self.leads_to_earlier_temporary() {
            return Err(io::Error::other(
                "it was in the $TMPDIR of an earlier attempt; write it into the working directory instead",
            ));
        }
        let (Some(input), Some(directory)) = (input.filter(leaves), link.parent()) else {
            return Ok(());
        };
        // Make the directory writable, because `cp -rs` copies the mode of a read-only directory.
        fs::set_permissions(directory, fs::Permissions::from_mode(directory.metadata()?.mode() | 0o700))?;
        let partial = directory.join(PARTIAL);
        // Remove any partial copy left by a previous agent that died.
        discard(&partial)?;
        if let Err(error) = self.copy(&input, &partial) {
            return discard(&partial).and(Err(error));
        }
        if partial.is_dir() {
            fs::remove_file(link)?;
        }
        fs::rename(partial, link)
    }

    /// Returns `true` if the link was restored from a snapshot, which does not have the `TMPDIR` that it leads into.
    fn leads_to_earlier_temporary(&self) -> bool {
        let Ok(target) = fs::read_link(self.link) else { return false };
        let is_temporary = |above: &&Path| {
            above.ends_with("tmp")
                && TEMPORARY_LINKS.iter().any(|start| above.to_string_lossy().starts_with(start))
        };
        let is_own =
            |temporary: &Path| self.mounts.resolve(temporary).is_ok_and(|real| real.starts_with(self.files));
        target.ancestors().filter(is_temporary).last().is_some_and(|temporary| !is_own(temporary))
    }

    /// Follows the links that name the checkpoint directory by a path which it no longer has.
    fn follow_checkpoint_links(&self, path: &Path) -> PathBuf {
        let mut path = path.to_owned();
        for _ in 0..MAX_HOPS {
            let parent = path.parent().and_then(|parent| self.mounts.resolve(parent).ok());
            let real = parent.zip(path.file_name()).map(|(parent, name)| parent.join(name));
            let Some(Ok(target)) = real.filter(|real| !self.mounts.contains(real)).map(fs::read_link) else {
                break;
            };
            let mut inside =
                self.links.checkpoint_paths.iter().filter_map(|seen| target.strip_prefix(seen).ok());
            path = match inside.next() {
                Some(rest) => self.files.join("checkpoint").join(rest),
                None => path.parent().unwrap_or(&path).join(&target),
            };
        }
        path
    }

    /// Returns `true` if the canonical path `real` is part of an input or of what the command has written.
    fn is_of_run(&self, real: &Path) -> bool {
        let is_written = WRITTEN
            .iter()
            .any(|name| real.parent().is_some_and(|above| above.starts_with(self.files.join(name))));
        is_written
            || real.starts_with(self.files.join("inputs"))
            || self.links.other_inputs.iter().any(|input| real.starts_with(input))
    }

    /// Opens the target of `path`. Returns `None` if that is not a file or directory of the run, or is one whose copy
    /// would contain itself.
    fn open(&self, path: &Path) -> io::Result<Option<LinkedInput>> {
        (self.links.progress)();
        let path = self.follow_checkpoint_links(path);
        let open = |real: PathBuf| File::options().read(true).custom_flags(libc::O_PATH).open(real);
        let opened = match self.mounts.resolve(&path).and_then(open) {
            Ok(opened) => opened,
            // `EIO` means that a mount has failed, so the file may well exist.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => return Err(error),
            Err(_) => return Ok(None),
        };
        let real = fs::read_link(path_of(&opened))?;
        if !self.is_of_run(&real) || self.above.contains(&real) || self.link.starts_with(&real) {
            return Ok(None);
        }
        let found = opened.metadata()?;
        Ok((found.is_file() || found.is_dir()).then_some(LinkedInput { opened, real }))
    }

    fn copy(&mut self, input: &LinkedInput, to: &Path) -> io::Result<()> {
        if input.opened.metadata()?.is_file() {
            return self.copy_file(input, to);
        }
        fs::create_dir(to)?;
        self.above.push(input.real.clone());
        for entry in fs::read_dir(path_of(&input.opened))? {
            self.entries += 1;
            if self.entries > MAX_ENTRIES || self.above.len() > MAX_DEPTH {
                return Err(io::Error::other(
                    "it has more files or deeper directories than an output can have",
                ));
            }
            let entry = entry?;
            let name = entry.file_name();
            match self.open(&entry.path())? {
                Some(inner) => self.copy(&inner, &to.join(name))?,
                // Keep the entry as a symlink. The run's notes report it, like any symlink that points outside an
                // output.
                None => symlink(input.real.join(&name), to.join(&name))?,
            }
        }
        self.above.pop();
        Ok(())
    }

    fn copy_file(&self, input: &LinkedInput, to: &Path) -> io::Result<()> {
        let is_of_datastore = self.links.other_inputs.iter().any(|other| input.real.starts_with(other));
        if input.real.starts_with(self.files) && !is_of_datastore && fs::hard_link(&input.real, to).is_ok() {
            return Ok(());
        }
        let from = File::open(path_of(&input.opened))?;
        let found = from.metadata()?;
        let mut copy =
            File::options().write(true).create_new(true).mode(found.mode() & 0o777 | 0o600).open(to)?;
        if DiskSpace::of(to)?.is_less_than(found.len().saturating_add(self.links.keep_free_bytes)) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "it does not fit the node's disk"));
        }
        while io::copy(&mut (&from).take(CHUNK_BYTES), &mut copy)? > 0 {
            (self.links.progress)();
        }
        Ok(())
    }
}

fn discard(partial: &Path) -> io::Result<()> {
    match partial.symlink_metadata() {
        Ok(found) if found.is_dir() => remove_folder(partial),
        Ok(_) => fs::remove_file(partial),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a script in an attempt's directory, which has the input `mounted`, and replaces its links.
    fn replace_after_script(
        script: &str,
        keep_free_bytes: u64,
    ) -> (tempfile::TempDir, Result<(), LinkNotCopied>) {
        let temp = tempfile::tempdir().unwrap();
        let script = format!(
            "mkdir -p named/o mounted/d other; echo rows > mounted/d/a; echo private > other/b; {script}"
        );
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", &script])
                .current_dir(&temp)
                .status()
                .unwrap()
                .success()
        );
        let other_inputs = &[temp.path().canonicalize().unwrap().join("mounted")];
        let done = InputLinks {
            files: temp.path(),
            other_inputs,
            other_outputs: &[],
            checkpoint_paths: &[PathBuf::from("/gone/checkpoint")],
            keep_free_bytes,
            progress: &|| (),
        }
        .replace();
        (temp, done)
    }

    #[test]
    fn only_symlink_targets_inside_an_input_are_copied() {
        let script = "ln -s other inputs; ln -s . mounted/d/cycle; ln -s $PWD/other mounted/d/out; ln -s $PWD/mounted/d $PWD/inputs/b named/o";
        let (temp, done) = replace_after_script(script, 0);
        done.unwrap();
        let output = temp.path().join("named/o");
        fs::remove_dir_all(temp.path().join("mounted")).unwrap();
        assert_eq!(fs::read_to_string(output.join("d/a")).unwrap(), "rows\n");
        for link in ["b", "d/cycle", "d/out"] {
            assert!(output.join(link).is_symlink(), "{link}");
        }
    }

    #[test]
    fn symlinks_to_run_files_are_copied_but_those_within_the_output_are_kept() {
        let script = "mkdir -p wd/saved wd/outputs wd/logs tmp checkpoint named/other
            for file in wd/saved/a tmp/b checkpoint/c named/other/d named/o/own wd/logs/e; do echo $file > $file; done
            ln -s /gone/checkpoint/c checkpoint/last; ln -s ../logs/e ../saved wd/outputs
            ln -s $PWD/wd/saved ../../tmp/b /gone/checkpoint/last ../other/d $PWD/wd $PWD/named named/o; ln -s own named/o/alias";
        let (temp, done) = replace_after_script(script, 0);
        done.unwrap();
        for (path, source) in [
            ("named/o/saved/a", "wd/saved/a"),
            ("named/o/b", "tmp/b"),
            ("named/o/last", "checkpoint/c"),
            ("named/o/d", "named/other/d"),
            ("wd/outputs/saved/a", "wd/saved/a"),
        ] {
            let path = temp.path().canonicalize().unwrap().join(path);
            assert_eq!(path.canonicalize().unwrap(), path);
            assert_eq!(fs::read_to_string(path).unwrap().trim(), source);
        }
        for link in ["named/o/alias", "named/o/wd", "named/o/named", "wd/outputs/e"] {
            assert!(temp.path().join(link).is_symlink(), "{link}");
        }
    }

    #[test]
    fn copy_without_enough_space_fails_and_leaves_no_partial_file() {
        let (temp, done) = replace_after_script("ln -s $PWD/mounted/d named/o", u64::MAX);
        let message = done.unwrap_err().to_string();
        assert!(message.contains("`named/o/d`") && message.contains("does not fit"), "{message}");
        assert_eq!(fs::read_dir(temp.path().join("named/o")).unwrap().count(), 1);
    }
}
