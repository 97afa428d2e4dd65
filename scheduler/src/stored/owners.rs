//! Extracts the owners of schedules and endpoints from their definitions, which is the only place where machine version
//! 3 records them.

use crate::asset::{AssetKind, OwnerRecord};

/// Returns the value of `owner` in the outermost object of the JSON `definition`. Returns `None` if there is no such
/// key, or if assets of this `kind` do not record their owner there. Relies on the server writing the JSON without
/// spaces, and on no user name needing an escape.
pub(crate) fn owner_in_definition(kind: AssetKind, definition: &[u8]) -> Option<&str> {
    if kind.properties().owner_in_version_3 != OwnerRecord::Definition {
        return None;
    }
    let mut bytes = definition.iter();
    let mut depth = 0_i64;
    let mut is_in_string = false;
    loop {
        if depth == 1
            && !is_in_string
            && let Some(value) = bytes.as_slice().strip_prefix(b"\"owner\":\"")
        {
            return std::str::from_utf8(value.split(|byte| *byte == b'"').next()?).ok();
        }
        match bytes.next()? {
            b'\\' => {
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            b'{' if !is_in_string => depth += 1,
            b'}' if !is_in_string => depth -= 1,
            _ => {}
        }
    }
}
