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
fn gangs_ignore_released_nodes_and_clients_ignore_late_refusals() {
    for seed in [20_261_600_006, 20_261_601_533, 20_265_000_306] {
        assert_promises_kept(seed);
    }
}

#[test]
fn a_fast_clock_does_not_cut_short_a_new_vms_not_found_grace_period() {
    assert_promises_kept(20_261_701_544);
}

#[test]
fn nodes_of_different_sizes_are_taken_only_as_needed_and_by_fair_share() {
    for seed in [20_263_000_867, 20_263_001_538, 20_264_000_571, 20_267_002_955] {
        assert_promises_kept(seed);
    }
}

#[test]
fn clients_reach_controllers_that_join_after_the_faults_have_ended() {
    assert_promises_kept(20_264_000_535);
}

#[test]
fn a_repeated_submission_may_return_a_later_run_with_the_same_name() {
    assert_promises_kept(20_266_000_643);
}

#[test]
fn a_pool_is_planned_again_when_its_gang_loses_quota_to_another_pool() {
    assert_promises_kept(20_266_001_840);
}

#[test]
fn a_leader_that_hears_only_old_messages_need_not_work() {
    assert_promises_kept(144_000_235);
}

#[test]
fn a_late_run_need_not_move_to_the_pool_of_another_team() {
    assert_promises_kept(144_200_140);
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
fn a_gang_beyond_the_quota_does_not_take_the_only_probe_of_its_pool() {
    assert_promises_kept(174_004_067);
}

#[test]
fn no_fallback_rents_for_a_run_whose_budget_ends_during_the_boot() {
    assert_promises_kept(174_005_329);
}

#[test]
fn claims_hold_and_stops_cease() {
    for seed in [151_000_073, 151_000_074, 151_000_157, 151_000_246, 808_000_031] {
        assert_promises_kept(seed);
    }
}

#[test]
fn run_trees_keep_their_invariants() {
    for seed in 0..40 {
        let verdict = tidegate_sim::simulate_trees(seed);
        assert!(verdict.is_kept(), "seed {seed}: {verdict}");
    }
}

#[test]
fn the_cost_ledger_and_spending_limits_keep_their_invariants() {
    let verdicts = (0..30).chain([173_002_840]).map(|seed| (seed, tidegate_sim::simulate_ledger(seed)));
    let failed: Vec<_> = verdicts.filter(|(_, verdict)| !verdict.is_kept()).collect();
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn slow_disks_keep_the_leader_but_a_hung_disk_replaces_it() {
    for seed in 0..40 {
        let verdict = tidegate_sim::simulate_slow_disks(seed);
        assert!(verdict.is_kept(), "seed {seed}: {verdict}");
    }
}

#[test]
fn slow_lines_and_pausing_hosts_only_make_the_cluster_slower() {
    for seed in 0..20 {
        let verdict = tidegate_sim::simulate_slow_network(seed);
        assert!(verdict.is_kept(), "seed {seed}: {verdict}");
    }
}
