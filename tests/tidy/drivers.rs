//! Drivers match every `Effect` and `Input` by name, so that a new variant does not compile until each
//! driver handles it.
//!
//! The check relies on formatted code: match arms are indented four columns more than their `match`.

use crate::{
    refuse,
    tree::{self, File},
};

/// The enums that the core and its drivers exchange.
const CLOSED: [&str; 4] = ["Effect::", "Input::", "ProviderEvent::", "ClientCommand::"];

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Whether an arm matches all remaining variants: `_` or a bare name.
fn is_wildcard(arm: &str) -> bool {
    let Some((pattern, _)) = arm.split_once("=>") else { return false };
    let pattern = pattern.split(" if ").next().unwrap_or(pattern).trim();
    pattern.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && pattern.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Line numbers and text of the wildcard arms in matches on a closed enum.
fn wildcards(file: &File) -> Vec<(usize, &str)> {
    let lines: Vec<&str> = file.text.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if !line.trim_end().ends_with('{') || !line.contains("match ") || line.trim_start().starts_with("//")
        {
            continue;
        }
        let depth = indent(line);
        let block = lines[at + 1..].iter().take_while(|line| line.is_empty() || indent(line) > depth);
        let arms: Vec<(usize, &str)> = block
            .enumerate()
            .map(|(below, line)| (at + 2 + below, *line))
            .filter(|(_, line)| indent(line) == depth + 4)
            .collect();
        let pattern = |line: &str| line.trim_start().trim_start_matches("| ").to_owned();
        if arms.iter().any(|(_, arm)| CLOSED.iter().any(|name| pattern(arm).starts_with(name))) {
            found.extend(arms.into_iter().filter(|(_, arm)| is_wildcard(arm.trim())));
        }
    }
    found
}

#[test]
fn drivers_match_every_effect_and_input_without_wildcards() {
    let mut offenders = Vec::new();
    let mut matches = 0;
    let folders = ["scheduler/src/", "nodes/", "sim/"];
    for file in
        tree::files(".rs").iter().filter(|file| folders.iter().any(|folder| file.path.starts_with(folder)))
    {
        if !file.is_production() || file.path.ends_with("/tests.rs") {
            continue;
        }
        matches += file.code().filter(|(_, line)| line.trim_start().starts_with("Effect::")).count();
        offenders.extend(
            wildcards(file).iter().map(|(line, arm)| format!("{}:{line}: {}", file.path, arm.trim())),
        );
    }
    assert!(matches > 0, "no code matches an `Effect`: was the enum renamed? Then update this check");
    refuse(
        "drivers match every Effect and Input by name",
        "List the variants instead of a wildcard, so that each new one has to be handled here.",
        &offenders,
    );
}

#[test]
fn wildcard_match_arms_are_detected() {
    let text = "fn f() {\n    match effect {\n        Effect::A => 1,\n        Effect::B { x } => {\n            match x {\n                \
                _ => 2,\n            }\n        }\n        other => 3,\n    }\n    match n {\n        _ => 4,\n    }\n}\n";
    let file = File { path: String::new(), text: text.to_owned() };
    assert_eq!(wildcards(&file), [(9, "        other => 3,")]);
}
