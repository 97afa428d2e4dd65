//! Inspects the content of a file to detect whether it is truncated, or whether it is a database or a log.

use std::{os::unix::fs::FileExt, path::Path};

use serde_json::Value;

use crate::link::open_log;

/// The maximum number of bytes of JSON that are read from a file.
const JSON_BYTES: u64 = 16 << 20;
/// The size in bytes of the end record of a ZIP file, with the longest possible comment.
const ZIP_END_BYTES: u64 = 22 + 0xffff;
const TENSOR_EXTENSIONS: [&str; 7] = ["pkl", "pickle", "pt", "pth", "ckpt", "safetensors", "npz"];
const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";
/// The number of bytes at the end of a file that are inspected to decide whether it is text.
const TEXT_BYTES: u64 = 512;

pub(super) fn has_tensor_extension(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, extension)| TENSOR_EXTENSIONS.contains(&extension))
}

pub(super) fn is_sqlite(place: &Path) -> bool {
    let mut start = [0; SQLITE_HEADER.len()];
    open_log(place).and_then(|file| file.read_exact_at(&mut start, 0)).is_ok() && start == *SQLITE_HEADER
}

/// Returns `true` if the file at `place` ends with a complete line of text, as a log does.
pub(super) fn ends_with_line(place: &Path) -> bool {
    let read_end = || {
        let file = open_log(place).ok()?;
        let size = file.metadata().ok()?.len();
        let mut end = vec![0; size.min(TEXT_BYTES) as usize];
        file.read_exact_at(&mut end, size.saturating_sub(TEXT_BYTES)).ok().map(|()| end)
    };
    // Text may contain a few control characters for progress bars and colours, but never the bytes 0 to 6.
    read_end().is_some_and(|end| end.ends_with(b"\n") && end.iter().all(|byte| *byte > 6))
}

/// Returns whether the file at `place` is complete, judging by its content and the extension of `name`. Returns `None`
/// if the format does not show this, or the file cannot be read.
///
/// `torch.save` and NumPy write ZIP files.
pub(super) fn is_whole(place: &Path, name: &str) -> Option<bool> {
    let file = open_log(place).ok()?;
    let size = file.metadata().ok()?.len();
    let read = |from: u64, count: u64| {
        let mut bytes = vec![0; count.min(size.saturating_sub(from)) as usize];
        file.read_exact_at(&mut bytes, from).ok().map(|()| bytes)
    };
    let start = read(0, 9)?;
    let extension = name.rsplit_once('.')?.1;
    let has_tensors = TENSOR_EXTENSIONS.contains(&extension);
    match extension {
        _ if size == 0 => has_tensors.then_some(false),
        _ if start.starts_with(b"PK\x03\x04") && (has_tensors || extension == "bin") => {
            let end = read(size.saturating_sub(ZIP_END_BYTES), ZIP_END_BYTES)?;
            Some(end.windows(4).any(|bytes| bytes == b"PK\x05\x06"))
        }
        "safetensors" if start.get(8) == Some(&b'{') => {
            let length =
                Some(u64::from_le_bytes(*start.first_chunk()?)).filter(|length| *length <= JSON_BYTES)?;
            let Some(data) = size.checked_sub(8 + length) else { return Some(false) };
            let header: Value = serde_json::from_slice(&read(8, length)?).ok()?;
            Some(header.as_object()?.values().all(|tensor| tensor["data_offsets"][1].as_u64() <= Some(data)))
        }
        // Skip pickle protocol 2: the legacy `torch.save` format uses it, and appends data after its pickles.
        "pkl" | "pickle" if matches!(start[..], [0x80, 3..=5, ..]) => Some(read(size - 1, 1)? == b"."),
        // Python writes `NaN`, which is invalid JSON, so a parse error does not prove that the file is truncated.
        "json" if size <= JSON_BYTES => serde_json::from_slice::<Value>(&read(0, size)?).ok().map(|_| true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn truncated_tensor_file_is_detected_as_incomplete() {
        let header = br#"{"w":{"data_offsets":[0,40]}}"#;
        let tensors = [&(header.len() as u64).to_le_bytes()[..], header, &[0; 40]].concat();
        let zip = [&b"PK\x03\x04 tensors PK\x05\x06"[..], &[0; 18]].concat();
        let pickle = [&b"\x80\x04"[..], &[0; 40], b"."].concat();
        let file = tempfile::NamedTempFile::new().unwrap();
        let judge =
            |name: &str, bytes: &[u8]| fs::write(&file, bytes).map(|()| is_whole(file.path(), name)).unwrap();
        for (name, bytes) in [("model.safetensors", tensors), ("last.ckpt", zip), ("state.pkl", pickle)] {
            assert_eq!(judge(name, &bytes), Some(true), "{name}");
            for length in [0, 10, bytes.len() - 20] {
                assert_eq!(judge(name, &bytes[..length]), Some(false), "{name} {length}");
            }
            assert_eq!(judge(name, b"another format"), None);
        }
    }
}
