//! Preemption stops as few runs as possible, those that lose the least work, and none without need.

use crate::manual_cluster::{ManualCluster, limit, pool, quota, run, vcpu};
use tidegate_scheduler::Input;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Scheduling, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Gang, PoolPolicy, Preemption, Topology};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::time::Millis;

const MINUTE: Millis = Millis::seconds(60);

fn pool_with_preemption(preemption: Preemption, nodes: u32) -> PoolSettings {
    let policy = PoolPolicy::default().with_preemption(preemption);
    pool("main", 4, 0, nodes).with_policy(policy)
}

fn run_with_priority(name: &str, priority: u8, need: Need) -> Submit {
    Submit { priority, ..run(name, 1, need) }
}

/// The number of placed elements of a run.
fn placed(cluster: &ManualCluster, workspace: &str, name: &str) -> u32 {
    let (_, run) = cluster.core.state().find_run(workspace, name).expect("the run was submitted");
    run.elements.counts().placed
}

#[test]
fn a_run_of_a_lower_band_is_preempted_and_continues_later() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 1));
    cluster.submit(run_with_priority("low", 25, Need::WholeNode));
    cluster.advance(MINUTE);
    cluster.submit(run_with_priority("high", 75, Need::WholeNode));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: low(Preempted)
    waits: high x1
    ");
    cluster.end_stopped();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: high
    waits: low x1
    ");
    let (node, fence) = cluster.attempt_of("high");
    cluster.end(node, fence, End::Succeeded);
    assert_eq!(cluster.executions.last().map(|last| (&*last.run, last.attempt)), Some(("low", 2)));
    cluster.check();
}

#[test]
fn no_run_is_preempted_if_a_node_can_be_created_or_runs_are_protected() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 2));
    cluster.submit(run_with_priority("low", 25, Need::WholeNode));
    cluster.submit(run_with_priority("high", 75, Need::WholeNode));
    assert_eq!(cluster.running().len(), 2);

    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 1));
    let scheduling = Scheduling::default().with_protected(true);
    cluster.submit(Submit { scheduling, ..run_with_priority("low", 25, Need::WholeNode) });
    cluster.submit(run_with_priority("high", 75, Need::WholeNode));
    cluster.advance(MINUTE);
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: low
    waits: high x1
    ");
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::None, 1));
    cluster.submit(run_with_priority("low", 25, Need::WholeNode));
    cluster.submit(run_with_priority("high", 75, Need::WholeNode));
    cluster.advance(MINUTE);
    assert_eq!(cluster.attempt_of("low"), cluster.running()[0]);
    assert!(cluster.workers.values().all(|worker| worker.stopping.is_empty()), "{}", cluster.layout());
}

/// Two nodes are full of small runs. `c` has a checkpoint and so loses the least work; stopping it alone is enough.
#[test]
fn preemption_stops_the_fewest_runs_with_the_least_lost_work() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 2));
    for (name, part) in [("a", 3), ("b", 2), ("c", 2), ("d", 1)] {
        cluster.submit(run_with_priority(name, 25, vcpu(part)));
    }
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: a d
    n2 Ready free 0: b c
    ");
    cluster.advance(MINUTE);
    let (node, fence) = cluster.attempt_of("c");
    let content = ContentId([1; 32]);
    cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
    cluster.submit(run_with_priority("urgent", 75, vcpu(2)));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: a d
    n2 Ready free 0: b c(Preempted)
    waits: urgent x1
    ");
    cluster.end_stopped();
    assert_eq!(cluster.attempt_of("urgent").0, node);
    cluster.check();
}

/// Stopping one member of a gang stops all. That frees enough capacity, so the single run on the same node must not be stopped.
#[test]
fn preempting_a_gang_frees_the_capacity_of_all_members() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 1));
    let scheduling = Scheduling::default().with_gang(Some(Gang::default()));
    cluster.submit(Submit { scheduling, priority: 25, ..run("gang", 3, vcpu(1)) });
    cluster.submit(run_with_priority("single", 25, vcpu(1)));
    cluster.advance(MINUTE);
    cluster.submit(run_with_priority("urgent", 75, vcpu(2)));
    let (node, fence) = cluster.attempt_of("single");
    assert_eq!(cluster.workers[&node].stopping.len(), 3);
    assert!(!cluster.workers[&node].stopping.contains(&fence));
    cluster.end_stopped();
    assert_eq!(cluster.attempt_of("urgent").0, node);
    cluster.check();
}

/// One member's checkpoint makes its node look cheapest, but stopping the gang empties the other node anyway.
#[test]
fn a_run_is_spared_if_a_preempted_gang_frees_enough_on_another_node() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 2));
    let scheduling = Scheduling::default().with_gang(Some(Gang::default()));
    cluster.submit(Submit { scheduling, priority: 25, ..run("gang", 2, vcpu(3)) });
    cluster.advance(MINUTE);
    cluster.submit(run_with_priority("single", 25, vcpu(1)));
    let (node, single) = cluster.attempt_of("single");
    let fence = *cluster.workers[&node].running.keys().find(|fence| **fence != single).unwrap();
    let content = ContentId([1; 32]);
    cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
    cluster.submit(run_with_priority("urgent", 75, vcpu(4)));
    cluster.end_stopped();
    assert_eq!(cluster.attempt_of("single"), (node, single), "{}", cluster.layout());
    assert_eq!(placed(&cluster, "default", "urgent"), 1, "{}", cluster.layout());
    cluster.check();
}

/// Lost work counts by the largest part of the node that a run uses. `gpus` uses all GPUs, `processors` half of the processors.
#[test]
fn lost_work_counts_by_the_dominant_resource() {
    let mut cluster = ManualCluster::new();
    let mut settings = pool_with_preemption(Preemption::Bands, 1);
    settings.size.capacity = Resources { vcpu: 24, memory_mib: 4096, gpu_milli: 4000 };
    cluster.apply_pool(settings);
    let part = |vcpu, gpu_milli| Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli });
    cluster.submit(run_with_priority("gpus", 25, part(6, 4000)));
    cluster.submit(run_with_priority("processors", 25, part(12, 0)));
    cluster.advance(MINUTE);
    cluster.submit(run_with_priority("urgent", 75, part(12, 0)));
    let stopped = |name| {
        let (_, fence) = cluster.attempt_of(name);
        cluster.core.state().attempt(fence).expect("the attempt exists").stopping.is_some()
    };
    assert_eq!((stopped("gpus"), stopped("processors")), (false, true));
    cluster.check();
}

#[test]
fn a_run_is_not_preempted_within_its_min_run_time() {
    let mut cluster = ManualCluster::new();
    let policy =
        PoolPolicy::default().with_preemption(Preemption::Bands).with_min_run_time(Millis::seconds(300));
    cluster.apply_pool(pool("main", 4, 0, 1).with_policy(policy));
    cluster.submit(run_with_priority("low", 25, Need::WholeNode));
    cluster.submit(run_with_priority("high", 75, Need::WholeNode));
    cluster.advance(Millis::seconds(290));
    let stopping =
        |cluster: &ManualCluster| cluster.workers.values().any(|worker| !worker.stopping.is_empty());
    assert!(!stopping(&cluster));
    cluster.advance(Millis::seconds(20));
    assert!(stopping(&cluster));
}

#[test]
fn runs_of_a_team_above_its_share_are_preempted() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Shares, 4));
    let of_team = |name: &str, team: &str| {
        let scheduling = Scheduling::default().with_team(Some(team.into()));
        Submit { scheduling, ..run(name, 4, Need::WholeNode) }
    };
    cluster.submit(of_team("first", "a"));
    cluster.advance(MINUTE);
    cluster.submit(of_team("second", "b"));
    for _ in 0..20 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    assert_eq!((placed(&cluster, "default", "first"), placed(&cluster, "default", "second")), (2, 2));
    assert_eq!(cluster.executions.len(), 6, "no run is stopped more than once");
    cluster.check();
}

/// A workspace has lent quota that it did not need, and reclaims it when it submits runs.
#[test]
fn a_workspace_reclaims_lent_quota() {
    let mut cluster = ManualCluster::new();
    let other = |name: &str| pool(name, 4, 0, 4).with_workspace("other".into());
    cluster.apply_pool(pool("mine", 4, 0, 4));
    cluster.apply_pool(other("theirs"));
    cluster.execute(limit(Some(16))).expect("the quota is accepted");
    let own = Allowance { nominal: 8, ..Allowance::default() };
    for workspace in ["default", "other"] {
        let key = quota(Some(workspace));
        cluster
            .execute(ClientCommand::SetQuota { key, allowance: Some(own) })
            .expect("the quota is accepted");
    }
    cluster.submit(Submit { workspace: "other".into(), ..run("theirs", 4, Need::WholeNode) });
    assert_eq!(cluster.running().len(), 4, "two of the four nodes use borrowed quota");
    cluster.advance(MINUTE);
    cluster.submit(run("mine", 3, Need::WholeNode));
    for _ in 0..6 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    assert_eq!((placed(&cluster, "default", "mine"), placed(&cluster, "other", "theirs")), (2, 2));
    assert_eq!(cluster.executions.len(), 6);
    cluster.check();
}

/// The workspace owns the quota, and its teams own none: neither has a better claim to it than the other.
#[test]
fn a_team_reclaims_workspace_quota_only_from_other_workspaces() {
    let mut cluster = ManualCluster::new();
    for team in ["a", "b"] {
        cluster.apply_pool(pool(team, 4, 0, 4).with_team(Some(team.into())));
    }
    cluster.apply_pool(pool("theirs", 4, 0, 4).with_workspace("other".into()));
    cluster.execute(limit(Some(16))).expect("the quota is accepted");
    let allowance = Some(Allowance { nominal: 16, ..Allowance::default() });
    let key = quota(Some("default"));
    cluster.execute(ClientCommand::SetQuota { key, allowance }).expect("the quota is accepted");
    let on = |name: &str, count| Submit { pool: Some(name.into()), ..run(name, count, Need::WholeNode) };
    cluster.submit(Submit { workspace: "other".into(), ..on("theirs", 3) });
    cluster.advance(MINUTE);
    // This run would lose the least work.
    cluster.submit(on("a", 1));
    cluster.advance(MINUTE);
    cluster.submit(on("b", 1));
    for _ in 0..6 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    assert_eq!((placed(&cluster, "default", "a"), placed(&cluster, "default", "b")), (1, 1));
    assert_eq!(placed(&cluster, "other", "theirs"), 2);
    assert_eq!(cluster.executions.len(), 5, "the run of team a starts once");
    cluster.check();
}

/// Two teams of one workspace share its quota. A team reclaims its nominal quota from the other one.
#[test]
fn a_team_reclaims_its_nominal_quota() {
    let mut cluster = ManualCluster::new();
    let of = |team: &str| pool(team, 4, 0, 4).with_team(Some(team.into()));
    cluster.apply_pool(of("a"));
    cluster.apply_pool(of("b"));
    cluster.execute(limit(Some(16))).expect("the quota is accepted");
    let own = Allowance { nominal: 8, ..Allowance::default() };
    for team in ["a", "b"] {
        let key = quota(Some("default")).with_team(Some(team.into()));
        cluster
            .execute(ClientCommand::SetQuota { key, allowance: Some(own) })
            .expect("the quota is accepted");
    }
    let on = |name: &str, count| Submit { pool: Some(name.into()), ..run(name, count, Need::WholeNode) };
    cluster.submit(on("a", 4));
    cluster.advance(MINUTE);
    cluster.submit(on("b", 3));
    for _ in 0..6 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    assert_eq!((placed(&cluster, "default", "a"), placed(&cluster, "default", "b")), (2, 2));
    cluster.check();
}

#[test]
fn preemption_for_a_gang_frees_one_node_if_all_members_fit() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 2));
    cluster.submit(Submit { priority: 25, ..run("low", 4, vcpu(2)) });
    cluster.advance(MINUTE);
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(Topology::Any)));
    cluster.submit(Submit { scheduling, priority: 75, ..run("gang", 3, vcpu(1)) });
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: low/0(Preempted) low/1(Preempted)
    n2 Ready free 0: low/2 low/3
    waits: gang x3
    ");
    cluster.end_stopped();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 1: gang/0 gang/1 gang/2
    n2 Ready free 0: low/2 low/3
    waits: low x2
    ");
    cluster.check();
}

/// The other workspace uses much of another VM family. Reclaiming quota of that family would not help.
#[test]
fn quota_of_another_vm_family_is_not_reclaimed() {
    let mut cluster = ManualCluster::new();
    let other = |name: &str, family: &str, nodes| {
        let mut settings = pool(name, 4, 0, nodes).with_workspace("other".into());
        settings.size.family = family.into();
        settings
    };
    let mine = pool("mine", 4, 0, 4);
    let family = mine.size.family.clone();
    cluster.apply_pool(mine);
    cluster.apply_pool(other("theirs", &family, 4));
    cluster.apply_pool(other("many", "small", 70));
    cluster.execute(limit(Some(16))).expect("the quota is accepted");
    let own = Allowance { nominal: 8, ..Allowance::default() };
    let key = quota(Some("default"));
    cluster.execute(ClientCommand::SetQuota { key, allowance: Some(own) }).expect("the quota is accepted");
    let of = |pool: &str, count| Submit {
        workspace: "other".into(),
        pool: Some(pool.into()),
        ..run(pool, count, Need::WholeNode)
    };
    cluster.submit(of("theirs", 4));
    cluster.advance(MINUTE);
    cluster.submit(of("many", 70));
    cluster.advance(MINUTE);
    cluster.submit(run("mine", 1, Need::WholeNode));
    for _ in 0..3 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    let counts = ["theirs", "many"].map(|name| placed(&cluster, "other", name));
    assert_eq!((placed(&cluster, "default", "mine"), counts), (1, [3, 70]));
    cluster.check();
}

/// The gang needs both nodes, but the run on one of them is protected. So `urgent` gets the other node.
#[test]
fn an_unplaceable_gang_does_not_block_preemption_for_others() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 2));
    let scheduling = Scheduling::default().with_protected(true);
    cluster.submit(Submit { scheduling, ..run_with_priority("kept", 25, Need::WholeNode) });
    cluster.submit(run_with_priority("low", 25, Need::WholeNode));
    cluster.advance(MINUTE);
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(Topology::Any)));
    cluster.submit(Submit { scheduling, priority: 90, ..run("gang", 2, Need::WholeNode) });
    cluster.submit(run_with_priority("urgent", 75, Need::WholeNode));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: kept
    n2 Ready free 0: low(Preempted)
    waits: gang x2
    waits: urgent x1
    ");
    cluster.end_stopped();
    cluster.advance(MINUTE);
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: kept
    n2 Ready free 0: urgent
    waits: low x1
    waits: gang x2
    ");
    cluster.check();
}

/// A node that is freed for `behind` would be reserved for the gang, and stay idle until the gang has all of its nodes.
#[test]
fn no_run_is_preempted_for_a_node_that_would_be_reserved_for_another_run() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 5));
    for (name, count, priority, hours) in [("one", 1, 90, 1), ("two", 1, 90, 2), ("low", 3, 10, 10)] {
        let expected_time = Some(Millis::seconds(hours * 3600));
        let scheduling = Scheduling::default().with_expected_time(expected_time);
        cluster.submit(Submit { scheduling, priority, ..run(name, count, Need::WholeNode) });
    }
    cluster.advance(MINUTE);
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(Topology::Any)));
    cluster.submit(Submit { scheduling, priority: 90, ..run("gang", 4, Need::WholeNode) });
    cluster.submit(run_with_priority("behind", 90, Need::WholeNode));
    cluster.advance(MINUTE);
    cluster.end_stopped();
    cluster.advance(MINUTE);
    assert_eq!(placed(&cluster, "default", "low"), 3);
    cluster.check();
}

/// `whole` needs the whole node, but a protected run uses half of it. So the other half can be freed for `half`.
#[test]
fn capacity_too_small_for_the_first_run_is_freed_for_the_next() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Bands, 1));
    let scheduling = Scheduling::default().with_protected(true);
    cluster.submit(Submit { scheduling, ..run_with_priority("kept", 25, vcpu(2)) });
    cluster.submit(run_with_priority("low", 25, vcpu(2)));
    cluster.advance(MINUTE);
    cluster.submit(run_with_priority("whole", 90, Need::WholeNode));
    cluster.submit(run_with_priority("half", 75, vcpu(2)));
    cluster.advance(MINUTE);
    cluster.end_stopped();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: kept half
    waits: low x1
    waits: whole x1
    ");
    cluster.check();
}

/// Team b has used the pool for a day. If a run of team a were stopped for it, team a would be first in share order again.
#[test]
fn recent_usage_counts_towards_share_based_preemption() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Shares, 2));
    let of_team = |name: &str, team: &str, count| {
        let scheduling = Scheduling::default().with_team(Some(team.into()));
        Submit { scheduling, ..run(name, count, Need::WholeNode) }
    };
    cluster.submit(of_team("had", "b", 2));
    cluster.advance(Millis::seconds(24 * 3600));
    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Succeeded);
    }
    cluster.submit(of_team("has", "a", 2));
    cluster.submit(of_team("wants", "b", 1));
    cluster.advance(MINUTE);
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: has/1
    n2 Ready free 0: has/0
    waits: wants x1
    ");
    cluster.check();
}

/// Either gang would have the whole pool, so neither team reaches a smaller share than the other keeps.
#[test]
fn equal_gangs_of_two_teams_do_not_preempt_each_other() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool_with_preemption(Preemption::Shares, 4));
    for team in ["a", "b"] {
        let gang = Some(Gang::new(Topology::Any));
        let scheduling = Scheduling::default().with_team(Some(team.into())).with_gang(gang);
        cluster.submit(Submit { scheduling, ..run(team, 4, Need::WholeNode) });
        cluster.advance(MINUTE);
    }
    for _ in 0..20 {
        cluster.end_stopped();
        cluster.advance(Millis::seconds(10));
    }
    assert_eq!((placed(&cluster, "default", "a"), placed(&cluster, "default", "b")), (4, 0));
    assert_eq!(cluster.executions.len(), 4, "no member is stopped");
    cluster.check();
}
