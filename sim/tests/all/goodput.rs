//! Goodput with one bad node among 100, with and without the rules for stalls.

use tidegate_sim::{GoodputWeek, StallHandling, simulate_goodput};

/// Plays a week for each seed, checks that no healthy node is quarantined, and prints the totals. Returns the goodput in percent,
/// and in how many weeks the bad node was found.
fn measure(handling: StallHandling, seeds: u64) -> (f64, usize) {
    let weeks: Vec<GoodputWeek> = (0..seeds).map(|seed| simulate_goodput(seed, handling)).collect();
    let sum = |part: fn(&GoodputWeek) -> u64| weeks.iter().map(part).sum::<u64>() as f64;
    let goodput = 100.0 * sum(|week| week.kept) / sum(|week| week.held);
    let stalled = 100.0 * sum(|week| week.stalled) / sum(|week| week.held);
    let mut hours: Vec<u64> = weeks.iter().filter_map(|week| Some(week.found_after?.0 / 3_600_000)).collect();
    hours.sort_unstable();
    println!(
        "{handling:?}: {seeds} seeds, {} attempts, goodput {goodput:.1}%, stalled {stalled:.1}%, bad node found in {}, median hours {:?}",
        sum(|week| week.attempts),
        hours.len(),
        hours.get(hours.len() / 2),
    );
    let wrong: Vec<_> =
        weeks.iter().enumerate().filter(|(_, week)| !week.false_quarantines.is_empty()).collect();
    assert!(wrong.is_empty(), "healthy nodes are quarantined in these seeds: {wrong:#?}");
    (goodput, hours.len())
}

#[test]
fn stall_rules_find_the_bad_node_and_raise_goodput() {
    let (without, _) = measure(StallHandling::Unnoticed, 4);
    let (with, found) = measure(StallHandling::Restarted, 4);
    assert!(with > without + 5.0 && found >= 3, "goodput {with}% against {without}%; found in {found} weeks");
}

mod soak {
    use super::*;

    #[test]
    fn no_healthy_node_is_quarantined_in_500_seeds() {
        let (_, found) = measure(StallHandling::Restarted, 500);
        assert!(found >= 450, "the bad node was found in {found} weeks");
    }

    #[test]
    fn stall_reports_without_rules_quarantine_no_healthy_node() {
        measure(StallHandling::Unnoticed, 100);
        measure(StallHandling::Reported, 100);
    }
}
