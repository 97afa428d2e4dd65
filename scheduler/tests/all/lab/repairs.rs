//! Repairs of queued runs, and runs that start only once.

use super::support::{save, set_options};
use super::{
    A100, build_gang, build_job, complete, create_lab, execute_as, list_attempts, set_preemption, set_quota,
    settle, submit,
};
use crate::manual_cluster::{ManualCluster, pool, select};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::job::{After, DependsOn, Ending, FOR_EVER, RunRepair, RunSetting};
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};
use tidegate_scheduler::run_rules::RunRules;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Outcome, Refusal};

fn repair(
    cluster: &mut ManualCluster,
    name: &str,
    change: impl Fn(&mut RunRepair),
) -> Result<Outcome, Refusal> {
    let mut repair = RunRepair::default();
    change(&mut repair);
    let settings = vec![RunSetting::Repair(Box::new(repair))];
    execute_as(
        cluster,
        "ann",
        ClientCommand::SetRun { workspace: "default".into(), run: name.into(), settings },
    )
}

fn depend_on(run: &str) -> Vec<After> {
    vec![After::new(run, DependsOn::Completed)]
}

#[test]
fn a_run_that_starts_once_fails_when_it_is_preempted() {
    for mut job in [build_job("once", "ann", 2), build_gang("once", "ann", 2, 1)] {
        let mut cluster = create_lab(&[(2, A100)]);
        set_preemption(&mut cluster, Preemption::Bands);
        (job.priority, job.settings.starts_once) = (10, true);
        submit(&mut cluster, job);
        save(&mut cluster, "once");
        assert!(!cluster.core.state().find_run("default", "once").unwrap().1.may_cross_bookings());
        submit(&mut cluster, build_job("urgent", "ben", 2));
        settle(&mut cluster);
        complete(&mut cluster, "urgent");
        assert_eq!(
            cluster.core.state().find_run("default", "once").unwrap().1.ending(),
            Some(Ending::Failed)
        );
    }
}

#[test]
fn a_waiting_gang_gets_another_size_within_the_limits_of_its_pool() {
    let mut cluster = create_lab(&[(2, A100), (2, A100), (2, A100)]);
    set_options(&mut cluster, |options| options.rules.limits.nodes = Some(3));
    submit(&mut cluster, build_job("single", "ann", 2));
    submit(&mut cluster, build_gang("wide", "ann", 3, 2));
    for (name, members) in [("wide", 4), ("wide", 1), ("wide", 0), ("single", 2)] {
        assert!(
            repair(&mut cluster, name, |repair| repair.members = Some(members)).is_err(),
            "{name} {members}"
        );
    }
    assert_eq!(super::count_running(&cluster, "wide"), 0);

    repair(&mut cluster, "wide", |repair| repair.members = Some(2)).unwrap();
    settle(&mut cluster);
    assert_eq!(super::count_running(&cluster, "wide"), 2);
    assert!(repair(&mut cluster, "wide", |repair| repair.members = Some(1)).is_err());
}

#[test]
fn a_cancelled_dependent_can_wait_for_a_newer_run_but_not_for_itself() {
    let mut cluster = create_lab(&[(4, A100)]);
    submit(&mut cluster, build_job("first", "ann", 1));
    for (name, earlier) in [("second", "first"), ("third", "second")] {
        let mut job = build_job(name, "ann", 1);
        job.scheduling.after = depend_on(earlier);
        submit(&mut cluster, job);
    }
    let cycle = repair(&mut cluster, "second", |repair| repair.after = Some(depend_on("third")));
    assert!(cycle.unwrap_err().to_string().contains("wait for itself"));
    repair(&mut cluster, "third", |repair| repair.after = Some(Vec::new())).unwrap();
    cluster.execute(ClientCommand::Cancel(select("first", None))).unwrap();
    cluster.end_stopped();
    submit(&mut cluster, build_job("fixed", "ann", 1));
    repair(&mut cluster, "second", |repair| repair.after = Some(depend_on("fixed"))).unwrap();
    execute_as(&mut cluster, "ann", ClientCommand::Retry(select("second", None))).unwrap();
    assert_eq!(list_attempts(&cluster, false), ["fixed", "third"]);
    complete(&mut cluster, "fixed");
    assert_eq!(list_attempts(&cluster, false), ["second", "third"]);
}

#[test]
fn a_new_class_brings_its_defaults_and_limits() {
    let mut cluster = create_lab(&[(1, A100)]);
    let mut debug = RunRules::default();
    (debug.defaults.priority, debug.limits.time) = (Some(90), Some(Millis::seconds(60)));
    set_options(&mut cluster, |options| options.classes = [("debug".to_owned(), debug)].into());
    set_quota(&mut cluster, QuotaUnit::QueuedRuns, QuotaHolder::EachUser, Allowance::capped(2));
    for (name, time) in [("running", None), ("long", Some(Millis::seconds(61))), ("plain", None)] {
        let mut job = build_job(name, "ann", 1);
        job.settings.stated.time_limit = time;
        submit(&mut cluster, job);
    }
    for (name, reason) in [("running", "has started"), ("long", "run time of at most")] {
        let refusal = repair(&mut cluster, name, |repair| repair.class = Some("debug".into())).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{refusal}");
    }
    for (class, priority, time) in [("debug", 90, debug.limits.time), ("", 50, None)] {
        repair(&mut cluster, "plain", |repair| repair.class = Some(class.into())).unwrap();
        let state = cluster.core.state();
        let (id, run) = state.find_run("default", "plain").unwrap();
        assert_eq!((run.priority, state.settings(id).unwrap().find_time_limit()), (priority, time));
    }
}

#[test]
fn a_deferred_run_starts_at_its_new_time_in_its_new_pool() {
    let mut cluster = create_lab(&[(1, A100)]);
    cluster.apply_pool(pool("other", 4, 0, 1));
    let mut job = build_job("later", "ann", 0);
    job.settings.begin = Some(FOR_EVER);
    submit(&mut cluster, job);
    repair(&mut cluster, "later", |repair| repair.pool = Some("other".into())).unwrap();
    assert!(list_attempts(&cluster, false).is_empty());
    repair(&mut cluster, "later", |repair| repair.begin = Some(WallMicros(0))).unwrap();
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["later"]);
    let state = cluster.core.state();
    assert_eq!(
        state.pool(state.find_run("default", "later").unwrap().1.pool).unwrap().settings.name,
        "other"
    );
}
