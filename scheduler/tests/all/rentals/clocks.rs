//! What is billed when the leader's wall clock is wrong, or no controller runs.

use super::*;
use tidegate_scheduler::allowance::Period;

const SECOND: u64 = 1_000_000;
const DAY: u64 = 24 * 3600 * SECOND;

fn with_vm_of_seven_seconds() -> ManualCluster {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    cluster.submit(run("train", 1, Need::WholeNode));
    report_created(&mut cluster, 1);
    wait(&mut cluster, 7);
    cluster
}

/// The seconds that are billed, by the ledger and by the meter of the month.
fn billed(cluster: &ManualCluster) -> [u64; 2] {
    let state = cluster.core.state();
    let micros: u64 = state.ledger_at(cluster.moment.wall).days().map(|(_, _, parts)| parts.vm_micros).sum();
    [micros / SECOND, state.rentals().account("sky").unwrap().meter.month(cluster.moment.wall) / 1000]
}

#[test]
fn a_vm_is_billed_correctly_if_it_ends_while_the_clock_is_ahead() {
    for days in [4, 40, 4000] {
        let mut cluster = with_vm_of_seven_seconds();
        cluster.moment.wall.0 += days * DAY;
        cluster.step(Input::Wake);
        cluster.moment.elapsed.0 += 10;
        cluster.moment.wall.0 += 10_000;
        cluster.evict(1, Millis(0));
        cluster.moment.wall.0 -= days * DAY;
        cluster.step(Input::Wake);
        assert_eq!(billed(&cluster), [7, 7], "{days} days ahead");
    }
}

#[test]
fn a_month_keeps_its_spending_if_a_clock_that_was_set_back_runs_into_it_again() {
    let mut cluster = with_vm_of_seven_seconds();
    let (_, next_month) = Period::Month.around(cluster.moment.wall);
    for (wall, seconds) in [(next_month.0 + DAY, 5), (next_month.0 - SECOND, 3)] {
        cluster.moment.wall.0 = wall;
        cluster.step(Input::Wake);
        cluster.moment.elapsed.0 += seconds * 1000;
        cluster.moment.wall.0 += seconds * SECOND;
    }

    cluster.submit(run("next", 1, Need::WholeNode));
    assert_eq!(billed(&cluster), [7 + 5 + 3, 5 + 2]);
}

#[test]
fn an_outage_is_billed_and_corrected_when_a_wrong_clock_is_fixed() {
    for wrong_by in [0, 4 * DAY, 400 * DAY] {
        let mut cluster = with_vm_of_seven_seconds();
        cluster.moment.wall.0 += 3600 * SECOND + wrong_by;
        cluster.crash();
        cluster.moment.wall.0 -= wrong_by;
        cluster.step(Input::Wake);
        assert_eq!(billed(&cluster), [3607, 3607], "wrong by {wrong_by}");
    }
}
