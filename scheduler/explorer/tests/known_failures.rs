//! Reads `known-failures.txt`, the list of the planner's faults that have not been fixed yet.

use crate::exploration::play_text;
use crate::spec::finding::PropertyBreach;
use std::sync::LazyLock;

/// One way in which a known fault shows.
pub(crate) struct KnownFailure {
    pub(crate) fault: &'static str,
    /// The kind of breach, the facts that it must have, and after `!` those that it must not have.
    pub(crate) pattern: &'static str,
    example: String,
}

/// The file is read at run time, so that editing it needs no build.
pub(crate) static KNOWN_FAILURES: LazyLock<Vec<KnownFailure>> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/known-failures.txt");
    parse(std::fs::read_to_string(path).expect("the list of known failures is readable").leak())
});

fn parse(text: &'static str) -> Vec<KnownFailure> {
    let (mut failures, mut fault) = (Vec::new(), "");
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(title) = line.strip_prefix("fault: ") {
            fault = title;
        } else if let Some(pattern) = line.strip_prefix("match: ") {
            failures.push(KnownFailure { fault, pattern, example: String::new() });
        } else {
            failures.last_mut().expect("an example follows a `match:` line").example += &format!("{line}\n");
        }
    }
    failures
}

impl KnownFailure {
    fn covers(&self, breach: &PropertyBreach) -> bool {
        let holds = |word: &str| match word.strip_prefix('!') {
            Some(fact) => !breach.facts.contains(fact),
            None => breach.facts.contains(word),
        };
        let mut words = self.pattern.split_whitespace();
        words.next() == Some(&format!("{:?}", breach.kind)) && words.all(holds)
    }
}

/// Returns the index of the first entry that covers `breach`.
pub(crate) fn find_entry(breach: &PropertyBreach) -> Option<usize> {
    KNOWN_FAILURES.iter().position(|failure| failure.covers(breach))
}

#[test]
fn every_known_failure_still_occurs_in_its_example() {
    let is_stale = |(entry, failure): &(usize, &KnownFailure)| {
        !play_text(&failure.example).breaches.iter().any(|breach| find_entry(breach) == Some(*entry))
    };
    let stale = KNOWN_FAILURES.iter().enumerate().filter(is_stale);
    let stale: Vec<String> =
        stale.map(|(_, failure)| format!("{}: {}", failure.fault, failure.pattern)).collect();
    assert!(
        stale.is_empty(),
        "these no longer fail; remove them from known-failures.txt, and add their examples to regressions.rs:\n{}",
        stale.join("\n")
    );
}
