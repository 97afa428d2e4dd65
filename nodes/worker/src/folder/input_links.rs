//! Replaces the links from an attempt's outputs into its inputs by their files, since the inputs go away with the attempt.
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

use super::{DiskSpace, KEPT_FOLDERS};

/// No output can have more entries, or deeper directories.
const MAX_ENTRIES: usize = 200_000;
const MAX_DEPTH: usize = 256;
/// A copy reports progress after so many bytes.
const CHUNK_BYTES: u64 = 4 << 20;
/// A link stays until its copy is complete.
const PARTIAL: &str = ".tidegate-linked";

#[derive(Debug, thiserror::Error)]
#[error("the outputs are incomplete: the input that `{}` links to cannot be copied: {error}", link.display())]
pub(crate) struct LinkNotCopied {
    link: PathBuf,
    error: io::Error,
}

/// The inputs and outputs of an attempt whose command has ended. Use it with the rights of the run's user.
pub(crate) struct InputLinks<'a> {
    /// The directory with the attempt's `wd`, `inputs` and `named`.
    pub(crate) files: &'a Path,
    /// Inputs from datastores, and outputs that are uploaded to them. Their links were resolved before the command could
    /// change any.
    pub(crate) other_inputs: &'a [PathBuf],
    pub(crate) other_outputs: &'a [PathBuf],
    pub(crate) keep_free_bytes: u64,
    /// Called whenever the work has advanced.
    pub(crate) progress: &'a dyn Fn(),
}

impl InputLinks<'_> {
    /// Blocks. It passes over directories that cannot be read, since storing the outputs reports those.
    pub(crate) fn replace(&self) -> Result<(), LinkNotCopied> {
        if self.other_inputs.is_empty() && !self.files.join("inputs").exists() {
            return Ok(());
        }
        let Ok(files) = self.files.canonicalize() else { return Ok(()) };
        let mut outputs = vec![files.join("named")];
        outputs.extend(KEPT_FOLDERS.iter().map(|kept| files.join("wd").join(kept)));
        outputs.extend_from_slice(self.other_outputs);
        for output in outputs.iter().filter(|output| output.canonicalize().is_ok_and(|real| real == **output))
        {
            for link in self.links_below(output) {
                let mut copy = InputCopy {
                    links: self,
                    own_inputs: files.join("inputs"),
                    entries: 0,
                    above: Vec::new(),
                };
                let shown = link.strip_prefix(output.parent().unwrap_or(output)).unwrap_or(&link);
                copy.replace(&link).map_err(|error| LinkNotCopied { link: shown.to_owned(), error })?;
            }
        }
        Ok(())
    }

    /// Sorted, so that links to other links always give the same result.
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

/// A file or directory of an input. It is checked after it was opened, since others may change a shared directory meanwhile.
struct LinkedInput {
    opened: File,
    real: PathBuf,
}

fn path_of(opened: &File) -> PathBuf {
    format!("/proc/self/fd/{}", opened.as_raw_fd()).into()
}

/// The work for one link.
struct InputCopy<'a> {
    links: &'a InputLinks<'a>,
    own_inputs: PathBuf,
    entries: usize,
    /// The directories that are being copied. A link to one of them is a cycle.
    above: Vec<PathBuf>,
}

impl InputCopy<'_> {
    fn replace(&mut self, link: &Path) -> io::Result<()> {
        let (Some(input), Some(directory)) = (self.open(link)?, link.parent()) else { return Ok(()) };
        // `cp -rs` copies the mode of a read-only directory.
        fs::set_permissions(directory, fs::Permissions::from_mode(directory.metadata()?.mode() | 0o700))?;
        let partial = directory.join(PARTIAL);
        // An earlier agent may have died here.
        discard(&partial)?;
        if let Err(error) = self.copy(&input, &partial) {
            return discard(&partial).and(Err(error));
        }
        if partial.is_dir() {
            fs::remove_file(link)?;
        }
        fs::rename(partial, link)
    }

    /// `None` if the path leads to no file or directory of an input.
    fn open(&self, path: &Path) -> io::Result<Option<LinkedInput>> {
        (self.links.progress)();
        let opened = match File::options().read(true).custom_flags(libc::O_PATH).open(path) {
            Ok(opened) => opened,
            // A mount has failed, so the file may well exist.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => return Err(error),
            Err(_) => return Ok(None),
        };
        let real = fs::read_link(path_of(&opened))?;
        let mut inputs = self.links.other_inputs.iter().chain([&self.own_inputs]);
        if !inputs.any(|input| real.starts_with(input)) || self.above.contains(&real) {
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
                // The notes of the run name it, as any link that leaves an output.
                None => symlink(input.real.join(&name), to.join(&name))?,
            }
        }
        self.above.pop();
        Ok(())
    }

    fn copy_file(&self, input: &LinkedInput, to: &Path) -> io::Result<()> {
        if input.real.starts_with(&self.own_inputs) && fs::hard_link(&input.real, to).is_ok() {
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
            keep_free_bytes,
            progress: &|| (),
        }
        .replace();
        (temp, done)
    }

    #[test]
    fn only_what_lies_in_an_input_is_copied() {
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
    fn a_copy_that_does_not_fit_is_an_error_and_leaves_nothing() {
        let (temp, done) = replace_after_script("ln -s $PWD/mounted/d named/o", u64::MAX);
        let message = done.unwrap_err().to_string();
        assert!(message.contains("`named/o/d`") && message.contains("does not fit"), "{message}");
        assert_eq!(fs::read_dir(temp.path().join("named/o")).unwrap().count(), 1);
    }
}
