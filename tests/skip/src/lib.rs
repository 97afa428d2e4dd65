//! Skips tests that this machine cannot run, unless that is forbidden. It has no dependencies, so the tests of every crate can
//! use it.

use std::{env, fs::File, io::Write, path::PathBuf};

/// Reports a test as skipped; the test must then return. `make test` ends with the list of them.
///
/// # Panics
///
/// With `TIDEGATE_FAULTS=required`, as in CI: there every test must run.
#[track_caller]
pub fn report_skipped(test: &str, why: &str) {
    let is_required = env::var_os("TIDEGATE_FAULTS").is_some_and(|faults| faults == "required");
    assert!(!is_required, "{test}: {why}; it must not be skipped, because TIDEGATE_FAULTS is `required`");
    eprintln!("skipped: {test}: {why}");
    if let Some(list) = env::var_os("TIDEGATE_SKIPPED") {
        // The line is appended with a single write, because tests run in parallel.
        let noted = File::options()
            .append(true)
            .open(list)
            .and_then(|mut list| list.write_all(format!("{test}: {why}\n").as_bytes()));
        noted.expect("the list of skipped tests can be written");
    }
}

/// Whether this process is root. If not, reports `test` as skipped.
pub fn is_root(test: &str) -> bool {
    let is_root =
        std::fs::metadata("/proc/self").is_ok_and(|own| std::os::unix::fs::MetadataExt::uid(&own) == 0);
    if !is_root {
        report_skipped(test, "needs root");
    }
    is_root
}

/// A file or folder of the reference data in `TIDEGATE_SHARED`, which is `../shared` of the repository's root by default. If it
/// is missing, the test is [`report_skipped`].
#[track_caller]
pub fn find_shared_folder(test: &str, part: &str) -> Option<PathBuf> {
    let default = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../shared"));
    let path = env::var_os("TIDEGATE_SHARED").map_or_else(default, PathBuf::from).join(part);
    if path.exists() {
        return Some(path);
    }
    report_skipped(test, &format!("{} is missing (TIDEGATE_SHARED sets the directory)", path.display()));
    None
}
