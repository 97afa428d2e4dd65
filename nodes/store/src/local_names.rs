//! Adapts the names in a tree to systems that cannot store all names of Linux.

use std::borrow::Cow;
use std::collections::HashMap;

use crate::{FolderTree, MaterializeError};

/// The characters that Windows reserves. A backslash or a colon could even lead out of the destination.
const RESERVED: &str = "\\:*?\"<>|";
/// The distances from an ASCII character to its full-width form, and from a control character or space to its symbol.
const TO_FULL_WIDTH: u32 = 0xFEE0;
const TO_SYMBOL: u32 = 0x2400;

/// Returns the path under which the entry at `path` is written on this system.
pub(crate) fn to_local_path(path: &str) -> Cow<'_, str> {
    if cfg!(windows) { to_windows_path(path).into() } else { path.into() }
}

/// Replaces what Windows does not allow with characters that look alike, as rclone does.
fn to_windows_path(path: &str) -> String {
    let convert = |name: &str| {
        let replace = |(at, c): (usize, char)| {
            let is_last = at + 1 == name.len();
            let offset = match c {
                ..' ' => TO_SYMBOL,
                ' ' if is_last => TO_SYMBOL,
                '.' if is_last => TO_FULL_WIDTH,
                _ if RESERVED.contains(c) => TO_FULL_WIDTH,
                _ => 0,
            };
            char::from_u32(u32::from(c) + offset).unwrap_or(c)
        };
        let mark = is_device(name).then_some('_');
        mark.into_iter().chain(name.char_indices().map(replace)).collect::<String>()
    };
    path.split('/').map(convert).collect::<Vec<_>>().join("/")
}

/// Returns `true` if Windows takes `name` for a device, whatever its extension.
fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end().to_ascii_uppercase();
    let number = stem.strip_prefix("COM").or(stem.strip_prefix("LPT"));
    ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem.as_str())
        || number.is_some_and(|number| number.chars().count() == 1 && number.chars().all(char::is_numeric))
}

/// Fails if two entries of `tree` would overwrite each other on a file system that ignores letter case.
pub(crate) fn check_distinct_without_case(tree: &FolderTree) -> Result<(), MaterializeError> {
    let mut seen = HashMap::new();
    for entry in tree.entries() {
        if let Some(first) = seen.insert(to_local_path(&entry.path).to_lowercase(), &entry.path) {
            return Err(MaterializeError::SameName { first: first.clone(), second: entry.path.clone() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TreeEntry, TreeKind};

    #[test]
    fn names_that_windows_reserves_are_replaced() {
        for (path, expected) in [
            ("logs/größe.txt", "logs/größe.txt"),
            ("logs/12:30.log", "logs/12：30.log"),
            (r"..\..\x", "..＼..＼x"),
            ("C:/a./b /c\n", "C：/a．/b␠/c␊"),
            ("aux/nul.txt/com1/com10/console", "_aux/_nul.txt/_com1/com10/console"),
        ] {
            assert_eq!(to_windows_path(path), expected);
        }
    }

    #[test]
    fn names_that_differ_only_in_case_are_found() {
        let check = |paths: [&str; 2]| {
            let entries = paths.map(|path| TreeEntry { path: path.into(), kind: TreeKind::Dir });
            check_distinct_without_case(&FolderTree::new(entries.into()).unwrap())
                .map_err(|error| error.to_string())
        };
        assert_eq!(check(["Data", "logs"]), Ok(()));
        assert!(check(["Data", "data"]).unwrap_err().starts_with("Data and data would be the same file"));
    }
}
