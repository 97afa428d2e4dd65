//! A log file of a command. One that exists is opened only when the command prints something: many short ones never do.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: Option<File>,
}

impl LogFile {
    /// Makes the file, unless it exists and can be written.
    ///
    /// # Errors
    ///
    /// A message that names the file.
    pub(super) fn new(path: &Path) -> Result<Self, String> {
        let file = access(path, Access::WRITE_OK).is_err().then(|| open(path)).transpose();
        let file = file.map_err(|error| format!("cannot open the log file {}: {error}", path.display()))?;
        Ok(Self { path: path.to_owned(), file })
    }

    pub(super) fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(file) => file.write(piece),
            None => self.file.insert(open(&self.path)?).write(piece),
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).custom_flags(libc::O_NOCTTY).open(path)
}
