//! Signs that a file is not whole yet: a process has it open, or its format lacks its end.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
};

use serde_json::Value;
use tidegate_keeper::terminate::find_process_family;
use tidegate_store::checkpoint::{WORKING_COPY, step_directory};

use crate::link::open_log;

/// The most bytes of JSON that are read from a file.
const JSON_BYTES: u64 = 16 << 20;
/// The last record of a ZIP file, with the longest comment.
const ZIP_END_BYTES: u64 = 22 + 0xffff;
const TENSOR_EXTENSIONS: [&str; 7] = ["pkl", "pickle", "pt", "pth", "ckpt", "safetensors", "npz"];

/// The device and inode of each file that a command's processes have open for writing only. Logs and databases stay open for
/// the whole run, but do not count, since they are opened for appending or for reading too.
pub(super) fn open_files(command: u32) -> io::Result<BTreeSet<(u64, u64)>> {
    let mut open = BTreeSet::new();
    for process in find_process_family(command.cast_signed(), Vec::new())? {
        let process = Path::new("/proc").join(process.as_raw_nonzero().to_string());
        // Processes end, and close files, meanwhile.
        for entry in fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
            let is_write_only = entry.metadata().is_ok_and(|link| link.mode() & 0o600 == 0o200);
            // Other files may be on a mount that hangs.
            let may_be_ours = || {
                fs::read_link(entry.path()).is_ok_and(|file| {
                    ["checkpoint", "/wd/"].iter().any(|part| file.to_string_lossy().contains(part))
                })
            };
            if is_write_only && may_be_ours() && !appends(&process.join("fdinfo").join(entry.file_name())) {
                open.extend(fs::metadata(entry.path()).map(|file| (file.dev(), file.ino())));
            }
        }
    }
    Ok(open)
}

fn appends(description: &Path) -> bool {
    let text = fs::read_to_string(description).unwrap_or_default();
    let flags =
        text.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    flags.is_some_and(|flags| flags & libc::O_APPEND != 0)
}

/// Whether a file is one of those that make up a save together. A working directory also has unrelated files.
pub(super) fn is_part_of_save(path: &str) -> bool {
    !path.starts_with(WORKING_COPY)
        || step_directory(path).is_some()
        || path.rsplit_once('.').is_some_and(|(_, extension)| TENSOR_EXTENSIONS.contains(&extension))
}

/// Whether the file with this name is whole, if its format tells. `torch.save` and NumPy write ZIP files.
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
        // The old format of `torch.save` has protocol 2, and data after its pickles.
        "pkl" | "pickle" if matches!(start[..], [0x80, 3..=5, ..]) => Some(read(size - 1, 1)? == b"."),
        // Python writes `NaN`, so a text that is no JSON may still be whole.
        "json" if size <= JSON_BYTES => serde_json::from_slice::<Value>(&read(0, size)?).ok().map(|_| true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_tensors_that_lacks_its_end_is_not_whole() {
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
