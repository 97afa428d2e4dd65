//! Habits that clippy cannot check: typed errors, and folders that can be taken in at a glance.

use std::collections::BTreeMap;

use crate::{refuse, tree};

/// Whether a line names a `Result` whose error is a `String`.
fn has_text_as_error(line: &str) -> bool {
    line.match_indices("Result<").any(|(at, found)| {
        let rest = &line[at + found.len()..];
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            match c {
                '<' | '(' => depth += 1,
                '>' | ')' if depth == 0 => break,
                '>' | ')' => depth -= 1,
                ',' if depth == 0 => return rest[at..].starts_with(", String>"),
                _ => {}
            }
        }
        false
    })
}

#[test]
fn no_function_uses_a_string_as_its_error_type() {
    assert!(has_text_as_error("fn f() -> Option<Result<(u8, u8), String>> {"));
    assert!(!has_text_as_error("fn f() -> Result<BTreeMap<u8, String>, Fault> {"));
    let mut offenders = Vec::new();
    // Two places are exempt: the error type of `AccessRole::from_str` is released API, and the simulator's checkers
    // describe violations for human readers.
    let is_exempt =
        |path: &str| path == "scheduler/types/src/access.rs" || path.starts_with("sim/src/checkers/");
    for file in tree::files(".rs")
        .iter()
        .filter(|file| file.is_production() && !file.path.ends_with("tests.rs") && !is_exempt(&file.path))
    {
        let product = file.code().take_while(|(_, line)| *line != "mod tests {");
        let found = product.filter(|(_, line)| has_text_as_error(line));
        offenders.extend(found.map(|(line, text)| format!("{}:{line}: {}", file.path, text.trim())));
    }
    refuse(
        "an error has a type",
        "Declare an enum with `thiserror`, so that callers match variants.",
        &offenders,
    );
}

/// In a build of the whole workspace, another crate would turn the feature on.
#[test]
fn crates_whose_tests_pause_time_enable_tokio_test_util() {
    let manifests = tree::files("/Cargo.toml");
    let markers = [concat!("start_", "paused"), concat!("time::", "pause("), concat!("time::", "advance(")];
    let mut offenders = Vec::new();
    for file in
        tree::files(".rs").iter().filter(|file| markers.iter().any(|marker| file.text.contains(marker)))
    {
        let enclosing = manifests
            .iter()
            .filter(|manifest| file.path.starts_with(manifest.path.trim_end_matches("Cargo.toml")));
        let crate_manifest = enclosing.max_by_key(|manifest| manifest.path.len());
        if crate_manifest.is_none_or(|manifest| !manifest.text.contains("test-util")) {
            offenders.push(file.path.clone());
        }
    }
    refuse("a crate's tests compile alone", "Add tokio's `test-util` to its dev-dependencies.", &offenders);
}

#[test]
fn every_directory_has_fewer_than_35_modules() {
    let mut counts = BTreeMap::<String, usize>::new();
    // A module with its own directory is not counted, because it already groups a subject.
    for file in
        tree::files(".rs").iter().filter(|file| !tree::root().join(&file.path).with_extension("").is_dir())
    {
        *counts.entry(file.path.rsplit_once('/').unwrap_or_default().0.to_owned()).or_default() += 1;
    }
    let crowded = counts.iter().filter(|(_, count)| **count >= 35);
    let offenders: Vec<String> = crowded.map(|(folder, count)| format!("{folder}: {count}")).collect();
    refuse("a directory has fewer than 35 modules", "Sort them into directories by subject.", &offenders);
}
