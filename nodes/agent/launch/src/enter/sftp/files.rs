//! Carries out the requests of an SFTP client on files and folders.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, DirBuilder, File, OpenOptions, ReadDir},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{DirBuilderExt, FileExt, OpenOptionsExt, symlink},
    },
    path::{Path, PathBuf},
};

use bytes::Bytes;
use russh_sftp::{
    de::from_bytes,
    extensions::{FSYNC, FsyncExtension, HARDLINK, HardlinkExtension, POSIX_RENAME, PosixRenameExtension},
    protocol::{self, Attrs, Data, Extended, Name, Packet, SftpHandle, SftpString, StatusCode, Version},
};

use super::{
    attributes::{apply_to_file, apply_to_path, describe_entry, mode_of},
    bad_message,
};

/// The maximum number of bytes that one request reads.
const MAX_READ: usize = 64 << 10;
/// The maximum number of folder entries in one response.
const ENTRIES: usize = 100;

#[derive(Default)]
pub(super) struct Files {
    open: BTreeMap<SftpHandle, Handle>,
    /// The number of handles that were given out, which names the next one.
    count: u32,
}

enum Handle {
    File(File),
    /// An open folder: its path, its entries, and the names `.` and `..` that each folder has besides.
    Folder(PathBuf, ReadDir, Vec<&'static str>),
}

impl Files {
    /// Carries out the request with this `id`, and returns the response.
    pub(super) fn carry_out(&mut self, id: u32, request: Packet) -> io::Result<Packet> {
        let done =
            |result: io::Result<()>| result.map(|()| Packet::status(id, StatusCode::Ok, "Success", "en"));
        let attributes = |found: fs::Metadata| Packet::Attrs(Attrs { id, attrs: (&found).into() });
        let one_name = |name: PathBuf| Packet::Name(Name { id, files: vec![protocol::File::dummy(name)] });

        match request {
            Packet::Init(_) => {
                let extensions =
                    [POSIX_RENAME, HARDLINK, FSYNC].map(|name| (name.to_owned(), "1".to_owned()));
                Ok(Version { extensions: extensions.into(), ..Version::new() }.into())
            }
            Packet::Open(open) => {
                let mut options = OpenOptions::from(open.pflags);
                options.mode(mode_of(&open.attrs).unwrap_or(0o666));
                Ok(self.keep(id, Handle::File(options.open(path_of(&open.filename))?)))
            }
            Packet::Close(close) => done(self.open.remove(&close.handle).map(drop).ok_or_else(unknown)),
            Packet::Read(read) => {
                let mut data = vec![0; (read.len as usize).min(MAX_READ)];
                let count = self.lookup_file(&read.handle)?.read_at(&mut data, read.offset)?;
                data.truncate(count);
                if count == 0 {
                    Err(io::ErrorKind::UnexpectedEof.into())
                } else {
                    Ok(Data { id, data }.into())
                }
            }
            Packet::Write(write) => {
                done(self.lookup_file(&write.handle)?.write_all_at(&write.data, write.offset))
            }

            Packet::Stat(stat) => fs::metadata(path_of(&stat.path)).map(attributes),
            Packet::Lstat(stat) => fs::symlink_metadata(path_of(&stat.path)).map(attributes),
            Packet::Fstat(stat) => self.lookup_file(&stat.handle)?.metadata().map(attributes),
            Packet::SetStat(set) => done(apply_to_path(&set.attrs, path_of(&set.path))),
            Packet::FSetStat(set) => done(apply_to_file(&set.attrs, self.lookup_file(&set.handle)?)),

            Packet::OpenDir(open) => {
                let path = path_of(&open.path);
                Ok(self.keep(id, Handle::Folder(path.to_owned(), fs::read_dir(path)?, vec!["..", "."])))
            }
            Packet::ReadDir(read) => Ok(Name { id, files: self.list(&read.handle)? }.into()),
            Packet::MkDir(make) => {
                let mode = mode_of(&make.attrs).unwrap_or(0o777);
                done(DirBuilder::new().mode(mode).create(path_of(&make.path)))
            }
            Packet::RmDir(remove) => done(fs::remove_dir(path_of(&remove.path))),

            Packet::Remove(remove) => done(fs::remove_file(path_of(&remove.filename))),
            // Unlike the POSIX rename extension, a plain `RENAME` must not replace an existing file.
            Packet::Rename(rename) => match fs::symlink_metadata(path_of(&rename.newpath)) {
                Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
                Err(_) => done(fs::rename(path_of(&rename.oldpath), path_of(&rename.newpath))),
            },
            Packet::RealPath(real) => resolve_path(path_of(&real.path)).map(one_name),
            Packet::ReadLink(read) => fs::read_link(path_of(&read.path)).map(one_name),
            // OpenSSH sends the target first, although the SFTP draft specifies the link path first.
            Packet::Symlink(link) => done(symlink(path_of(&link.linkpath), path_of(&link.targetpath))),
            Packet::Extended(extended) => done(self.handle_extension(extended)),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn handle_extension(&self, extended: Extended) -> io::Result<()> {
        let data = &mut Bytes::from(extended.data);
        match extended.request.as_str() {
            POSIX_RENAME => {
                let PosixRenameExtension { oldpath, newpath } = from_bytes(data).map_err(bad_message)?;
                fs::rename(path_of(&oldpath), path_of(&newpath))
            }
            HARDLINK => {
                let HardlinkExtension { oldpath, newpath } = from_bytes(data).map_err(bad_message)?;
                fs::hard_link(path_of(&oldpath), path_of(&newpath))
            }
            FSYNC => {
                let FsyncExtension { handle } = from_bytes(data).map_err(bad_message)?;
                self.lookup_file(&handle)?.sync_all()
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Stores `opened` under a new handle, and returns the response with that handle.
    fn keep(&mut self, id: u32, opened: Handle) -> Packet {
        let handle = SftpHandle::from(&self.count.to_be_bytes());
        self.count = self.count.wrapping_add(1);
        self.open.insert(handle.clone(), opened);
        protocol::Handle { id, handle }.into()
    }

    fn lookup_file(&self, handle: &SftpHandle) -> io::Result<&File> {
        match self.open.get(handle) {
            Some(Handle::File(file)) => Ok(file),
            Some(Handle::Folder(..)) | None => Err(unknown()),
        }
    }

    fn list(&mut self, handle: &SftpHandle) -> io::Result<Vec<protocol::File>> {
        let Some(Handle::Folder(path, entries, first)) = self.open.get_mut(handle) else {
            return Err(unknown());
        };
        let mut files = Vec::new();
        while files.len() < ENTRIES {
            let name = match first.pop() {
                Some(name) => name.into(),
                None => match entries.next() {
                    Some(entry) => entry?.file_name(),
                    None => break,
                },
            };
            // Skip files that were deleted since the directory was listed.
            if let Ok(found) = fs::symlink_metadata(path.join(&name)) {
                files.push(describe_entry(&name, &found));
            }
        }
        if files.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(files) }
    }
}

fn path_of(name: &SftpString) -> &Path {
    if name.is_empty() { Path::new(".") } else { Path::new(OsStr::from_bytes(name)) }
}

fn unknown() -> io::Error {
    bad_message("there is no such open file")
}

/// Returns the canonical form of `path`. Its last component need not exist, because clients resolve a path before they
/// create it.
fn resolve_path(path: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            let parent = fs::canonicalize(parent.unwrap_or(Path::new(".")))?;
            path.file_name().map_or(Err(error), |name| Ok(parent.join(name)))
        }
        found => found,
    }
}
