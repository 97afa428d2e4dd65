//! Plays many cases, counts what happens in them, and reports each kind of failure as a minimal case.

use crate::case::ExploredCase;
use crate::driver::{CaseResult, play};
use crate::shrink::shrink;
use crate::spec::finding::{BreachGravity, BreachKind, PropertyBreach};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Instant;

/// The highest rate of starts that need a rearrangement, in thousandths of the cases in which a run waits.
const MAX_HIDDEN_STARTS: u64 = 25;
/// At most one in this many samples may have a greedy miss.
const SAMPLES_PER_MISS: u64 = 10_000;
/// At most one in this many samples may have a needless or a costlier victim, which loses work.
const SAMPLES_PER_VICTIM: u64 = 100_000;
/// Shrinking a case takes up to a few hundred plays, and one fault can fail thousands of cases.
const MAX_REPORTS_PER_KIND: usize = 12;
/// The number of failing cases of each gravity that a search lists as it finds them.
const MAX_LISTED_CASES: u64 = 200;
/// A case that never comes to rest has hundreds of decisions.
const MAX_SHOWN_DECISIONS: usize = 60;

/// How a search treats the choices that a greedy planner may get wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GreedyMisses {
    Forbidden,
    /// They may occur at a low rate.
    Counted,
}

#[derive(Default)]
struct ExplorationTally {
    cases: u64,
    cases_with_waits: u64,
    cases_with_hidden_starts: u64,
    /// The number of cases that have a breach of each gravity.
    failed: BTreeMap<BreachGravity, u64>,
    /// The breaches by gravity, kind and facts, each with their number and the shortest case.
    breaches: BTreeMap<(BreachGravity, BreachKind, BTreeSet<&'static str>), (u64, String)>,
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

/// Describes the minimal case that has the gravest breach of the case `text`, if that has any.
pub(crate) fn describe_minimal(text: &str) -> Option<String> {
    let worst = play_text(text).breaches.into_iter().min_by_key(PropertyBreach::rate)?;
    Some(describe(&shrink_case(text, |breach| (breach.rate(), breach.kind) == (worst.rate(), worst.kind))))
}

/// Lists the cases of a file that has one on each line, with semicolons between its lines.
pub(crate) fn list_short_cases(file: &str) -> impl Iterator<Item = String> {
    file.lines()
        .filter(|line| line.starts_with("pool") && line.contains(';'))
        .map(|line| line.replace("; ", "\n"))
}

/// Plays `cases` and prints the counts. Panics with minimal cases if there is a fault, or if there are too many `misses`.
pub(crate) fn assert_properties_hold_in(cases: impl Iterator<Item = String>, misses: GreedyMisses) {
    let start = Instant::now();
    let mut tally = ExplorationTally::default();
    for text in cases {
        tally.explore(text);
    }
    println!("{tally}{:.0} cases a second", tally.cases as f64 / start.elapsed().as_secs_f64());

    let kinds = BTreeSet::from_iter(tally.breaches.keys().map(|(gravity, kind, _)| (*gravity, *kind)));
    let excessive = kinds
        .into_iter()
        .filter(|(gravity, _)| tally.count(*gravity) > tally.count_allowed(*gravity, misses));
    let report = String::from_iter(excessive.map(|(gravity, kind)| tally.describe_kind(gravity, kind)));
    assert!(report.is_empty(), "the planner and the specification disagree:\n{report}");

    // A few cases say nothing about a rate.
    assert!(
        tally.cases_with_hidden_starts * 1000 <= tally.cases_with_waits.max(1000) * MAX_HIDDEN_STARTS,
        "more than {MAX_HIDDEN_STARTS} in 1000 cases with a wait have a start that needs a rearrangement"
    );
}

impl ExplorationTally {
    fn explore(&mut self, text: String) {
        let result = play_text(&text);
        self.cases += 1;
        self.cases_with_waits += u64::from(result.has_wait);
        self.cases_with_hidden_starts += u64::from(result.has_hidden_start);
        for gravity in BTreeSet::from_iter(result.breaches.iter().map(PropertyBreach::rate)) {
            *self.failed.entry(gravity).or_default() += 1;
        }

        // A long search shows its failures at once, in the form that `fixed-faults.txt` and `CASE=` take.
        if let Some(worst) = result.breaches.iter().min_by_key(|breach| breach.rate())
            && self.count(worst.rate()) <= MAX_LISTED_CASES
        {
            let lines = Vec::from_iter(text.lines().map(str::trim));
            println!("# {worst}\n{}", lines.join("; "));
        }

        for breach in result.breaches {
            let key = (breach.rate(), breach.kind, breach.facts);
            let (count, shortest) = self.breaches.entry(key).or_insert_with(|| (0, text.clone()));
            *count += 1;
            if text.len() < shortest.len() {
                shortest.clone_from(&text);
            }
        }
    }

    fn count(&self, gravity: BreachGravity) -> u64 {
        self.failed.get(&gravity).copied().unwrap_or(0)
    }

    fn count_allowed(&self, gravity: BreachGravity, misses: GreedyMisses) -> u64 {
        match (gravity, misses) {
            (BreachGravity::Fault, _) | (_, GreedyMisses::Forbidden) => 0,
            (BreachGravity::NeedlessLoss, GreedyMisses::Counted) => self.cases.div_ceil(SAMPLES_PER_VICTIM),
            (BreachGravity::GreedyMiss, GreedyMisses::Counted) => self.cases.div_ceil(SAMPLES_PER_MISS),
        }
    }

    /// Describes the breaches of one kind by minimal cases.
    fn describe_kind(&self, gravity: BreachGravity, kind: BreachKind) -> String {
        let mut groups =
            Vec::from_iter(self.breaches.iter().filter(|(key, _)| (key.0, key.1) == (gravity, kind)));
        groups.sort_by_key(|((.., facts), _)| facts.len());
        let total: u64 = groups.iter().map(|(_, (count, _))| count).sum();
        let mut report = format!("\n{total} breaches of the kind {kind:?}\n");

        let mut shown = BTreeSet::new();
        for ((.., facts), (_, text)) in groups {
            // A case with more facts than one that is shown is most likely the same failure.
            if shown.len() >= MAX_REPORTS_PER_KIND
                || shown.iter().any(|fewer: &BTreeSet<_>| fewer.is_subset(facts))
            {
                continue;
            }
            let is_same = |breach: &PropertyBreach| {
                (breach.rate(), breach.kind) == (gravity, kind) && breach.facts.is_subset(facts)
            };
            let minimal = shrink_case(text, is_same);
            shown.extend(play_text(&minimal).breaches.into_iter().find(is_same).map(|breach| breach.facts));
            report += &format!("\n{}", describe(&minimal));
        }
        report
    }
}

impl fmt::Display for ExplorationTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExplorationTally { cases, cases_with_waits, cases_with_hidden_starts, .. } = self;
        writeln!(f, "{cases} cases, {cases_with_waits} with a wait")?;
        writeln!(f, "{cases_with_hidden_starts:>7} with a start that needs a rearrangement")?;
        writeln!(f, "{:>7} with a greedy miss", self.count(BreachGravity::GreedyMiss))?;
        writeln!(f, "{:>7} with a needless or costlier victim", self.count(BreachGravity::NeedlessLoss))?;
        writeln!(f, "{:>7} with a fault", self.count(BreachGravity::Fault))
    }
}
