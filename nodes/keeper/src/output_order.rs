//! Records in which order a command has printed to its two logs, so that a terminal can show them in that order later.
//!
//! The record has a line with the lengths of both logs for each time that stdout goes on after stderr. Most short commands never
//! do that, and get no file.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// The record ends after this many lines, a few megabytes. What is printed later has no known order.
const MAX_LINES: u32 = 200_000;

/// The file with the order of an attempt's logs, beside its standard output.
pub fn order_file(stdout: &Path) -> PathBuf {
    stdout.with_extension("order")
}

#[derive(Debug)]
pub(super) struct OutputOrder {
    path: PathBuf,
    file: Option<File>,
    lines: u32,
    /// The last piece went to stderr.
    pub(super) is_at_stderr: bool,
}

impl OutputOrder {
    pub(super) fn new(stdout: &Path) -> OutputOrder {
        OutputOrder { path: order_file(stdout), file: None, lines: 0, is_at_stderr: false }
    }

    /// Notes that the last `added` bytes of stdout came after all that stderr has.
    pub(super) fn note_stdout(&mut self, added: usize, stdout: &File, stderr: &File) {
        if !std::mem::take(&mut self.is_at_stderr) || self.lines >= MAX_LINES {
            return;
        }
        self.lines += 1;
        if let Err(error) = self.append(added, stdout, stderr) {
            tracing::warn!(%error, path = %self.path.display(), "cannot record the order of a command's logs");
            self.lines = MAX_LINES;
        }
    }

    fn append(&mut self, added: usize, stdout: &File, stderr: &File) -> io::Result<()> {
        let before = stdout.metadata()?.len().saturating_sub(added as u64);
        let line = format!("{before} {}\n", stderr.metadata()?.len());
        let file = match &mut self.file {
            Some(file) => file,
            // A new file cannot be a link that the run has made.
            none => {
                none.insert(OpenOptions::new().append(true).create_new(true).mode(0o600).open(&self.path)?)
            }
        };
        file.write_all(line.as_bytes())
    }
}
