//! The simulator skips only those mutants that the explorer must find.

use std::collections::BTreeSet;
use std::path::Path;

/// Reads the mutants of the constant `name`. Both lists are in programs that need the feature `mutants`.
fn read_list(file: &str, name: &str) -> BTreeSet<String> {
    let source = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect(file);
    let lines = source.lines().skip_while(|line| !line.contains(&format!("const {name}:")));
    let items =
        lines.take_while(|line| *line != "];").filter_map(|line| line.trim().strip_prefix("Mutant::"));
    items.map(str::to_owned).collect()
}

#[test]
fn every_mutant_is_assigned_to_the_simulator_or_the_explorer() {
    let skipped = read_list("../examples/mutants.rs", "LEFT_TO_EXPLORER");
    let explored = read_list("../../scheduler/explorer/tests/mutants.rs", "VISIBLE");
    let unassigned = &skipped - &explored;
    assert!(!skipped.is_empty() && unassigned.is_empty(), "nothing looks for {unassigned:?}");
}
