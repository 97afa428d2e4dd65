//! Fixed seeds, most of which once found a bug. `make test` runs a sweep that checks the promises over many seeds.

use tidegate_sim::{SimulationOptions, simulate};

#[track_caller]
fn assert_promises_kept(seed: u64) {
    let simulated = simulate(seed, &SimulationOptions::default());
    assert!(simulated.verdict.is_kept(), "{simulated}");
}

#[test]
fn a_simulation_lasts_ten_minutes_and_has_200_commands() {
    let simulated = simulate(449, &SimulationOptions::default());
    assert!(simulated.verdict.is_kept(), "{simulated}");
    assert!(simulated.virtual_time.0 >= 600_000_000, "{:?}", simulated.virtual_time);
    assert!(simulated.commands >= 200, "{}", simulated.commands);
}

#[test]
fn a_gang_counts_on_no_released_node_and_a_client_on_no_late_refusal() {
    for seed in [20_261_600_006, 20_261_601_533, 20_265_000_306] {
        assert_promises_kept(seed);
    }
}

#[test]
fn a_fast_clock_does_not_end_the_time_for_which_a_new_vm_is_denied() {
    assert_promises_kept(20_261_701_544);
}

#[test]
fn nodes_of_unlike_sizes_are_taken_only_if_needed_and_by_the_shares() {
    for seed in [20_263_000_867, 20_263_001_538, 20_264_000_571, 20_267_002_955] {
        assert_promises_kept(seed);
    }
}

#[test]
fn clients_reach_controllers_that_join_after_the_faults_have_ended() {
    assert_promises_kept(20_264_000_535);
}

#[test]
fn a_repeated_submission_may_find_a_later_run_of_its_name() {
    assert_promises_kept(20_266_000_643);
}

#[test]
fn a_pool_is_planned_again_when_its_gang_loses_quota_to_another_pool() {
    assert_promises_kept(20_266_001_840);
}

#[test]
fn no_sync_fails_after_the_faults_have_ended() {
    assert_promises_kept(20_267_001_871);
}

#[test]
fn a_node_whose_drain_takes_too_long_counts_for_its_pool() {
    assert_promises_kept(20_267_001_659);
}

#[test]
fn trees_of_runs_keep_their_promises() {
    for seed in 0..40 {
        let verdict = tidegate_sim::simulate_trees(seed);
        assert!(verdict.is_kept(), "seed {seed}: {verdict}");
    }
}

#[test]
fn the_ledger_and_the_limits_in_money_keep_their_promises() {
    let verdicts = (0..30).map(|seed| (seed, tidegate_sim::simulate_ledger(seed)));
    let failed: Vec<_> = verdicts.filter(|(_, verdict)| !verdict.is_kept()).collect();
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn slow_disks_keep_their_leader_and_a_hung_one_is_left() {
    for seed in 0..40 {
        let verdict = tidegate_sim::simulate_slow_disks(seed);
        assert!(verdict.is_kept(), "seed {seed}: {verdict}");
    }
}
