//! The progress that a command reports: one line such as `40% epoch 4` in a small file.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use rustix::fs::OFlags;
use tidegate_os::atomic_file::{self, Durability, SHARED};
use tidegate_types::message::Progress;

/// The maximum number of bytes that are read from the progress file.
const MAX_BYTES: u64 = 4096;
/// The maximum number of characters that are kept of a progress message.
const MESSAGE: usize = 200;

/// Parses a line such as `40% epoch 4`: a percentage and a message. Returns `None` if `text` has another form.
pub fn parse(text: &str) -> Option<Progress> {
    let (percent, message) = text.lines().next()?.split_once('%')?;
    let percent: f64 = percent.trim().parse().ok()?;
    let permille = (0.0..=100.0).contains(&percent).then_some((percent * 10.0).round() as u16)?;
    let message = message.trim().chars().filter(|c| !c.is_control()).take(MESSAGE).collect();
    Some(Progress { permille, message })
}

/// Writes the progress file at `path`, for the node to read.
///
/// # Errors
///
/// The file cannot be written.
pub fn write(path: &Path, progress: &Progress) -> io::Result<()> {
    let Progress { permille, message } = progress;
    let line = format!("{}.{}% {message}\n", permille / 10, permille % 10);
    atomic_file::write(path, line, SHARED, Durability::Unsynced)
}

/// Reads the progress file at `path`. Returns `None` if it is missing, is not a regular file, or cannot be parsed.
pub(crate) fn read(path: &Path) -> Option<Progress> {
    let mut options = OpenOptions::new();
    // Do not follow symlinks, and do not block on a FIFO that has no writer.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file: File = options.read(true).custom_flags(flags).open(path).ok()?;
    if !file.metadata().ok()?.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    parse(&String::from_utf8_lossy(&bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_progress_line_has_a_percentage_and_a_message() {
        let parsed = |text| parse(text).map(|Progress { permille, message }| (permille, message));
        assert_eq!(parsed("40% epoch 4\nmore"), Some((400, "epoch 4".to_owned())));
        assert_eq!(parsed(" 99.95 %"), Some((1000, String::new())));
        assert_eq!(parsed("0%\ta\u{7}b"), Some((0, "ab".to_owned())));
        for other in ["", "40", "x%", "101%", "-1%", "NaN%", "inf%"] {
            assert_eq!(parsed(other), None, "{other}");
        }
        assert_eq!(parsed(&format!("1% {}", "é".repeat(500))).unwrap().1.chars().count(), MESSAGE);
    }

    #[test]
    fn progress_is_read_only_from_a_regular_file() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("progress");
        assert_eq!(read(&path), None);
        let progress = Progress { permille: 405, message: "epoch 4".into() };
        write(&path, &progress).unwrap();
        assert_eq!(read(&path), Some(progress));
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1, "no draft is left");
        let link = temp.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_eq!(read(&link), None);
        assert_eq!(read(temp.path()), None);
        let pipe = temp.path().join("pipe");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::from_raw_mode(0o600),
            0,
        )
        .unwrap();
        assert_eq!(read(&pipe), None);
    }
}
