//! Applies the file attributes of SFTP, and formats them as `ls -l` does.

use std::{
    ffi::OsStr,
    fs::{self, File, FileTimes, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown},
    path::Path,
    time::Duration,
};

use jiff::{Timestamp, tz::TimeZone};
use russh_sftp::protocol::{self, FileAttributes, FileType};

/// Returns the permissions that a client has given, without the type of the file.
pub(super) fn mode_of(attributes: &FileAttributes) -> Option<u32> {
    attributes.permissions.map(|mode| mode & 0o7777)
}

pub(super) fn apply_to_file(attributes: &FileAttributes, file: &File) -> io::Result<()> {
    if let Some(size) = attributes.size {
        file.set_len(size)?;
    }
    if attributes.uid.is_some() {
        fchown(file, attributes.uid, attributes.gid)?;
    }
    if let Some(mode) = mode_of(attributes) {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    if let (Ok(accessed), Ok(modified)) = (attributes.accessed(), attributes.modified()) {
        file.set_times(FileTimes::new().set_accessed(accessed).set_modified(modified))?;
    }
    Ok(())
}

pub(super) fn apply_to_path(attributes: &FileAttributes, path: &Path) -> io::Result<()> {
    if attributes.uid.is_some() {
        chown(path, attributes.uid, attributes.gid)?;
    }
    // Set the permissions before opening the file, because it may only become accessible through them.
    if let Some(mode) = mode_of(attributes) {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    match (attributes.size, attributes.mtime) {
        (None, None) => Ok(()),
        (Some(_), _) => apply_to_file(attributes, &File::options().write(true).open(path)?),
        (None, Some(_)) => apply_to_file(attributes, &File::open(path)?),
    }
}

/// Formats a Unix time with the time of day if it is within the last half year, and with the year otherwise.
fn format_date(seconds: u32) -> String {
    const HALF_YEAR_SECONDS: i64 = 365 * 86_400 / 2;
    let age = Timestamp::now().as_second() - i64::from(seconds);
    let form = if (0..HALF_YEAR_SECONDS).contains(&age) { "%b %e %H:%M" } else { "%b %e  %Y" };
    let time = Timestamp::UNIX_EPOCH + Duration::from_secs(seconds.into());
    TimeZone::system().to_datetime(time).strftime(form).to_string()
}

/// Describes an entry of a folder, with the line that clients show verbatim. The crate's line has no columns, and shows
/// a link as a plain file.
pub(super) fn describe_entry(name: &OsStr, found: &Metadata) -> protocol::File {
    let attrs = FileAttributes::from(found);
    let kind = match attrs.file_type() {
        FileType::Dir => 'd',
        FileType::Symlink => 'l',
        FileType::File => '-',
        FileType::Other => '?',
    };
    let longname = format!(
        "{kind}{} {:>3} {:<8} {:<8} {:>12} {} {}",
        attrs.permissions(),
        found.nlink(),
        found.uid(),
        found.gid(),
        found.len(),
        format_date(attrs.mtime.unwrap_or_default()),
        name.display()
    );
    protocol::File { filename: name.as_encoded_bytes().into(), longname, attrs }
}
