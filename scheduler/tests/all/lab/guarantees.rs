//! Teams that own GPUs, and guests that borrow them.

use super::{
    A100, RTX, build_array, build_gang, build_job, complete, count_running, create_lab, list_attempts,
    set_preemption, set_quota, settle, submit,
};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::{ClientCommand, RunLimits};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::job::{RunSetting, Submit};
use tidegate_scheduler::limits::Limits;
use tidegate_scheduler::policy::{Backfill, Preemption};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};
use tidegate_scheduler::time::Millis;

fn guarantee(cluster: &mut ManualCluster, team: &str, nominal: u64) {
    set_quota(
        cluster,
        QuotaUnit::Gpus,
        QuotaHolder::Team(team.into()),
        Allowance { nominal, ..Allowance::default() },
    );
}

fn make_urgent_and_protected(mut job: Submit) -> Submit {
    job.priority = 100;
    job.scheduling.protected = true;
    job
}

#[test]
fn an_owner_reclaims_exactly_its_guarantee_from_any_borrower() {
    let mut cluster = create_lab(&[(8, A100)]);
    guarantee(&mut cluster, "nlp", 3);
    submit(&mut cluster, make_urgent_and_protected(build_array("guest", "ben", 20)));
    assert_eq!(count_running(&cluster, "guest"), 8, "idle GPUs are lent");
    submit(&mut cluster, build_array("owner", "ann@nlp", 20));
    settle(&mut cluster);
    assert_eq!((count_running(&cluster, "owner"), count_running(&cluster, "guest")), (3, 5));
    assert_eq!(cluster.executions.len(), 11, "no attempt was stopped for nothing");
}

#[test]
fn a_guarantee_is_reclaimed_once_while_its_victims_are_slow_to_stop() {
    let mut cluster = create_lab(&[(8, A100)]);
    guarantee(&mut cluster, "nlp", 2);
    submit(&mut cluster, build_array("guest", "ben", 8));
    (1..=3).for_each(|number| submit(&mut cluster, build_job(&format!("owner-{number}"), "ann@nlp", 2)));
    cluster.advance(Millis::seconds(45));
    assert_eq!(list_attempts(&cluster, true).len(), 2);
}

#[test]
fn an_owner_does_not_wait_for_the_slow_victim_of_another_run() {
    let mut cluster = create_lab(&[(2, A100)]);
    guarantee(&mut cluster, "nlp", 2);
    for (name, user) in [("older", "ben"), ("newer", "ben"), ("first", "ann@nlp"), ("second", "ann@nlp")] {
        let mut job = build_job(name, user, 1);
        job.need = Need::Part(Resources { vcpu: 16, memory_mib: 0, gpu_milli: 1000 });
        submit(&mut cluster, job);
        cluster.advance(Millis::seconds(15));
    }
    assert_eq!(list_attempts(&cluster, true), ["newer", "older"]);
    complete(&mut cluster, "older");
    assert_eq!(list_attempts(&cluster, false), ["second"]);
}

#[test]
fn a_run_whose_victim_is_stuck_takes_another_gpu_of_its_node() {
    let mut cluster = create_lab(&[(2, A100)]);
    let mut settings = cluster.core.state().pools().next().unwrap().1.settings.clone();
    (settings.policy.preemption, settings.policy.backfill) = (Preemption::Bands, Backfill::None);
    settings.size.capacity = Resources::default();
    cluster.execute(ClientCommand::ApplyMachinePool(Box::new(settings))).unwrap();
    submit(&mut cluster, make_urgent_and_protected(build_job("protected", "ben", 1)));
    submit(&mut cluster, build_job("stuck", "ben", 1));
    submit(&mut cluster, make_urgent_and_protected(build_job("urgent", "ann", 1)));
    let mut wide = build_job("wide", "ann", 2);
    wide.priority = 100;
    submit(&mut cluster, wide);
    cluster.advance(Millis::seconds(1));
    let (workspace, run) = ("default".into(), "urgent".into());
    let settings = vec![RunSetting::Priority(90)];
    cluster.execute(ClientCommand::SetRun { workspace, run, settings }).unwrap();
    complete(&mut cluster, "protected");
    assert_eq!(list_attempts(&cluster, true), ["stuck"]);
    assert_eq!(count_running(&cluster, "urgent"), 0, "the idle GPU is kept for the wide run");
    cluster.advance(Millis::seconds(60));
    assert_eq!(list_attempts(&cluster, false), ["urgent"]);
}

#[test]
fn a_run_within_its_guarantee_is_not_preempted_at_any_priority() {
    let mut cluster = create_lab(&[(4, A100)]);
    set_preemption(&mut cluster, Preemption::Bands);
    guarantee(&mut cluster, "nlp", 3);
    submit(&mut cluster, build_array("owner", "ann@nlp", 9));
    submit(&mut cluster, make_urgent_and_protected(build_array("guest", "ben", 9)));
    settle(&mut cluster);
    assert_eq!((count_running(&cluster, "owner"), count_running(&cluster, "guest")), (3, 1));
    complete(&mut cluster, "owner");
    assert_eq!(count_running(&cluster, "owner"), 3, "the owner is ahead of a higher band");
}

/// Each run needs all CPUs. The guest could preempt the run without GPUs, and the owner would then reclaim from the guest.
#[test]
fn a_run_without_gpus_does_not_preempt_a_run_within_the_gpu_guarantee_of_its_team() {
    let mut cluster = create_lab(&[(2, A100)]);
    set_preemption(&mut cluster, Preemption::Bands);
    guarantee(&mut cluster, "nlp", 2);
    for (name, user, gpus, priority) in
        [("owner", "ann@nlp", 2, 10), ("cpus", "ann@nlp", 0, 50), ("guest", "ben", 2, 90)]
    {
        let mut job = build_job(name, user, gpus);
        job.need = Need::Part(Resources { vcpu: 32, memory_mib: 0, gpu_milli: gpus * 1000 });
        job.priority = priority;
        submit(&mut cluster, job);
    }
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["owner"]);
    assert_eq!(cluster.executions.len(), 1);
}

#[test]
fn only_protected_runs_beyond_the_guarantee_are_preempted() {
    let mut cluster = create_lab(&[(4, A100), (4, A100)]);
    guarantee(&mut cluster, "nlp", 4);
    guarantee(&mut cluster, "vision", 4);
    submit(&mut cluster, make_urgent_and_protected(build_job("first", "ann@nlp", 4)));
    submit(&mut cluster, make_urgent_and_protected(build_job("second", "ann@nlp", 4)));
    submit(&mut cluster, build_job("vision", "ben@vision", 4));
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["first", "vision"]);
    assert_eq!(cluster.executions.len(), 3);
}

#[test]
fn a_gang_reclaims_no_more_from_a_team_than_that_team_borrows() {
    let mut cluster = create_lab(&[(2, A100), (2, A100), (2, A100)]);
    guarantee(&mut cluster, "nlp", 2);
    guarantee(&mut cluster, "vision", 4);
    submit(&mut cluster, build_job("guest", "cem", 2));
    cluster.advance(Millis::seconds(60));
    // These two runs would lose less work than `guest`.
    submit(&mut cluster, build_job("nlp-1", "ann@nlp", 2));
    submit(&mut cluster, build_job("nlp-2", "ann@nlp", 2));
    submit(&mut cluster, build_gang("gang", "ben@vision", 2, 2));
    settle(&mut cluster);
    let running = list_attempts(&cluster, false);
    assert!(
        running.len() == 3 && running[..2] == ["gang", "gang"] && running[2].starts_with("nlp"),
        "{running:?}"
    );
}

#[test]
fn a_gpu_model_guarantee_is_reclaimed_on_gpus_of_that_model() {
    let mut cluster = create_lab(&[(2, RTX), (2, A100)]);
    let (unit, owner) = (QuotaUnit::GpusOfModel("A100".into()), QuotaHolder::Team("nlp".into()));
    set_quota(&mut cluster, unit, owner, Allowance { nominal: 2, ..Allowance::default() });
    submit(&mut cluster, build_array("guest", "ben", 9));
    submit(&mut cluster, build_job("owner", "ann@nlp", 2));
    settle(&mut cluster);
    assert_eq!(cluster.attempt_of("owner").0, NodeId(2));
}

#[test]
fn gpus_that_a_team_does_not_lend_stay_idle() {
    let mut cluster = create_lab(&[(8, A100)]);
    let allowance = Allowance { nominal: 4, lending_limit: Some(1), ..Allowance::default() };
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Team("nlp".into()), allowance);
    submit(&mut cluster, build_array("guest", "ben", 9));
    submit(&mut cluster, build_array("owner", "ann@nlp", 3));
    assert_eq!((count_running(&cluster, "guest"), count_running(&cluster, "owner")), (5, 3));
    assert_eq!(cluster.executions.len(), 8);
}

#[test]
fn borrowers_cannot_exhaust_an_overall_limit_and_block_an_owner() {
    let mut cluster = create_lab(&[(8, A100)]);
    guarantee(&mut cluster, "nlp", 2);
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Everyone, Allowance::capped(6));
    submit(&mut cluster, build_array("guest", "ben", 9));
    submit(&mut cluster, build_array("owner", "ann@nlp", 9));
    assert_eq!((count_running(&cluster, "guest"), count_running(&cluster, "owner")), (4, 2));
}

/// The gang can never start, so reserving the workspace's limit for it would keep every other run waiting for ever.
#[test]
fn a_gang_blocked_by_a_lending_limit_does_not_reserve_the_running_limit() {
    let mut cluster = create_lab(&[(8, A100)]);
    let allowance = Allowance { nominal: 4, lending_limit: Some(0), ..Allowance::default() };
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Team("nlp".into()), allowance);
    let limits = RunLimits::default().with_max_running(Some(2));
    let command = ClientCommand::SetWorkspace { workspace: "default".into(), limits };
    cluster.execute(command).expect("the limits are accepted");
    submit(&mut cluster, build_gang("gang", "ben", 2, 3));
    cluster.advance(Limits::default().patience.after(Millis::seconds(60)));
    submit(&mut cluster, build_job("single", "ann@nlp", 1));
    settle(&mut cluster);
    assert_eq!((count_running(&cluster, "gang"), count_running(&cluster, "single")), (0, 1));
}

#[test]
fn a_guarantee_of_vcpus_holds_beside_one_of_gpus() {
    let with_cpus = |mut job: Submit, vcpu, gpu_milli| {
        job.need = Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli });
        job
    };
    for (gpu_owner, vcpu_owner, gpu_milli, winner) in [
        ("nlp", Some("nlp"), 4000, "owner"),
        ("nlp", Some("nlp"), 0, "owner"),
        ("vision", Some("nlp"), 0, "owner"),
        ("nlp", Some("guests"), 4000, "guest"),
        // A guaranteed GPU comes with its share of the node.
        ("nlp", None, 4000, "owner"),
    ] {
        let mut cluster = create_lab(&[(4, A100)]);
        guarantee(&mut cluster, gpu_owner, 4);
        if let Some(team) = vcpu_owner {
            let allowance = Allowance { nominal: 32, ..Allowance::default() };
            set_quota(&mut cluster, QuotaUnit::Vcpus, QuotaHolder::Team(team.into()), allowance);
        }

        submit(&mut cluster, with_cpus(build_job("guest", "ben@guests", 0), 32, 0));
        submit(&mut cluster, with_cpus(build_job("owner", "ann@nlp", 0), 8, gpu_milli));
        settle(&mut cluster);
        assert_eq!(list_attempts(&cluster, false), [winner], "{gpu_owner} {vcpu_owner:?} {gpu_milli}");
    }
}
