//! Invalid input and environments. Each case is refused or survived, with a message that says what is wrong, where, and
//! what to do.

mod damaged_log;
mod flood;
mod full_disk;
mod job_files;
mod paths;
mod requests;
mod start;

pub(crate) const POOL: &str = "{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}";

/// Checks that the text contains all of these words.
pub(crate) fn assert_contains(text: &str, all: &[&str]) {
    let missing: Vec<_> = all.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "missing {missing:?} in:\n{text}");
}
