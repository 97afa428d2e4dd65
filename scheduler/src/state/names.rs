//! Checks the names of runs, pools, workspaces and teams.

use crate::refusal::Refusal;
use std::borrow::Cow;

/// Names are used in URLs, file names and command lines.
pub(super) fn check_name(what: impl Into<Cow<'static, str>>, name: &str) -> Result<(), Refusal> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_valid = name.len() <= 255
        && name.chars().all(plain)
        && name.chars().next().is_some_and(|c| c.is_ascii_alphanumeric());
    if is_valid {
        Ok(())
    } else {
        Err(Refusal::BadName { what: what.into(), name: name.chars().take(300).collect() })
    }
}
