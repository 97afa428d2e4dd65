//! Known bugs are found, and a failing simulation is shrunk. The example `mutants` tries all known bugs.

#![cfg(feature = "mutants")]

use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::mutants::Mutant;
use tidegate_sim::swarm::Swarm;
use tidegate_sim::workload::{ClientAction, draw};
use tidegate_sim::{SimulationOptions, SimulationVerdict, find_failure, shrink, simulate};

fn with(mutant: Mutant) -> SimulationOptions {
    SimulationOptions { mutant: Some(mutant), ..SimulationOptions::default() }
}

#[test]
fn safety_and_liveness_bugs_get_different_verdicts() {
    // A seed's scenario changes whenever the simulator does, so use the first seed that yields this verdict.
    let verdict = |mutant, code| {
        let mut verdicts = (1..20).map(|seed| simulate(seed, &with(mutant)).verdict);
        verdicts.find(|verdict| verdict.exit_code() == code).expect("a seed with this verdict")
    };
    let wrong = verdict(Mutant::SkipRefund, 129);
    let stuck = verdict(Mutant::MuteFollower, 128);
    assert!(
        matches!(&wrong, SimulationVerdict::Wrong { broken } if broken[0].starts_with("S3 quota")),
        "{wrong}"
    );
    assert!(
        matches!(&stuck, SimulationVerdict::Stuck { what } if what[0].starts_with("L1 leader")),
        "{stuck}"
    );
}

#[test]
fn a_shrunk_simulation_fails_in_the_same_way() {
    let options = with(Mutant::RetryForever);
    let whole = (1..20).map(|seed| simulate(seed, &options)).find(|simulated| !simulated.verdict.is_kept());
    let whole = whole.expect("a seed that finds the bug");
    let small = shrink(whole.seed, &options, 60, &mut |_| {}).expect("the simulation fails");
    assert_eq!(small.verdict.signature(), whole.verdict.signature());
    assert!(small.faults.len() <= whole.faults.len() && small.planned.len() < whole.planned.len());
    assert!(!small.options.skip_requests.is_empty());
    let again = simulate(small.seed, &small.options);
    assert_eq!((again.trace_hash, again.verdict), (small.trace_hash, small.verdict.clone()));
    assert!(small.to_string().contains("tidegate sim replay --seed"), "{small}");
}

/// Checks that one of the small simulations finds `count` mutants, from `first` on.
fn assert_found(first: Mutant, count: usize, simulate: fn(u64) -> SimulationVerdict) {
    for mutant in Mutant::ALL.into_iter().skip_while(|mutant| *mutant != first).take(count) {
        let play = |seed| tidegate_scheduler::mutants::with(Some(mutant), || simulate(seed));
        let found = (1..300).map(|seed| (seed, play(seed))).find(|(_, verdict)| !verdict.is_kept());
        let (seed, verdict) = found.unwrap_or_else(|| panic!("no seed finds {mutant}"));
        assert!(simulate(seed).is_kept(), "seed {seed} fails without {mutant} too");
        println!("{mutant}: seed {seed}, {}", verdict.signature());
    }
}

/// Checks that each mutant trips the checker with the given title. What a seed draws changes with the simulator, so the
/// given seed is only where the search starts.
fn assert_found_by(cases: &[(Mutant, &str, u64)], choose_options: fn(u64, Mutant) -> SimulationOptions) {
    for &(mutant, title, first) in cases {
        let found = (first..first + 300)
            .find(|seed| find_failure(*seed, &choose_options(*seed, mutant), title).is_some());
        println!("{mutant}: seed {}, {title}", found.unwrap_or_else(|| panic!("`{title}` misses {mutant}")));
    }
}

#[test]
fn each_sharing_mutant_is_caught_by_its_checker() {
    assert_found_by(
        &[
            (Mutant::IgnoreRunQuota, "run quota is kept", 6),
            (Mutant::SkipRunQuotaCheck, "run quota is rechecked", 6),
            (Mutant::KeepRunCharge, "run quota is counted", 7),
            (Mutant::IgnoreShares, "teams take turns", 1),
            (Mutant::IgnorePeople, "people take turns", 6),
            (Mutant::StrandGpus, "GPUs keep their CPUs", 62),
            (Mutant::SkipPoolLimits, "pool limits hold", 6),
        ],
        |_, mutant| with(mutant),
    );
}

#[test]
fn each_reservation_and_move_mutant_is_caught_by_its_checker() {
    assert_found_by(
        &[
            (Mutant::WorstFit, "S2 placement", 1),
            (Mutant::ForgetClaim, "S10 freed capacity", 51),
            (Mutant::ReserveEmptyNodes, "S2 backfill", 10),
            (Mutant::ReserveWholeNodes, "L3 harmless runs", 109),
            (Mutant::ForecastEarlyEnds, "S17 latest start", 1),
            (Mutant::PreemptByAge, "S10 promotion", 19),
            (Mutant::FallBackEarly, "moves are justified", 11),
            (Mutant::MoveToFullPool, "moves are justified", 11),
        ],
        |_, mutant| with(mutant),
    );
}

#[test]
fn each_money_mutant_is_caught_by_its_checker() {
    assert_found_by(
        &[
            (Mutant::IgnorePriceBound, "prices are bounded", 1),
            (Mutant::ReturnAnyTime, "savings lose no work", 1),
            (Mutant::MergeAnyTime, "savings lose no work", 1),
        ],
        |_, mutant| with(mutant),
    );
}

/// Leaves out the pools and runs that have nothing to do with machines or elastic runs, which take most of a simulation's time.
fn keep_machines(seed: u64, mutant: Mutant) -> SimulationOptions {
    let is_kept = |pool: &str| ["lab", "servers", "gpu-servers", "gpu-vms", "elastic"].contains(&pool);
    let is_skipped = |action: &ClientAction| match action {
        ClientAction::Command { command: ClientCommand::ApplyPool(pool), .. } => !is_kept(&pool.name),
        ClientAction::Command { command, .. } => {
            command.submission().is_some_and(|run| !run.pool.as_deref().is_some_and(is_kept))
        }
        _ => false,
    };
    let swarm = Swarm::draw(seed, &Default::default());
    let skipped =
        draw::plan(seed, &swarm.mix, swarm.safety).into_iter().filter(|one| is_skipped(&one.action));
    SimulationOptions { skip_requests: skipped.map(|one| one.number).collect(), ..with(mutant) }
}

#[test]
fn each_gpu_booking_yield_and_resize_mutant_is_caught_by_its_checker() {
    let cases = [
        (Mutant::UseSickGpu, "GPUs are usable", 4),
        (Mutant::UseExcludedGpu, "GPUs are usable", 2),
        (Mutant::MatchAnyPart, "GPUs are usable", 2),
        (Mutant::IgnoreMachineNames, "machine choices are kept", 1),
        (Mutant::ShareDistinctNodes, "machine choices are kept", 1),
        (Mutant::TakeForeignGpuFirst, "foreign GPUs come last", 155),
        (Mutant::CrossBookings, "bookings are respected", 7),
        (Mutant::IgnoreMaintenance, "maintenance is kept", 3),
        (Mutant::KeepIntruders, "bookings are cleared", 7),
        (Mutant::KeepFailedBookedGpus, "booked GPUs work", 19),
        (Mutant::AcceptOverlap, "bookings do not overlap", 7),
        (Mutant::BeginEarly, "earliest starts are kept", 1),
        (Mutant::YieldBeyondShare, "yields keep shares", 3),
        (Mutant::ResizeWithoutLimit, "resizes are bounded", 1),
    ];
    assert_found_by(&cases, keep_machines);
}

#[test]
fn run_tree_and_sweep_mutants_are_caught() {
    assert_found(Mutant::StepTwice, 17, tidegate_sim::simulate_trees);
}

#[test]
fn cost_ledger_mutants_are_caught() {
    assert_found(Mutant::TrustConfirmation, 8, tidegate_sim::simulate_ledger);
}

#[test]
fn slow_disk_mutants_are_caught() {
    assert_found(Mutant::LeadWithHungDisk, 4, tidegate_sim::simulate_slow_disks);
}

#[test]
fn slow_network_mutants_are_caught() {
    assert_found(Mutant::DropLateReads, 4, tidegate_sim::simulate_slow_network);
}

#[test]
fn rejection_mutants_are_caught() {
    let has_fault = |seed: &u64| {
        Swarm::draw(*seed, &Default::default()).kinds.contains(&tidegate_sim::FaultKind::Rejects)
    };
    for mutant in [Mutant::ChargeRejection, Mutant::UseRejectingNode] {
        let mut verdicts = (1..100).filter(has_fault).map(|seed| simulate(seed, &with(mutant)).verdict);
        let verdict = verdicts.find(|verdict| !verdict.is_kept()).expect("a seed that finds the bug");
        assert!(verdict.to_string().contains("rejections are free"), "{mutant}: {verdict}");
    }
}

#[test]
fn a_leader_that_trusts_heartbeats_is_caught() {
    use tidegate_sim::FaultKind;
    // Other faults would replace the leader or the node before the bound is reached.
    let without = FaultKind::ALL.iter().copied().filter(|kind| *kind != FaultKind::Unkillable).collect();
    let options = SimulationOptions { without, ..with(Mutant::TrustHeartbeats) };
    let has_fault = |seed: &u64| Swarm::draw(*seed, &options.without).kinds.contains(&FaultKind::Unkillable);
    let mut verdicts = (1..200).filter(has_fault).map(|seed| simulate(seed, &options).verdict);
    let verdict = verdicts.find(|verdict| !verdict.is_kept()).expect("a seed that finds the bug");
    assert!(verdict.to_string().contains("attempts end or are reported"), "{verdict}");
}
