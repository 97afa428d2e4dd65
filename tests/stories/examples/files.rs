//! Checks each file in `examples/`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tidegate_spec::{Document, find_unsupported, read_file, read_plan};

pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples")
}

/// All job and pool files in `examples/` and its subfolders.
pub(crate) fn all() -> Vec<PathBuf> {
    let found = below(folder());
    assert!(found.len() > 10, "found only {} examples", found.len());
    // The guides to the lab and its policy apply the files in `lab`.
    found
        .into_iter()
        .filter(|path| ["plans", "lab"].iter().all(|name| !path.starts_with(folder().join(name))))
        .collect()
}

/// The scenario files of the capacity planner.
fn plans() -> Vec<PathBuf> {
    below(folder().join("plans"))
}

fn below(folder: PathBuf) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the examples can be read") {
            let path = entry.expect("the examples can be read").path();
            match path.extension().and_then(|ending| ending.to_str()) {
                _ if path.is_dir() => folders.push(path),
                Some("yml" | "yaml") => found.push(path),
                _ => {}
            }
        }
    }
    found.sort();
    found
}

#[test]
fn every_scenario_can_be_read() {
    let plans = plans();
    assert!(!plans.is_empty(), "there are examples of scenarios");
    for path in plans {
        read_plan(&path).unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
fn every_example_can_be_run() {
    for path in all() {
        let wrong = match read_file(&path).unwrap_or_else(|error| panic!("{error}")) {
            Document::Command(job) => {
                for local in job.local_paths(path.parent().expect("the path has a parent directory")) {
                    job.check_local_path(&local).unwrap_or_else(|error| panic!("{error}"));
                }
                find_unsupported(&job)
            }
            other => other.findings(),
        };
        assert!(wrong.is_empty(), "{}: {wrong:?}", path.display());
    }
}

#[test]
fn every_example_begins_with_a_comment_that_shows_a_command() {
    for path in all().into_iter().chain(plans()).chain(below(folder().join("lab"))) {
        let text = fs::read_to_string(&path).expect("the example can be read");
        let first: String = text.lines().take_while(|line| line.starts_with('#')).collect();
        assert!(
            first.contains("tidegate "),
            "{}: the comment at the top must contain a `tidegate` command",
            path.display()
        );
    }
}

#[test]
fn the_readme_lists_every_example() {
    let readme = fs::read_to_string(folder().join("README.md")).expect("the README can be read");
    for path in all().into_iter().chain(plans()) {
        let name = path
            .strip_prefix(folder())
            .expect("the path is below the examples' directory")
            .display()
            .to_string();
        assert!(readme.contains(&format!("]({name})")), "examples/README.md does not list {name}");
    }
}
