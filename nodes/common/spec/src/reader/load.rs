//! Reads a specification file into text, within a size limit.

use std::cell::RefCell;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidegate_os::text::{self, InvalidText};

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::reader::source::SourceText;

/// The largest file that is read as a specification, in bytes (1 MiB).
///
/// Job and pool files have a few KiB; a larger file is almost certainly something else.
pub const FILE_LIMIT: u64 = 1024 * 1024;

thread_local! {
    /// The files that this thread has read inside [`record_reads`].
    static READS: RefCell<Option<Vec<PathBuf>>> = const { RefCell::new(None) };
}

/// Calls `work`, and also returns the files that it has read or tried to read. One file can name others, as a
/// requirements file does with `-r`, and a caller that does not trust it has to check them all.
pub fn record_reads<T>(work: impl FnOnce() -> T) -> (T, Vec<PathBuf>) {
    let outer = READS.replace(Some(Vec::new()));
    assert!(outer.is_none(), "reads are already being recorded");
    let result = work();
    (result, READS.take().unwrap_or_default())
}

/// Reads a text file of at most [`FILE_LIMIT`] bytes.
pub(crate) fn read_source(path: &Path) -> Result<Arc<SourceText>, SpecError> {
    decode_source(&path.display().to_string(), &read_small_file(path)?)
}

/// Reads the bytes of a file. Its size is checked before reading.
///
/// # Errors
/// When the file cannot be read, or has more than [`FILE_LIMIT`] bytes.
pub fn read_small_file(path: &Path) -> Result<Vec<u8>, SpecError> {
    READS.with_borrow_mut(|reads| {
        if let Some(reads) = reads {
            reads.push(path.to_owned());
        }
    });
    let name = path.display().to_string();
    let refuse = |problem| SpecError::new(problem, ErrorLocation::in_file(&name));
    let unreadable = |error: std::io::Error| refuse(SpecProblem::Unreadable { error: error.to_string() });
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        let what = if metadata.is_dir() { "a directory" } else { "a device, pipe or socket" };
        return Err(refuse(SpecProblem::NotAFile { what }));
    }
    if metadata.len() > FILE_LIMIT {
        return Err(refuse(SpecProblem::TooLarge { bytes: Some(metadata.len()), limit: FILE_LIMIT }));
    }
    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    // Limit the read too, because the file may grow after the size check.
    let reader = File::open(path).map_err(unreadable)?;
    reader.take(FILE_LIMIT + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

/// Decodes text of at most [`FILE_LIMIT`] bytes.
pub(crate) fn decode_source(name: &str, bytes: &[u8]) -> Result<Arc<SourceText>, SpecError> {
    let file = ErrorLocation::in_file(name);
    if bytes.len() as u64 > FILE_LIMIT {
        return Err(SpecError::new(SpecProblem::TooLarge { bytes: None, limit: FILE_LIMIT }, file));
    }
    let text = text::decode(bytes).map_err(|InvalidText { encoding, line, column }| {
        let location = ErrorLocation { line: Some(line), column: Some(column), ..file };
        SpecError::new(SpecProblem::NotText { encoding }, location)
    })?;
    Ok(SourceText::new(name, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_refused_before_it_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("big.yml");
        // A sparse file takes no disk space, but reading it would take 50 MB of memory.
        File::create(&path).unwrap().set_len(50_000_000).unwrap();
        let error = read_source(&path).unwrap_err();
        assert!(matches!(error.problem(), SpecProblem::TooLarge { bytes: Some(50_000_000), .. }), "{error}");
    }

    #[test]
    fn folders_missing_files_and_other_encodings_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        assert!(matches!(read_source(folder.path()).unwrap_err().problem(), SpecProblem::NotAFile { .. }));
        let device = read_source(Path::new("/dev/null")).unwrap_err();
        assert_eq!(device.to_string(), "/dev/null: is a device, pipe or socket, not a file");
        let missing = read_source(&folder.path().join("no.yml")).unwrap_err();
        assert!(matches!(missing.problem(), SpecProblem::Unreadable { .. }));
        let latin = decode_source("latin.yml", b"name: caf\xe9").unwrap_err();
        assert!(matches!(latin.problem(), SpecProblem::NotText { encoding: "UTF-8" }));
        assert!(latin.to_string().starts_with("latin.yml:1:10: "), "{latin}");
    }

    #[test]
    fn utf_16_needs_its_byte_order_mark() {
        let bytes: Vec<u8> = "\u{feff}name: café\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode_source("job.yml", &bytes).unwrap().text, "name: café\n");
        let error = decode_source("job.yml", &bytes[2..]).unwrap_err();
        assert_eq!(error.to_string(), "job.yml:1:2: is not UTF-8 text; save the file as UTF-8");
    }
}
