//! Limits count what a run holds, whatever its job states.

use super::support::{report_gpus, set_options, with_time};
use super::{
    A100, RTX, add_user, build_array, build_gang, build_job, complete, count_running, create_lab, execute_as,
    list_attempts, set_quota, submit, try_submit,
};
use crate::manual_cluster::{ManualCluster, pool, select};
use std::collections::BTreeSet;
use tidegate_scheduler::access::UserChange;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::{Fork, IndexedFork, reasons};
use tidegate_scheduler::job::{RunSetting, Submit};
use tidegate_scheduler::plan::deadlocks::loans;
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, TeamChange};
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

const HOUR: Millis = Millis::seconds(3600);

fn find_run<'a>(cluster: &'a ManualCluster, name: &str) -> &'a Run {
    cluster.core.state().find_run("default", name).unwrap().1
}

fn explain(cluster: &ManualCluster, name: &str) -> String {
    let (id, _) = cluster.core.state().find_run("default", name).unwrap();
    reasons(&mut IndexedFork::around(Fork::of(&cluster.core), id), id)
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn with_need(mut job: Submit, vcpu: u32, memory_mib: u64, gpu_milli: u32) -> Submit {
    job.need = Need::Part(Resources { vcpu, memory_mib, gpu_milli });
    job
}

fn with_limit(mut job: Submit, seconds: u64) -> Submit {
    job.settings.stated.time_limit = Some(Millis::seconds(seconds));
    with_time(job, seconds)
}

fn add_members(cluster: &mut ManualCluster, team: &str, users: &[&str]) {
    let mut change = TeamChange::new("default", team);
    change.add.extend(users.iter().map(|user| (*user).to_owned()));
    cluster.execute(ClientCommand::ChangeTeam(Box::new(change))).unwrap();
}

#[test]
fn a_chain_of_children_stays_within_each_kind_of_limit() {
    let cases = [
        (QuotaUnit::Gpus, 2, 2000),
        (QuotaUnit::Gpus, 3, 2000),
        (QuotaUnit::Gpus, 1, 400),
        (QuotaUnit::Vcpus, 5, 0),
        (QuotaUnit::MemoryGib, 3, 0),
    ];
    for (unit, max, gpu_milli) in cases {
        let mut cluster = create_lab(&[(8, A100)]);
        set_quota(&mut cluster, unit.clone(), QuotaHolder::EachUser, Allowance::capped(max));
        let (mut waiting, mut parent) = (BTreeSet::new(), None);
        for name in ["a", "b", "c", "d"] {
            let mut job = with_need(build_job(name, "ann", 0), 4, 2048, gpu_milli);
            job.settings.tree.parent = parent.replace(name.to_owned());
            submit(&mut cluster, job);
            if let Some(offer) =
                waiting.last().and_then(|last| loans::offer(cluster.core.state(), *last, &waiting))
            {
                cluster.execute(ClientCommand::Lend(Box::new(offer))).unwrap();
            }
            waiting.insert(cluster.attempt_of(name).1);
        }
        cluster.check();
        let devices = BTreeSet::from_iter(cluster.executions.iter().flat_map(|start| start.devices.iter()));
        assert!(devices.len() as u64 <= max, "{unit}: {devices:?}");
        let state = cluster.core.state();
        for account in state.run_quota().list_accounts(state.moment()) {
            assert!(account.used <= max * unit.scale(), "{account:?}");
        }
    }
}

#[test]
fn a_child_that_cannot_use_its_parents_gpus_is_deadlocked_at_the_limit() {
    let mut cluster = create_lab(&[(2, A100)]);
    report_gpus(&mut cluster, 1, &[A100, RTX], |_| {});
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::EachUser, Allowance::capped(1));
    for (name, model, parent) in [("parent", A100, None), ("child", RTX, Some("parent".to_owned()))] {
        let mut job = build_job(name, "ann", 1);
        job.settings.require.insert("gpu".into(), model.into());
        job.settings.tree.parent = parent;
        submit(&mut cluster, job);
    }
    let (state, (_, lender)) = (cluster.core.state(), cluster.attempt_of("parent"));
    assert!(loans::offer(state, lender, &[lender].into()).is_none());
    assert_eq!(loans::deadlocked_children(state, lender, &[lender].into()).len(), 1);
}

#[test]
fn fractions_leave_the_other_gpus_their_cpus() {
    let mut cluster = create_lab(&[(4, A100)]);
    set_options(&mut cluster, |options| options.rules.defaults.cpus_per_gpu = Some(6));
    submit(&mut cluster, with_need(build_array("slivers", "ann", 64), 1, 0, 10));
    // They have the six CPUs of their GPU, and the eight that no GPU needs.
    assert_eq!(count_running(&cluster, "slivers"), 14);
    assert!(explain(&cluster, "slivers").contains("kept for other GPUs"));
    submit(&mut cluster, build_array("whole", "ben", 3));
    assert_eq!(count_running(&cluster, "whole"), 3);
}

#[test]
fn the_grace_period_is_bounded_by_the_pool() {
    let cases = [
        (None, None, 0, 3600),
        (None, None, 2, 900),
        (Some(7200), None, 0, 900),
        (Some(100), None, 0, 100),
        (Some(5), None, 0, 30),
        (Some(5), Some(2000), 0, 2000),
    ];
    for (time, grace, nominal, expected) in cases {
        let mut cluster = create_lab(&[(4, A100)]);
        set_options(&mut cluster, |options| {
            options.rules.limits.time = time.map(Millis::seconds);
            options.rules.limits.grace = grace.map(Millis::seconds);
        });
        set_quota(
            &mut cluster,
            QuotaUnit::Gpus,
            QuotaHolder::Team("nlp".into()),
            Allowance { nominal, ..Allowance::capped(4) },
        );
        for owner in ["ann", "admin"] {
            let mut job = build_job(owner, owner, 1);
            job.grace = HOUR;
            submit(&mut cluster, job);
        }
        let given = Vec::from_iter(
            cluster.executions.iter().map(|start| (start.grace, start.settings.preparation_limit)),
        );
        assert_eq!(given, [(Millis::seconds(expected), time.map(Millis::seconds)), (HOUR, None)]);
    }
}

#[test]
fn only_an_operator_kills_a_run_and_its_children() {
    let mut cluster = create_lab(&[(4, A100)]);
    submit(&mut cluster, build_job("parent", "ann", 1));
    let mut child = build_job("child", "ann", 1);
    child.settings.tree.parent = Some("parent".into());
    submit(&mut cluster, child);
    execute_as(&mut cluster, "ann", ClientCommand::Cancel(select("parent", None))).unwrap();
    execute_as(&mut cluster, "ann", ClientCommand::Kill(select("parent", None))).unwrap_err();
    execute_as(&mut cluster, "admin", ClientCommand::Kill(select("parent", None))).unwrap();
    assert_eq!(cluster.core.state().attempts().filter(|(_, attempt)| attempt.is_killed).count(), 2);
}

/// Returns a lab whose four GPUs are reserved for the run `large` in ten minutes, and of which two are free until then.
fn create_reserved_lab() -> ManualCluster {
    let mut cluster = create_lab(&[(4, A100)]);
    set_options(&mut cluster, |options| options.rules.limits.time = Some(HOUR));
    submit(&mut cluster, with_limit(build_job("first", "ben", 2), 600));
    submit(&mut cluster, build_job("large", "ben", 4));
    cluster
}

#[test]
fn a_backfilled_run_is_not_extended_into_the_reservation_that_it_passed() {
    let cases = [
        ("ann", "filler", 500, true),
        ("ann", "filler", 700, false),
        ("admin", "filler", 700, true),
        ("ben", "first", 700, true),
    ];
    for (user, name, seconds, is_allowed) in cases {
        let time = Millis::seconds(seconds);
        for setting in [RunSetting::TimeLimit(time), RunSetting::ExpectedTime(Some(time))] {
            let mut cluster = create_reserved_lab();
            submit(&mut cluster, with_limit(build_job("filler", "ann", 1), 60));
            let command = ClientCommand::SetRun {
                workspace: "default".into(),
                run: name.into(),
                settings: vec![setting],
            };
            let result = execute_as(&mut cluster, user, command);
            assert_eq!(result.is_ok(), is_allowed, "{user} gives {name} {seconds} s: {result:?}");
        }
    }
}

#[test]
fn a_user_who_understates_is_backfilled_by_the_time_limit() {
    let mut cluster = create_reserved_lab();
    // Another user's runs would be ahead of the large one by their share, and so would not be backfilled.
    submit(&mut cluster, with_time(build_job("liar", "ben", 2), 5));
    submit(&mut cluster, with_time(build_job("queued", "ben", 1), 5));
    cluster.advance(Millis::seconds(40));
    assert_eq!(list_attempts(&cluster, false), ["first", "liar"]);
    assert!(explain(&cluster, "queued").contains("backfilled by its time limit"));
    complete(&mut cluster, "liar");
    submit(&mut cluster, with_time(build_job("later", "ben", 1), 5));
    submit(&mut cluster, with_limit(build_job("limited", "ben", 1), 60));
    submit(&mut cluster, with_time(build_job("other", "cem", 1), 5));
    assert_eq!(list_attempts(&cluster, false), ["first", "limited", "other"]);
}

#[test]
fn any_membership_opens_a_booking_up_to_its_limit_for_each_user() {
    for starts_in in [0, 60] {
        let mut cluster = create_lab(&[(8, A100)]);
        add_members(&mut cluster, "nlp", &["ann"]);
        add_members(&mut cluster, "seminar", &["ann", "ben"]);
        let mut booking = Booking::new(
            "default",
            "class",
            "lab",
            BookingHolder::Team("seminar".into()),
            BookedResources::WholePool,
        );
        let from = cluster.moment.wall.after(Millis::seconds(starts_in));
        booking.windows.push(BookingWindow { from, until: from.after(HOUR) });
        booking.gpus_per_user = Some(2);
        cluster.execute(ClientCommand::Booking(Box::new(BookingCommand::Put(booking)))).unwrap();
        submit(&mut cluster, build_array("flood", "ann", 8));
        submit(&mut cluster, build_gang("wide", "ben", 3, 1));
        submit(&mut cluster, with_time(build_job("modest", "ben", 2), 600));
        cluster.advance(Millis::seconds(70));
        complete(&mut cluster, "flood");
        assert_eq!(list_attempts(&cluster, false), ["flood", "flood", "modest"]);
        assert_eq!(find_run(&cluster, "flood").team(), "nlp");
        assert!(explain(&cluster, "flood").contains("allows each user 2 GPUs"));
    }
}

#[test]
fn a_guest_has_the_defaults_of_its_fallback() {
    let mut cluster = create_lab(&[(4, A100)]);
    set_options(&mut cluster, |options| {
        options.rules.limits.time = Some(HOUR);
        options.rules.defaults.cpus_per_gpu = Some(6);
        options.classes.entry("guest".into()).or_default().defaults.priority = Some(20);
        options.default_class = Some("guest".into());
    });
    set_quota(&mut cluster, QuotaUnit::QueuedRuns, QuotaHolder::EachUser, Allowance::capped(5));
    let mut home = pool("home", 8, 0, 0);
    home.size.capacity.gpu_milli = 1000;
    home.policy.fallbacks.push("lab".into());
    cluster.apply_pool(home);
    for mut job in [build_job("plain", "ann", 1), with_limit(build_job("long", "ann", 1), 7200)] {
        job.pool = Some("home".into());
        submit(&mut cluster, job);
    }
    cluster.advance(Millis::seconds(30));
    cluster.check();
    let started = Vec::from_iter(
        cluster.executions.iter().map(|start| (start.resources.vcpu, start.settings.time_limit)),
    );
    assert_eq!((started, find_run(&cluster, "plain").priority), (vec![(6, Some(HOUR))], 20));
    assert!(explain(&cluster, "long").contains("allows a run time of at most 1h"));
}

#[test]
fn a_guest_cannot_be_changed_beyond_the_limits_of_its_home() {
    let mut cluster = create_lab(&[(4, A100)]);
    let mut home = pool("home", 8, 0, 0);
    home.size.capacity.gpu_milli = 1000;
    home.policy.fallbacks.push("lab".into());
    cluster.apply_pool(home);
    let mut options = Box::<PoolOptions>::default();
    (options.rules.limits.time, options.rules.limits.priority) = (Some(HOUR), Some(50));
    let command = ClientCommand::SetPoolOptions { workspace: "default".into(), pool: "home".into(), options };
    cluster.execute(command).unwrap();
    let mut job = build_job("guest", "ann", 1);
    job.pool = Some("home".into());
    submit(&mut cluster, job);
    cluster.advance(Millis::seconds(30));
    assert_eq!(count_running(&cluster, "guest"), 1);
    let mut change = |user, setting| {
        let command = ClientCommand::SetRun {
            workspace: "default".into(),
            run: "guest".into(),
            settings: vec![setting],
        };
        execute_as(&mut cluster, user, command)
    };
    for setting in [RunSetting::TimeLimit(Millis::seconds(7200)), RunSetting::Priority(100)] {
        let refusal = change("ann", setting.clone()).unwrap_err().to_string();
        assert!(refusal.contains("pool home allows"), "{refusal}");
        change("admin", setting).unwrap();
    }
    change("ann", RunSetting::TimeLimit(HOUR)).unwrap();
}

#[test]
fn a_pool_limits_the_size_of_a_run_and_who_uses_a_class() {
    let mut cluster = create_lab(&[(8, A100)]);
    add_members(&mut cluster, "nlp", &["ben"]);
    set_options(&mut cluster, |options| {
        (options.rules.limits.gpus, options.rules.limits.nodes) = (Some(4), Some(2));
        options.classes.entry("large".into()).or_default().limits.gpus = Some(8);
        options.class_access.entry("large".into()).or_default().teams.insert("nlp".into());
    });
    let in_class = |owner| {
        let mut job = build_job("run", owner, 8);
        job.settings.class = Some("large".into());
        job
    };
    let mut whole = build_job("run", "ann", 0);
    whole.need = Need::WholeNode;
    for (job, expected) in [
        (build_gang("run", "ann", 2, 3), "GPUs of one run to 4"),
        (whole, "GPUs of one run to 4"),
        (build_gang("run", "ann", 3, 1), "nodes of one run to 2"),
        (in_class("ann"), "is not open to ann"),
    ] {
        let refusal = try_submit(&mut cluster, job).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
    submit(&mut cluster, in_class("ben"));
    submit(&mut cluster, build_array("array", "ann", 20));
}

#[test]
fn a_class_is_not_open_to_the_namesake_of_its_user() {
    let mut cluster = create_lab(&[(8, A100)]);
    set_options(&mut cluster, |options| {
        options.classes.entry("large".into()).or_default().limits.gpus = Some(8);
        options.class_access.entry("large".into()).or_default().users.insert("ann".into());
    });
    cluster.execute(ClientCommand::ChangeUser(UserChange::Remove { name: "ann".into() })).unwrap();
    add_user(&mut cluster, "ann", 9);
    let mut job = build_job("run", "ann", 1);
    job.settings.class = Some("large".into());
    let refusal = try_submit(&mut cluster, job).unwrap_err().to_string();
    assert!(refusal.contains("is not open to ann"), "{refusal}");
}

#[test]
fn default_memory_for_each_cpu_counts_towards_a_quota_of_memory() {
    let mut cluster = create_lab(&[(8, A100)]);
    set_options(&mut cluster, |options| options.rules.defaults.memory_mib_per_cpu = Some(1536));
    set_quota(&mut cluster, QuotaUnit::MemoryGib, QuotaHolder::EachUser, Allowance::capped(10));
    submit(&mut cluster, with_need(build_array("array", "ann", 8), 2, 0, 0));
    assert_eq!(count_running(&cluster, "array"), 3);
}
