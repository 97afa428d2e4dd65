//! The reference policies give the results that papers have published.

#[path = "../../../examples/published/study.rs"]
mod study;

use std::path::PathBuf;
use study::compare;

/// A file in the folder of reference data; `None` if it is missing.
fn data(name: &str) -> Option<PathBuf> {
    tidegate_skip::find_shared_folder("plan::published", &format!("data/{name}"))
}

/// Checks all figures of a table, and returns how many there are.
fn check(log: &str, expected: &str) -> Option<usize> {
    let comparison = compare(&data(log)?, &data(expected)?).expect("log and table can be read");
    println!("{} ({})", comparison.title, comparison.tolerance);
    for row in &comparison.rows {
        let policy = &row.policy;
        let figure = &row.figure;
        println!("{policy}, {figure}: {} published, {} ours", row.published, row.ours);
        assert!(row.is_as_published(), "{policy}, {figure}: {} instead of {}", row.ours, row.published);
    }
    assert!(comparison.is_as_published());
    Some(comparison.rows.len())
}

#[test]
fn easy_on_kth_sp2_matches_the_published_results() {
    let figures = check("swf/kth_sp2_raw.swf.gz", "swf/kth_sp2_expected.json");
    assert!(figures.is_none_or(|figures| figures == 7), "{figures:?}");
}

#[test]
fn five_policies_on_lublin_256_match_the_published_results() {
    let figures = check("swf/lublin_256.swf.gz", "swf/lublin_256_expected.json");
    assert!(figures.is_none_or(|figures| figures == 20), "{figures:?}");
}

#[test]
fn job_starts_and_placements_match_batsim() {
    let figures = check("batsim/medium_late_jobs.csv", "batsim/medium_late_expected.json");
    assert!(figures.is_none_or(|figures| figures == 14), "{figures:?}");
}
