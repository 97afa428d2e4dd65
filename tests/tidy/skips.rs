//! Finds tests that skip themselves without asking whether they may.

use crate::{refuse, tree};

/// Whether a line of code reports a skip, or decides about one. The marks are split so that this file passes the check.
fn skips_by_itself(line: &str) -> bool {
    let markers =
        [concat!("\"skip", "ped:"), concat!("\"TIDEGATE_", "FAULTS\""), concat!("\"TIDEGATE_", "SHARED\"")];
    let prints = line.contains("println!(") && line.to_lowercase().contains(concat!("\"sk", "ip"));
    prints || markers.iter().any(|marker| line.contains(marker))
}

#[test]
fn all_skipped_tests_are_reported_through_one_function() {
    let mut offenders = Vec::new();
    for file in tree::files(".rs").iter().filter(|file| !file.path.starts_with("tests/skip/")) {
        let found = file.code().filter(|(_, line)| skips_by_itself(line));
        offenders.extend(found.map(|(line, text)| format!("{}:{line}: {}", file.path, text.trim())));
    }
    refuse(
        "a test is skipped only by `tidegate_skip`, which fails it in CI",
        "Call `tidegate_skip::skipped`, or `tidegate_skip::shared_folder` for reference data.",
        &offenders,
    );
}

#[test]
fn ad_hoc_skip_messages_are_detected() {
    assert!(skips_by_itself(concat!("return println!(\"S", "kipping: needs root\");")));
    assert!(skips_by_itself(concat!("    \"skip", "ped: {test}: no file\",")));
    assert!(!skips_by_itself("skipped(test, \"needs root\");"));
}
