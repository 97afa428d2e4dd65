//! The keys of YAML files, from the constants against which `nodes/common/spec` checks them.

use std::collections::BTreeSet;

use super::job_keys::find_key_map;
use crate::tree;

/// Headings, and lines of the form `place = module:CONSTANT...`. A map of a job is given by its path, as in `job.limits`.
const OUTLINE: &str = include_str!("keys.txt");

fn strings_in_constant(module: &str, name: &str) -> Vec<String> {
    let source =
        std::fs::read_to_string(tree::root().join(format!("nodes/common/spec/src/{module}.rs"))).unwrap();
    let value = source.split_once(&format!("const {name}:")).and_then(|(_, rest)| rest.split('=').nth(1));
    let list = value.and_then(|value| value.split(']').next()).unwrap_or_default();
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

fn known_keys(constant: &str) -> Vec<String> {
    let names = match constant.split_once(':') {
        Some((module, name)) => strings_in_constant(module, name),
        None => find_key_map(constant).names().into_iter().map(str::to_owned).collect(),
    };
    let keys = names.iter().filter(|key| !key.starts_with(['$', '_']));
    let keys: Vec<String> = keys.map(|key| format!("`{key}`")).collect();
    assert!(!keys.is_empty(), "keys.txt names {constant}, which lists no keys");
    keys
}

pub(super) fn with_tables(written: &str) -> String {
    let mut page = written.to_owned();
    for line in OUTLINE.lines().filter(|line| !line.is_empty()) {
        page += &match line.split_once(" = ") {
            None => format!("\n## {line}\n\n| in | keys |\n|---|---|\n"),
            Some((place, constants)) => {
                let keys: BTreeSet<String> = constants.split(' ').flat_map(known_keys).collect();
                format!("| {place} | {} |\n", Vec::from_iter(keys).join(", "))
            }
        };
    }
    page
}
