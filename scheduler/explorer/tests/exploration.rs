//! Plays many cases, counts what happens in them, and reports each new kind of failure as a minimal case.

use crate::case::ExploredCase;
use crate::driver::{CaseResult, play};
use crate::known_failures::{KNOWN_FAILURES, KnownFailure, find_entry};
use crate::shrink::shrink;
use crate::spec::finding::{BreachKind, PropertyBreach};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::time::Instant;

/// The highest rate of greedy misses, in thousandths of the cases in which a run waits.
const MAX_GREEDY_MISSES: u64 = 25;
/// Shrinking a case takes up to a few hundred plays, and one fault can fail thousands of cases.
const MAX_REPORTS_PER_KIND: usize = 12;
/// A case that never comes to rest has hundreds of decisions.
const MAX_SHOWN_DECISIONS: usize = 60;

#[derive(Default)]
struct ExplorationTally {
    cases: u64,
    cases_with_waits: u64,
    cases_with_greedy_misses: u64,
    /// The number of breaches that each known failure covers.
    known: BTreeMap<usize, u64>,
    /// The breaches that no known failure covers, by kind and facts, each with their number and the shortest case.
    unknown: BTreeMap<(BreachKind, BTreeSet<&'static str>), (u64, String)>,
}

/// Plays the text of a case, and panics if it is malformed.
pub(crate) fn play_text(text: &str) -> CaseResult {
    play(&ExploredCase::parse(text).unwrap_or_else(|malformed| panic!("{malformed}, in the case\n{text}")))
}

/// Describes the decisions and breaches of a case, and shows the case as the body of a test.
pub(crate) fn describe(text: &str) -> String {
    let result = play_text(text);
    let breaches = result.breaches.iter().map(|breach| format!("// {breach}\n"));
    let decisions =
        result.decisions.iter().take(MAX_SHOWN_DECISIONS).map(|decision| format!("//   {decision}\n"));
    let lines: String = text.lines().map(|line| format!("    {}\n", line.trim())).collect();
    format!("{}assert_properties_hold(\"\n{lines}\");\n", breaches.chain(decisions).collect::<String>())
}

/// Shrinks a case while it has a breach that `selects` accepts.
fn shrink_case(text: &str, selects: impl Fn(&PropertyBreach) -> bool) -> String {
    shrink(text, |text| ExploredCase::parse(text).is_ok_and(|case| play(&case).breaches.iter().any(&selects)))
}

/// Plays `cases` and prints the counts. Panics with minimal cases if anything but a known failure has occurred.
pub(crate) fn assert_no_new_failure(cases: impl Iterator<Item = String>) {
    let (start, mut tally) = (Instant::now(), ExplorationTally::default());
    cases.for_each(|text| tally.explore(text));
    println!("{tally}{:.0} cases a second", tally.cases as f64 / start.elapsed().as_secs_f64());
    tally.assert_success();
}

impl ExplorationTally {
    fn explore(&mut self, text: String) {
        let result = play_text(&text);
        self.cases += 1;
        self.cases_with_waits += u64::from(result.has_wait);
        self.cases_with_greedy_misses += u64::from(result.has_greedy_miss);
        for breach in result.breaches {
            if let Some(entry) = find_entry(&breach) {
                *self.known.entry(entry).or_default() += 1;
                continue;
            }
            let (count, shortest) =
                self.unknown.entry((breach.kind, breach.facts)).or_insert_with(|| (0, text.clone()));
            *count += 1;
            if text.len() < shortest.len() {
                shortest.clone_from(&text);
            }
        }
    }

    /// Lists the kinds of breach that no known failure covers.
    fn list_new_kinds(&self) -> BTreeSet<BreachKind> {
        self.unknown.keys().map(|(kind, _)| *kind).collect()
    }

    fn has_too_many_misses(&self) -> bool {
        // A few cases say nothing about a rate.
        self.cases_with_greedy_misses * 1000 > self.cases_with_waits.max(1000) * MAX_GREEDY_MISSES
    }

    fn assert_success(&self) {
        let mut report = String::new();
        for kind in self.list_new_kinds() {
            let mut groups: Vec<_> = self.unknown.iter().filter(|((other, _), _)| *other == kind).collect();
            groups.sort_by_key(|((_, facts), _)| facts.len());
            let total: u64 = groups.iter().map(|(_, (count, _))| count).sum();
            writeln!(report, "\n{total} breaches of the kind {kind:?}").expect("a string can grow");
            let mut shown = BTreeSet::new();
            for ((_, facts), (_, text)) in groups {
                // A case with more facts than one that is shown is most likely the same failure.
                if shown.len() < MAX_REPORTS_PER_KIND
                    && !shown.iter().any(|fewer: &BTreeSet<_>| fewer.is_subset(facts))
                {
                    let is_same = |breach: &PropertyBreach| {
                        breach.kind == kind && breach.facts.is_subset(facts) && find_entry(breach).is_none()
                    };
                    let minimal = shrink_case(text, is_same);
                    shown.extend(
                        play_text(&minimal).breaches.into_iter().find(is_same).map(|breach| breach.facts),
                    );
                    report += &format!("\n{}", describe(&minimal));
                }
            }
        }
        assert!(report.is_empty(), "the planner and the specification disagree:\n{report}");
        assert!(
            !self.has_too_many_misses(),
            "more than {MAX_GREEDY_MISSES} in 1000 cases with a wait have a greedy miss"
        );
    }
}

impl fmt::Display for ExplorationTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExplorationTally { cases, cases_with_waits, cases_with_greedy_misses, .. } = self;
        writeln!(
            f,
            "{cases} cases, {cases_with_waits} with a wait, {cases_with_greedy_misses} with a greedy miss"
        )?;
        for (entry, count) in &self.known {
            let KnownFailure { fault, pattern, .. } = &KNOWN_FAILURES[*entry];
            writeln!(f, "{count:>7} known: {fault} [{pattern}]")?;
        }
        Ok(())
    }
}
