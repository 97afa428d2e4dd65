//! Reads the mount table. The `procfs` crates fail on it if any mount point is not UTF-8, and don't unescape paths.

use std::{ffi::OsString, fs, io, os::unix::ffi::OsStringExt, path::PathBuf};

/// One line of `/proc/self/mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// The directory of the file system that the mount shows.
    pub root: PathBuf,
    pub point: PathBuf,
    /// The type of the file system, such as `ext4`.
    pub kind: String,
    /// The options of the file system, separated by commas.
    pub options: String,
}

/// Returns all mounts in the order in which they were mounted. Without `/proc`, there are none.
pub fn list_mounts() -> io::Result<Vec<MountEntry>> {
    match fs::read("/proc/self/mountinfo") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        table => Ok(parse_mounts(&table?)),
    }
}

/// Parses lines such as `36 35 0:30 /root /mount/point options - type source super-options`.
pub fn parse_mounts(table: &[u8]) -> Vec<MountEntry> {
    let parse = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let root = unescape(fields.nth(3)?);
        let point = unescape(fields.next()?);

        let mut of_file_system = fields.skip_while(|field| *field != b"-").map(String::from_utf8_lossy);
        let kind = of_file_system.nth(1).unwrap_or_default().into_owned();
        let options = of_file_system.nth(1).unwrap_or_default().into_owned();
        Some(MountEntry { root, point, kind, options })
    };
    table.split(|byte| *byte == b'\n').filter_map(parse).collect()
}

/// Decodes a path from the mount table, in which the kernel writes white space and backslashes as a backslash and three
/// octal digits.
fn unescape(written: &[u8]) -> PathBuf {
    let mut parts = written.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        bytes.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_keep_their_bytes() {
        let table = b"33 31 0:30 /a\\134b /media/caf\xe9\\040x rw shared:1 - vfat /dev/sdb1 rw,utf8\n";
        let expected = MountEntry {
            root: "/a\\b".into(),
            point: OsString::from_vec(b"/media/caf\xe9 x".to_vec()).into(),
            kind: "vfat".to_owned(),
            options: "rw,utf8".to_owned(),
        };
        assert_eq!(parse_mounts(table), [expected]);
    }
}
