//! The reference lists exactly those differences from Slurm that the comparison in `make soak` shows.

use std::collections::BTreeSet;

use crate::{refuse, tree};

#[test]
fn documented_slurm_differences_match_the_differing_test_cases() {
    let read = |path: &str| std::fs::read_to_string(tree::root().join(path)).unwrap();
    let (reference, cases) = (read("docs/migrate/slurm.md"), read("tests/soak/slurm/cases.txt"));
    let section = reference.split("\n## ").find(|section| section.starts_with("Differences")).unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let listed: BTreeSet<&str> = rows.skip(1).collect();
    let mut shown = BTreeSet::new();
    let mut offenders = Vec::new();
    for case in cases.split("\n## ").skip(1) {
        let printed_by = |system: &str| {
            case.lines()
                .filter_map(|line| line.strip_prefix(system).or(line.strip_prefix("both>")))
                .collect::<Vec<_>>()
        };
        let row = case.lines().find_map(|line| line.strip_prefix("# Differs: "));
        if row.is_some() == (printed_by("slurm>") == printed_by("tidegate>")) {
            offenders.push(format!(
                "case {}: its output and its `# Differs:` disagree",
                case.lines().next().unwrap()
            ));
        }
        shown.extend(row);
    }
    offenders.extend(listed.difference(&shown).map(|row| format!("no case shows: {row}")));
    offenders.extend(shown.difference(&listed).map(|row| format!("the reference lacks: {row}")));
    refuse(
        "the table of differences in docs/migrate/slurm.md matches tests/soak/slurm/cases.txt",
        "Give each row a case whose `# Differs:` line is the row's first cell, and run `make soak-slurm`.",
        &offenders,
    );
}
