//! A lab with three controllers and six workers, whose machines are drained, removed, killed, upgraded and cut off, one
//! after another. Clients submit all the time. At the end each acknowledged run has exactly one result, and a journal that
//! all machines share shows that no two attempts of a run overlapped.

mod agents;
mod controllers;
mod frozen;
mod gang;
mod leaving;
mod many_agents;
mod partition;
mod soak;

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::lab::{Lab, LabPlan};

const CONTROLLERS: [&str; 3] = ["c1", "c2", "c3"];
const WORKERS: [&str; 6] = ["w1", "w2", "w3", "w4", "w5", "w6"];
/// Seconds after which the runs of a silent machine start elsewhere.
const LOST_AFTER: u64 = 8;

/// Settings of a job that shares its machine with others.
fn one_cpu() -> Value {
    json!({"resources": {"cpus": 1}})
}

#[test]
fn machine_faults_never_cause_overlapping_attempts_or_duplicate_results() -> Result<()> {
    let test = "machine_faults_never_cause_overlapping_attempts_or_duplicate_results";
    let plan = LabPlan {
        controllers: &CONTROLLERS,
        workers: &WORKERS,
        lost_after: LOST_AFTER,
        ..LabPlan::default()
    };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    lab.submit_during("short", || {
        gang::three_machines_start_together_and_again_after_one_is_lost(&lab)?;
        leaving::a_drained_machine_finishes_its_run_and_gets_no_other(&lab)?;
        agents::a_run_outlives_its_agent(&lab)?;
        controllers::a_lost_controller_is_replaced(&lab)?;
        partition::a_cut_network_moves_runs_to_the_half_with_the_leader(&lab)?;
        leaving::a_revoked_machine_loses_its_run_and_its_place(&lab)
    })?;
    lab.check_all_runs()?;
    lab.finish();
    Ok(())
}
