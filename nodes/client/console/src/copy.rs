//! Sends a file or folder from one machine to another as one stream: a byte that tells files and folders apart,
//! followed by a tar archive.
//!
//! The files belong to a running run, which may change them during the transfer. Each is sent with the length that it
//! had at first.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;
use tar::{Archive, Builder, EntryType, Header};
use tidegate_os::atomic_file::DraftFile;

const FILE: u8 = b'f';
const FOLDER: u8 = b'd';

/// Writes the file or folder at `path` to `to`, recursively. Sockets and devices are left out.
pub fn pack(path: &Path, mut to: impl Write) -> io::Result<()> {
    let is_folder = fs::metadata(path)?.is_dir();
    to.write_all(&[if is_folder { FOLDER } else { FILE }])?;
    let mut archive = Builder::new(to);
    if is_folder {
        add_entries(&mut archive, path, Path::new(""))?;
    } else {
        add_file(&mut archive, path, Path::new("file"))?;
    }
    archive.into_inner()?.flush()
}

fn add_entries(archive: &mut Builder<impl Write>, root: &Path, below: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root.join(below))? {
        let name = below.join(entry?.file_name());
        let path = root.join(&name);
        let found = match fs::symlink_metadata(&path) {
            // The entry was deleted after the directory was listed.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found?,
        };
        if found.is_dir() {
            archive.append_dir(&name, &path)?;
            add_entries(archive, root, &name)?;
        } else if found.is_symlink() {
            let mut header = Header::new_gnu();
            header.set_metadata(&found);
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            archive.append_link(&mut header, &name, fs::read_link(&path)?)?;
        } else if found.is_file() {
            add_file(archive, &path, &name)?;
        }
    }
    Ok(())
}

fn add_file(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let file = File::open(path).map_err(|error| at(path, &error))?;
    let found = file.metadata()?;
    let mut header = Header::new_gnu();
    header.set_metadata(&found);
    // Pad with zeros if the file has shrunk, because the header with its length is sent first.
    let content = file.chain(io::repeat(0)).take(found.len());
    archive.append_data(&mut header, name, content)
}

/// Reads what [`pack`] has written. If `target` is a folder, the copy goes into it and is called `name`.
pub fn unpack(mut from: impl Read, target: &Path, name: &Path) -> io::Result<()> {
    let mut kind = [0];
    from.read_exact(&mut kind)?;
    let target = if target.is_dir() { target.join(name) } else { target.to_owned() };
    let mut archive = Archive::new(from);
    match kind[0] {
        FOLDER => {
            match fs::create_dir(&target) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists && target.is_dir() => {}
                made => made.map_err(|error| at(&target, &error))?,
            }
            archive.unpack(&target)?;
        }
        FILE => {
            let mut file = archive.entries()?.next().ok_or(ErrorKind::UnexpectedEof)??;
            if !file.header().entry_type().is_file() {
                return Err(io::Error::new(ErrorKind::InvalidData, "the copy is not a regular file"));
            }
            // Unpack to a temporary file, so that an interrupted copy does not replace a complete file with a partial
            // one.
            let draft = DraftFile::beside(&target).map_err(|error| at(&target, &error))?;
            file.unpack(draft.path()).and_then(|_| draft.publish()).map_err(|error| at(&target, &error))?;
        }
        _ => return Err(io::Error::new(ErrorKind::InvalidData, "the other side has another release")),
    }
    // Read the stream to its end, so that the sender does not get a broken pipe.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    // Report the root cause: a tar error only says what was attempted, and its source says why it failed.
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    io::Error::new(error.kind(), format!("{}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    fn copy(from: &Path, to: &Path) -> io::Result<()> {
        let mut stream = Vec::new();
        pack(from, &mut stream)?;
        unpack(&*stream, to, Path::new(from.file_name().unwrap()))
    }

    #[test]
    fn folder_copy_preserves_contents_modes_and_symlinks() {
        let temp = tempfile::tempdir().unwrap();
        let from = temp.path().join("from");
        fs::create_dir_all(from.join("a/b")).unwrap();
        fs::write(from.join("a/b/run.sh"), "x").unwrap();
        fs::set_permissions(from.join("a/b/run.sh"), fs::Permissions::from_mode(0o750)).unwrap();
        symlink("b/run.sh", from.join("a/link")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();
        let to = temp.path().join("to");
        copy(&from, &to).unwrap();
        assert_eq!(fs::read(to.join("a/link")).unwrap(), b"x");
        assert_eq!(fs::metadata(to.join("a/b/run.sh")).unwrap().permissions().mode() & 0o777, 0o750);
        assert!(!to.join("socket").exists());
        copy(&from, &to).unwrap();
        assert!(to.join("from/a/b/run.sh").exists(), "an existing directory gets the copy");
    }

    #[test]
    fn interrupted_copy_does_not_replace_the_target_file() {
        let temp = tempfile::tempdir().unwrap();
        let from = temp.path().join("from");
        let to = temp.path().join("to");
        fs::write(&from, vec![7; 100_000]).unwrap();
        fs::write(&to, "old").unwrap();
        let mut stream = Vec::new();
        pack(&from, &mut stream).unwrap();
        assert!(unpack(&stream[..50_000], &to, Path::new("from")).is_err());
        assert_eq!(fs::read(&to).unwrap(), b"old");
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 2);
        copy(&from, &to).unwrap();
        assert_eq!(fs::read(&to).unwrap().len(), 100_000);
        let error = copy(&from, &temp.path().join("absent/to")).unwrap_err().to_string();
        assert!(error.ends_with("to: No such file or directory (os error 2)"), "{error}");
    }
}
