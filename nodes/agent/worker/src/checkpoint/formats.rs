//! Inspects the content of a file to detect whether it is truncated, or whether it is a database or a log.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use serde_json::Value;

use tidegate_store::checkpoint::has_tensor_extension;

use crate::link::open_log;

/// The maximum number of bytes of JSON that are read from a file.
const JSON_BYTES: u64 = 16 << 20;
/// The signature of the end record of a ZIP file.
const ZIP_END: &[u8] = b"PK\x05\x06";
/// The size of that record, without its comment.
const ZIP_END_BYTES: u64 = 22;
const MAX_ZIP_COMMENT_BYTES: u64 = 0xffff;
/// The size of the two records that precede it in a ZIP64 file.
const ZIP64_END_BYTES: u64 = 56 + 20;
/// The opcode with which a pickle of protocol 4 or 5 begins.
const PICKLE_FRAME: u8 = 0x95;
const TORCH_MAGIC: &[u8] = b"\x6c\xfc\x9c\x46\xf9\x20\x6a\xa8\x50\x19";
const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";
/// The number of bytes at the end of a file that are inspected to decide whether it is text.
const TEXT_BYTES: u64 = 512;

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

/// An open file whose format is being checked. Its methods return `None` if the format is another one, or a read fails.
struct InspectedFile {
    file: File,
    size: u64,
}

/// Returns whether the file at `place` is complete. Returns `None` if its format does not show this, or it cannot be
/// read. The content decides the format, and `name` matters only for files that are too short to have a signature.
///
/// `torch.save`, Keras, Stable-Baselines3 and `numpy.savez` write ZIP files.
pub(super) fn is_whole(place: &Path, name: &str) -> Option<bool> {
    let file = open_log(place).ok()?;
    let file = InspectedFile { size: file.metadata().ok()?.len(), file };
    let start = file.read(0, 32)?;
    let has_extension = |wanted: &[&str]| {
        let name = name.rsplit('/').next().unwrap_or_default();
        name.split('.').skip(1).any(|extension| wanted.contains(&extension))
    };

    match start[..] {
        // An empty file is cut if its name promises a format that is never empty.
        [] => (has_tensor_extension(name) || has_extension(&["pth", "zip", "npy"])).then_some(false),
        [b'P', b'K', 3, 4, ..] => file.has_zip_end(),
        // Safetensors begins with the length of its JSON header.
        [_, _, _, _, 0, 0, 0, 0, b'{', b'"', ..] => file.has_all_tensors(),
        [0x93, b'N', b'U', b'M', b'P', b'Y', 1, 0, low, high, ..] => {
            file.has_whole_array(u16::from_le_bytes([low, high]).into())
        }
        // The legacy format of `torch.save` appends data after its pickles.
        _ if start.windows(TORCH_MAGIC.len()).any(|bytes| bytes == TORCH_MAGIC) => None,
        [0x80, 4 | 5, PICKLE_FRAME, _, _, _, _, _, 0, 0, 0, ..] => file.has_pickle_end(),
        [0x80, 3..=5, ..] if has_extension(&["pkl", "pickle"]) => file.has_pickle_end(),
        _ => None,
    }
}

impl InspectedFile {
    /// Reads up to `count` bytes at the offset `from`.
    fn read(&self, from: u64, count: u64) -> Option<Vec<u8>> {
        let mut bytes = vec![0; count.min(self.size.saturating_sub(from)) as usize];
        self.file.read_exact_at(&mut bytes, from).ok().map(|()| bytes)
    }

    /// Reads a little-endian number of `count` bytes.
    fn read_number(&self, from: u64, count: u64) -> Option<u64> {
        Some(self.read(from, count)?.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn has_pickle_end(&self) -> Option<bool> {
        Some(self.read(self.size - 1, 1)? == b".")
    }

    fn has_zip_end(&self) -> Option<bool> {
        let from = self.size.saturating_sub(ZIP_END_BYTES + MAX_ZIP_COMMENT_BYTES);
        let tail = self.read(from, self.size)?;
        let records = tail.windows(ZIP_END_BYTES as usize).enumerate().rev();
        let mut ends = records.filter(|(_, record)| record.starts_with(ZIP_END));
        Some(ends.any(|(offset, _)| self.is_outer_zip_end(from + offset as u64) == Some(true)))
    }

    /// Returns whether the end record at `at` closes the file's own archive. Stable-Baselines3 stores PyTorch's archives
    /// in its own, so a truncated file may end with one of theirs.
    fn is_outer_zip_end(&self, at: u64) -> Option<bool> {
        // The end record, or that of ZIP64 before it, has the size and the offset of the archive's directory.
        let zip64 =
            at.checked_sub(ZIP64_END_BYTES).filter(|at| self.read(*at, 4).as_deref() == Some(b"PK\x06\x06"));
        let (directory_end, bytes, offset) = match zip64 {
            Some(at) => (at, self.read_number(at + 40, 8)?, self.read_number(at + 48, 8)?),
            None => (at, self.read_number(at + 12, 4)?, self.read_number(at + 16, 4)?),
        };

        let start = directory_end.checked_sub(bytes)?.checked_sub(offset)?;
        // Two calls of `torch.save` with one open file put one archive after the other.
        Some(bytes == 0 || start == 0 || self.read(start.checked_sub(ZIP_END_BYTES)?, 4)? == ZIP_END)
    }

    /// Checks a file in the format of safetensors.
    fn has_all_tensors(&self) -> Option<bool> {
        let length = self.read_number(0, 8).filter(|length| *length <= JSON_BYTES)?;
        let Some(data) = self.size.checked_sub(8 + length) else { return Some(false) };
        let header: Value = serde_json::from_slice(&self.read(8, length)?).ok()?;
        Some(header.as_object()?.values().all(|tensor| tensor["data_offsets"][1].as_u64() <= Some(data)))
    }

    /// Checks a NumPy array of numbers, whose header is like `{'descr': '<f4', ..., 'shape': (3, 4), }`.
    fn has_whole_array(&self, header_bytes: u64) -> Option<bool> {
        let Some(data) = self.size.checked_sub(10 + header_bytes) else { return Some(false) };
        let header = String::from_utf8(self.read(10, header_bytes)?).ok()?;
        let kind = header.strip_prefix("{'descr': '")?.split_once('\'')?.0;
        let item_bytes: u64 = kind.get(1..)?.strip_prefix(['b', 'i', 'u', 'f', 'c'])?.parse().ok()?;
        let shape = header.split_once("'shape': (")?.1.split_once(')')?.0;
        let mut lengths = shape.split(',').map(str::trim).filter(|length| !length.is_empty());
        let bytes = lengths.try_fold(item_bytes, |bytes, length| bytes.checked_mul(length.parse().ok()?))?;
        Some(data >= bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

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

    /// Writes files with Python's own libraries: an archive within an archive, two archives in a row, and a pickle.
    const WRITER: &str = r"
import io, pickle, zipfile
def pack(*contents):
    bytes = io.BytesIO()
    with zipfile.ZipFile(bytes, 'w') as archive:
        for number, content in enumerate(contents): archive.writestr(str(number), content)
    return bytes.getvalue()
open('nested', 'wb').write(pack(pack(b'policy'), pack(b'optimizer')))
open('twice', 'wb').write(pack(bytes(70000)) + pack(b'optimizer'))
open('pickle', 'wb').write(pickle.dumps(list(range(40)), 4))
header = repr({'descr': '<f4', 'fortran_order': False, 'shape': (3, 4)}).encode()
open('array', 'wb').write(b'\x93NUMPY\x01\x00' + bytes([len(header), 0]) + header + bytes(48))
";

    #[test]
    fn every_truncation_is_detected_whatever_the_extension() {
        let folder = tempfile::tempdir().unwrap();
        let python = Command::new("python3").args(["-c", WRITER]).current_dir(&folder).status();
        assert!(python.unwrap().success());
        assert_eq!(is_whole(&folder.path().join("twice"), "twice"), Some(true));
        for name in ["nested", "pickle", "array"] {
            let place = folder.path().join(name);
            assert_eq!(is_whole(&place, "state.any"), Some(true), "{name}");
            let file = File::options().write(true).open(&place).unwrap();
            for length in (11..file.metadata().unwrap().len()).rev() {
                file.set_len(length).unwrap();
                assert_eq!(is_whole(&place, "state.any"), Some(false), "{name} {length}");
            }
        }
    }
}
