//! Limits the length of files, so that each holds one idea.

use crate::{refuse, tree};

const MAX_LINES: usize = 600;
const MAX_90TH_PERCENTILE: usize = 400;
const MAX_MEDIAN: usize = 150;

#[test]
fn no_file_is_longer_than_600_lines() {
    let long = tree::files(".rs").into_iter().filter(|file| file.lines() > MAX_LINES);
    let offenders: Vec<String> = long.map(|file| format!("{}: {} lines", file.path, file.lines())).collect();
    refuse(
        "no Rust file has more than 600 lines",
        "Split the file by idea, and name each part after its idea.",
        &offenders,
    );
}

#[test]
fn most_files_are_short() {
    let mut production: Vec<(usize, String)> = tree::files(".rs")
        .into_iter()
        .filter(tree::File::is_production)
        .map(|file| (file.lines(), file.path))
        .collect();
    production.sort();
    let at = |share: usize| production[(production.len() * share).div_ceil(100) - 1].0;
    let median = at(50);
    let p90 = at(90);
    println!("{} files, median {median}, p90 {p90}", production.len());
    let too_long = median >= MAX_MEDIAN || p90 >= MAX_90TH_PERCENTILE;
    let longest = production.iter().rev().take(if too_long { 20 } else { 0 });
    let offenders: Vec<String> = longest.map(|(lines, path)| format!("{path}: {lines} lines")).collect();
    refuse(
        &format!(
            "the median file has fewer than {MAX_MEDIAN} lines (now {median}), nine in ten have fewer than {MAX_90TH_PERCENTILE} (now {p90})"
        ),
        "These files are the longest: split those that hold two ideas.",
        &offenders,
    );
}
