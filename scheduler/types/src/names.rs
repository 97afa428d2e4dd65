//! Checks the names of runs, pools, workspaces and teams.

use crate::refusal::Refusal;
use std::borrow::Cow;

/// Refuses a `name` that is not safe to use in URLs, file names and command lines. `what` describes the name in the
/// refusal.
pub fn check_name(what: impl Into<Cow<'static, str>>, name: &str) -> Result<(), Refusal> {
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
