//! The order in which runs start, and the limits, budgets and dependencies that delay them.

use crate::manual_cluster::{ManualCluster, limit, pool, quota, run, select, vcpu};
use tidegate_scheduler::command::{
    After, ClientCommand, Command, DependsOn, Entry, PlanCommand, QueueOrder, RunLimits, Scheduling, Submit,
};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::message::End;
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::quota::{Allowance, Budget, Period};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Limits, Outcome, Refusal};

/// A cluster with one pool of one node with two vCPU.
fn one_node(order: QueueOrder) -> ManualCluster {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 2, 0, 1).with_order(order));
    cluster
}

fn of_team(name: &str, team: &str) -> Submit {
    let scheduling = Scheduling::default().with_team(Some(team.into()));
    Submit { scheduling, ..run(name, 1, Need::WholeNode) }
}

fn run_after(name: &str, first: &str, on: DependsOn) -> Submit {
    let after = vec![After::new(first, on)];
    Submit { scheduling: Scheduling::default().with_after(after), ..run(name, 1, vcpu(1)) }
}

/// The runs of all running attempts, sorted.
fn running_runs(cluster: &ManualCluster) -> Vec<String> {
    let mut runs: Vec<String> = cluster
        .workers
        .values()
        .flat_map(|worker| worker.running.values().map(|assignment| assignment.run.clone()))
        .collect();
    runs.sort();
    runs
}

/// Runs everything one by one, each for the time `each`. Returns the runs in the order of their starts.
fn order(cluster: &mut ManualCluster, each: Millis) -> Vec<String> {
    let mut order = Vec::new();
    while let Some((node, fence)) = cluster.running().first().copied() {
        order.push(cluster.workers[&node].running[&fence].run.clone());
        cluster.advance(each);
        cluster.end(node, fence, End::Succeeded);
    }
    cluster.check();
    order
}

#[test]
fn waiting_time_adds_to_priority_within_a_band() {
    let mut cluster = one_node(QueueOrder::Fair);
    let with_priority = |name: &str, priority| Submit { priority, ..run(name, 1, Need::WholeNode) };
    cluster.submit(with_priority("first", 50));
    cluster.submit(with_priority("low", 25));
    cluster.submit(with_priority("waited", 50));
    cluster.advance(Millis::seconds(370));
    cluster.submit(with_priority("one-point-more", 51));
    cluster.submit(with_priority("two-points-more", 52));
    cluster.submit(with_priority("high", 75));
    assert_eq!(
        order(&mut cluster, Millis::seconds(1)),
        ["first", "high", "two-points-more", "waited", "one-point-more", "low"]
    );
}

#[test]
fn strict_order_depends_on_priority_only() {
    let mut cluster = one_node(QueueOrder::Strict);
    let with_priority = |name: &str, priority| Submit { priority, ..run(name, 1, Need::WholeNode) };
    cluster.submit(with_priority("first", 50));
    cluster.submit(with_priority("waited", 50));
    cluster.advance(Millis::seconds(3600));
    cluster.submit(with_priority("more", 51));
    cluster.submit(Submit { priority: 51, ..of_team("more-of-another", "b") });
    assert_eq!(order(&mut cluster, Millis::seconds(1)), ["first", "more", "more-of-another", "waited"]);
}

#[test]
fn a_pools_order_can_change_while_runs_wait() {
    let mut cluster = one_node(QueueOrder::Fair);
    let with_priority = |name: &str, priority| Submit { priority, ..run(name, 1, Need::WholeNode) };
    cluster.submit(with_priority("first", 50));
    cluster.submit(with_priority("waited", 50));
    cluster.advance(Millis::seconds(3600));
    cluster.submit(with_priority("more", 51));
    cluster.apply_pool(pool("main", 2, 0, 1).with_order(QueueOrder::Strict));
    cluster.check();
    assert_eq!(order(&mut cluster, Millis::seconds(1)), ["first", "more", "waited"]);
}

#[test]
fn a_run_is_promoted_to_the_next_band_after_a_day() {
    let mut cluster = one_node(QueueOrder::Fair);
    cluster.submit(run("long", 1, Need::WholeNode));
    cluster.submit(Submit { priority: 25, ..run("low", 1, Need::WholeNode) });
    cluster.advance(Millis::seconds(24 * 3600 + 60));
    let promoted = cluster.events.iter().filter(|event| matches!(event.what, What::Promoted { .. })).count();
    assert_eq!(promoted, 1);
    cluster.check();
    // A run submitted a day later, directly into the higher band, starts after the promoted run.
    cluster.submit(Submit { priority: 40, ..run("medium", 1, Need::WholeNode) });
    assert_eq!(order(&mut cluster, Millis::seconds(1)), ["long", "low", "medium"]);
}

#[test]
fn runs_are_not_promoted_in_a_strictly_ordered_pool() {
    let mut cluster = one_node(QueueOrder::Strict);
    cluster.submit(run("long", 1, Need::WholeNode));
    cluster.submit(Submit { priority: 25, ..run("low", 1, Need::WholeNode) });
    for _ in 0..3 {
        cluster.advance(Millis::seconds(24 * 3600 + 60));
    }
    assert!(!cluster.events.iter().any(|event| matches!(event.what, What::Promoted { .. })));
    cluster.check();
    // A promotion that was planned before the pool's order became strict has no effect either.
    let mut state = cluster.core.state().clone();
    let (low, before) = state.find_run("default", "low").map(|(id, run)| (id, run.clone())).unwrap();
    let entry = Entry {
        now: state.now(),
        wall: state.wall(),
        commands: vec![Command::Plan(PlanCommand::Promote { runs: vec![low] })],
    };
    let changes = state.apply(state.applied() + 1, &entry);
    assert!(changes.events.is_empty(), "{:?}", changes.events);
    assert_eq!(state.run(low), Some(&before));
    assert_eq!(order(&mut cluster, Millis::seconds(1)), ["long", "low"]);
}

#[test]
fn teams_in_one_pool_start_runs_in_fair_share_order() {
    let mut cluster = one_node(QueueOrder::Fair);
    for number in 0..6 {
        cluster.submit(of_team(&format!("a{number}"), "a"));
    }
    for number in 0..3 {
        cluster.submit(of_team(&format!("b{number}"), "b"));
    }
    let order = order(&mut cluster, Millis::seconds(600));
    assert_eq!(order, ["a0", "b0", "a1", "b1", "a2", "b2", "a3", "a4", "a5"]);
}

#[test]
fn a_team_with_more_weight_starts_more_runs() {
    let mut cluster = one_node(QueueOrder::Fair);
    let mut key = quota(Some("default"));
    key.team = Some("heavy".into());
    let allowance = Some(Allowance { weight: 3, ..Allowance::default() });
    cluster.execute(ClientCommand::SetQuota { key, allowance }).unwrap();
    for number in 0..8 {
        cluster.submit(of_team(&format!("heavy{number}"), "heavy"));
        cluster.submit(of_team(&format!("light{number}"), "light"));
    }
    let first: Vec<String> = order(&mut cluster, Millis::seconds(600)).into_iter().take(8).collect();
    let heavy = first.iter().filter(|name| name.starts_with("heavy")).count();
    assert_eq!(heavy, 6, "{first:?}");
}

/// Nine CPUs and 18 GB; tasks of one team want <1, 4>, those of the other <3, 1>: three and two of them, as in the
/// paper on dominant resource fairness (Ghodsi et al., NSDI 2011).
#[test]
fn fair_share_counts_the_dominant_resource() {
    let mut cluster = ManualCluster::new();
    let mut settings = pool("main", 9, 0, 1);
    settings.size.capacity.memory_mib = 18 << 10;
    cluster.apply_pool(settings);
    let part = |vcpu, gib: u64| {
        Need::Part(tidegate_scheduler::resources::Resources { vcpu, memory_mib: gib << 10, gpu_milli: 0 })
    };
    // Both teams have submitted before the node is ready.
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(Submit { count: 9, need: part(1, 4), ..of_team("a", "a") })));
    cluster.send(ClientCommand::Submit(Box::new(Submit { count: 9, need: part(3, 1), ..of_team("b", "b") })));
    cluster.automatic = true;
    cluster.run_effects();
    assert_eq!(running_runs(&cluster), ["a", "a", "a", "b", "b"]);
    cluster.check();
}

#[test]
fn a_run_starts_after_its_dependencies() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("data", 1, vcpu(1)));
    cluster.submit(run_after("train", "data", DependsOn::Completed));
    cluster.submit(run_after("report", "train", DependsOn::Ended));
    assert_eq!(running_runs(&cluster), ["data"]);
    cluster.check();
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Succeeded);
    assert_eq!(running_runs(&cluster), ["train"]);
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Exited { code: 1 });
    assert_eq!(running_runs(&cluster), ["report"], "the run starts after any end of the other one");
    cluster.submit(run_after("late", "data", DependsOn::Completed));
    assert_eq!(
        running_runs(&cluster),
        ["late", "report"],
        "a dependency that has ended already does not delay the run"
    );
    cluster.check();
}

#[test]
fn an_unmet_dependency_cancels_all_dependent_runs() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("data", 1, vcpu(1)));
    cluster.submit(run_after("train", "data", DependsOn::Completed));
    cluster.submit(run_after("report", "train", DependsOn::Completed));
    cluster.submit(run_after("alarm", "data", DependsOn::Failed));
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Exited { code: 1 });
    assert_eq!(running_runs(&cluster), ["alarm"]);
    let ending = |cluster: &ManualCluster, run| {
        cluster.core.state().find_run("default", run).unwrap().1.elements.ending()
    };
    assert_eq!(ending(&cluster, "train"), Some(Ending::Canceled));
    assert_eq!(ending(&cluster, "report"), Some(Ending::Canceled));
    cluster.check();
    // A run cannot be submitted or retried after a dependency that did not end as required.
    let result = cluster.execute(ClientCommand::Retry(select("train", None)));
    assert!(matches!(result, Err(Refusal::PrerequisiteNotMet { .. })), "{result:?}");
    let result =
        cluster.execute(ClientCommand::Submit(Box::new(run_after("again", "data", DependsOn::Completed))));
    assert!(matches!(result, Err(Refusal::PrerequisiteNotMet { .. })), "{result:?}");
    let result =
        cluster.execute(ClientCommand::Submit(Box::new(run_after("stray", "nobody", DependsOn::Ended))));
    assert!(matches!(result, Err(Refusal::UnknownRun(_))), "{result:?}");
    cluster.execute(ClientCommand::Retry(select("data", None))).unwrap();
    cluster.execute(ClientCommand::Retry(select("train", None))).unwrap();
    assert_eq!(running_runs(&cluster), ["alarm", "data"], "the retried run waits for its dependency again");
    cluster.check();
}

#[test]
fn cancelling_a_long_chain_of_runs_does_not_overflow_the_stack() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("run0", 1, vcpu(1)));
    for number in 1..3000 {
        cluster.submit(run_after(
            &format!("run{number}"),
            &format!("run{}", number - 1),
            DependsOn::Completed,
        ));
    }
    cluster.execute(ClientCommand::Cancel(select("run0", None))).unwrap();
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Stopped);
    assert!(cluster.core.state().runs().iter().all(|(_, run)| run.ended.is_some()));
    cluster.check();
}

#[test]
fn an_array_respects_max_concurrent() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 4));
    let scheduling = Scheduling::default().with_max_concurrent(Some(3));
    cluster.submit(Submit { scheduling, ..run("array", 10, vcpu(1)) });
    assert_eq!(running_runs(&cluster).len(), 3);
    assert_eq!(cluster.core.state().nodes().count(), 1, "no node is requested for elements over the limit");
    cluster.submit(run("other", 1, vcpu(1)));
    assert_eq!(running_runs(&cluster).len(), 4, "other runs can start meanwhile");
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Succeeded);
    assert_eq!(running_runs(&cluster).iter().filter(|name| *name == "array").count(), 3);
    cluster.check();
}

#[test]
fn a_run_that_could_never_start_is_refused() {
    let mut cluster = one_node(QueueOrder::Fair);
    let capped = |max| Scheduling::default().with_max_concurrent(Some(max)).with_after(Vec::new());
    let submit = |max| Submit { scheduling: capped(max), ..run("capped", 4, Need::WholeNode) };
    let refused = cluster.execute(ClientCommand::Submit(Box::new(submit(0)))).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "run capped: with a `max_concurrent` of 0 it would never start; allow 1 element or more, or leave it out"
    );
    let none =
        cluster.execute(ClientCommand::Submit(Box::new(run("empty", 0, Need::WholeNode)))).unwrap_err();
    assert!(matches!(none, Refusal::BadRun { .. }), "{none}");
    assert!(running_runs(&cluster).is_empty());
    // A refused run does not use up its name.
    cluster.submit(submit(1));
    assert_eq!(running_runs(&cluster), ["capped"]);
    cluster.check();
}

#[test]
fn workspace_limits_apply_to_running_elements_and_open_runs() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 2, 0, 4));
    cluster.apply_pool(pool("second", 2, 0, 4));
    let set = |max_running, max_open| ClientCommand::SetWorkspace {
        workspace: "default".into(),
        limits: RunLimits::default().with_max_running(max_running).with_max_open(max_open),
    };
    assert_eq!(cluster.execute(set(Some(2), Some(3))), Ok(Outcome::Done));
    cluster.submit(run("a", 4, Need::WholeNode));
    cluster.submit(Submit { pool: Some("second".into()), ..run("b", 1, Need::WholeNode) });
    cluster.submit(run("c", 1, Need::WholeNode));
    assert_eq!(running_runs(&cluster), ["a", "a"]);
    let result = cluster.execute(ClientCommand::Submit(Box::new(run("d", 1, Need::WholeNode))));
    assert!(matches!(result, Err(Refusal::TooManyRuns { open: 3, limit: 3, .. })), "{result:?}");
    let (node, fence) = cluster.running()[0];
    cluster.end(node, fence, End::Succeeded);
    assert_eq!(running_runs(&cluster).len(), 2);
    cluster.execute(set(None, None)).unwrap();
    cluster.advance(Millis::seconds(1));
    assert!(running_runs(&cluster).contains(&"b".to_owned()), "{:?}", running_runs(&cluster));
    cluster.check();
}

/// An element of the array starts each day, so the array is not promoted. The run that waits beside it is.
#[test]
fn an_array_that_makes_progress_is_not_promoted() {
    let mut cluster = one_node(QueueOrder::Fair);
    cluster.submit(run("array", 9, Need::WholeNode));
    cluster.submit(Submit { priority: 25, ..run("low", 1, Need::WholeNode) });
    for _ in 0..4 {
        cluster.advance(Millis::seconds(12 * 3600));
        let (node, fence) = cluster.attempt_of("array");
        cluster.end(node, fence, End::Succeeded);
    }
    let risen = |event: &tidegate_scheduler::event::Event| match event.what {
        What::Promoted { run, .. } => cluster.core.state().run(run).map(|run| run.name.to_string()),
        _ => None,
    };
    assert_eq!(cluster.events.iter().filter_map(risen).collect::<Vec<_>>(), ["low"]);
    cluster.check();
}

/// A cluster whose workspace has a limit of running elements. After ten minutes, the limit is reserved for a waiting gang.
fn with_running_limit(max_running: u32) -> ManualCluster {
    let mut cluster = ManualCluster::with(Limits { patience: Millis::seconds(600), ..Limits::default() });
    let limits = RunLimits::default().with_max_running(Some(max_running));
    cluster
        .execute(ClientCommand::SetWorkspace { workspace: "default".into(), limits })
        .expect("the limits are accepted");
    cluster
}

fn gang(members: u32, need: Need) -> Submit {
    let scheduling = Scheduling::default().with_gang(Some(Gang::default()));
    Submit { scheduling, ..run("gang", members, need) }
}

/// The workspace's limit is four running elements, and elements of an array always wait for one.
#[test]
fn the_running_limit_is_reserved_for_a_waiting_gang() {
    let mut cluster = with_running_limit(4);
    cluster.apply_pool(pool("main", 4, 0, 2));
    cluster.submit(run("array", 99, vcpu(1)));
    cluster.submit(gang(4, vcpu(1)));
    let mut ended = 0;
    while !running_runs(&cluster).contains(&"gang".to_owned()) {
        assert!(ended < 40, "the gang still waits after {ended} other elements have ended");
        cluster.advance(Millis::seconds(60));
        let (node, fence) = cluster.attempt_of("array");
        cluster.end(node, fence, End::Succeeded);
        ended += 1;
    }
    assert!(ended >= 10, "the limit was reserved for the gang after only {ended} minutes");
    assert_eq!(running_runs(&cluster), ["gang"; 4]);
    cluster.check();
}

/// The gang needs three nodes, but the pool can have only two. So the workspace's limit must not be reserved for it.
#[test]
fn a_gang_that_lacks_nodes_does_not_reserve_the_running_limit() {
    let mut cluster = with_running_limit(3);
    cluster.apply_pool(pool("main", 4, 0, 2));
    cluster.submit(gang(3, Need::WholeNode));
    cluster.advance(Millis::seconds(3600));
    cluster.submit(run("single", 1, vcpu(1)));
    cluster.advance(Millis::seconds(3600));
    assert_eq!(running_runs(&cluster), ["single"]);
    cluster.check();
}

/// The limit is seven running elements, of which three are reserved for a gang in another pool. So this pool needs
/// only four nodes.
#[test]
fn a_pool_requests_no_nodes_beyond_the_running_limit() {
    let mut cluster = with_running_limit(0);
    cluster.apply_pool(pool("main", 4, 0, 9));
    cluster.apply_pool(pool("other", 4, 0, 9));
    let of_other = |run| Submit { pool: Some("other".into()), ..run };
    cluster.submit(gang(3, Need::WholeNode));
    cluster.submit(of_other(Submit { name: "second".into(), ..gang(3, Need::WholeNode) }));
    cluster.submit(of_other(run("single", 3, Need::WholeNode)));
    cluster.advance(Millis::seconds(3600));
    let limits = RunLimits::default().with_max_running(Some(7));
    cluster.execute(ClientCommand::SetWorkspace { workspace: "default".into(), limits }).unwrap();
    let nodes: Vec<u32> = cluster.core.state().pools().map(|(_, pool)| pool.nodes).collect();
    assert_eq!(nodes, [3, 4]);
    assert_eq!(running_runs(&cluster).len(), 7);
    cluster.check();
}

/// One of the gang's two nodes is busy for long, so the workspace's limit must not be reserved for the gang.
#[test]
fn a_gang_that_waits_for_a_busy_node_does_not_block_other_pools() {
    let mut cluster = with_running_limit(3);
    cluster.apply_pool(pool("main", 4, 0, 2));
    cluster.apply_pool(pool("other", 4, 0, 2));
    cluster.submit(run("long", 1, Need::WholeNode));
    cluster.submit(gang(2, Need::WholeNode));
    cluster.advance(Millis::seconds(3600));
    cluster.submit(Submit { pool: Some("other".into()), ..run("a", 1, vcpu(1)) });
    cluster.submit(Submit { pool: Some("other".into()), ..run("b", 1, vcpu(1)) });
    cluster.advance(Millis::seconds(3600));
    assert_eq!(running_runs(&cluster), ["a", "b", "long"]);
    cluster.check();
}

/// The pool does not backfill, and its first run needs more nodes than it can have. So the second never gets a turn.
#[test]
fn a_gang_behind_a_more_urgent_run_does_not_block_other_pools() {
    for limit in [2, 3] {
        let mut cluster = with_running_limit(limit);
        let mut main = pool("main", 4, 1, 1);
        main.policy.backfill = tidegate_scheduler::policy::Backfill::None;
        cluster.apply_pool(main);
        cluster.apply_pool(pool("other", 4, 1, 1));
        cluster.submit(Submit { name: "urgent".into(), priority: 90, ..gang(limit, Need::WholeNode) });
        cluster.submit(gang(2, vcpu(1)));
        cluster.advance(Millis::seconds(3600));

        cluster.submit(Submit { pool: Some("other".into()), ..run("a", 2, vcpu(1)) });
        cluster.advance(Millis::seconds(3600));
        assert_eq!(running_runs(&cluster), ["a"; 2], "limit {limit}");
        cluster.check();
    }
}

/// The limit is six running elements, and three run. The other three are reserved for the gang, so nodes for other runs
/// would be idle.
#[test]
fn runs_held_back_for_a_gang_request_no_nodes() {
    let mut cluster = with_running_limit(6);
    cluster.apply_pool(pool("main", 4, 0, 10));
    cluster.submit(run("long", 3, Need::WholeNode));
    cluster.submit(gang(5, Need::WholeNode));
    cluster.advance(Millis::seconds(3600));
    cluster.submit(run("singles", 8, Need::WholeNode));
    cluster.advance(Millis::seconds(3600));
    assert_eq!(running_runs(&cluster), ["long"; 3]);
    assert_eq!(cluster.core.state().nodes().count(), 3);
    cluster.check();
}

/// Only time passes until the budget is renewed.
#[test]
fn a_run_starts_when_its_budget_is_renewed() {
    let mut cluster = ManualCluster::new();
    let budget = Some(Budget::new(4, Period::Day));
    let allowance = Some(Allowance { budget, ..Allowance::default() });
    cluster.execute(ClientCommand::SetQuota { key: quota(None), allowance }).unwrap();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("first", 1, Need::WholeNode));
    cluster.advance(Millis::seconds(2 * 3600));
    let (node, fence) = cluster.attempt_of("first");
    cluster.end(node, fence, End::Succeeded);
    cluster.advance(Millis::seconds(3600));
    cluster.submit(run("next", 1, Need::WholeNode));
    cluster.advance(Millis::seconds(20 * 3600));
    assert_eq!(running_runs(&cluster), Vec::<String>::new());
    cluster.advance(Millis::seconds(3600 + 60));
    assert_eq!(running_runs(&cluster), ["next"]);
    cluster.check();
}

#[test]
fn retention_removes_the_run_that_ended_first() {
    let mut cluster = ManualCluster::with(Limits { retained_runs: 1, ..Limits::default() });
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("long", 1, vcpu(1)));
    cluster.submit(run("short", 1, vcpu(1)));
    for name in ["short", "long"] {
        cluster.advance(Millis::seconds(60));
        let (node, fence) = cluster.attempt_of(name);
        cluster.end(node, fence, End::Succeeded);
    }
    cluster.advance(Millis::seconds(60));
    let known = ["short", "long"].map(|name| cluster.core.state().find_run("default", name).is_some());
    assert_eq!(known, [false, true]);
    cluster.check();
}

/// At first only the workspace's limit delays the gang. Then another workspace takes the quota for its nodes, so the limit must no
/// longer be reserved for it.
#[test]
fn the_running_limit_is_released_when_a_gang_loses_its_quota() {
    let mut cluster = with_running_limit(3);
    cluster.execute(limit(Some(12))).expect("the quota is accepted");
    cluster.apply_pool(pool("main", 4, 0, 3));
    cluster.submit(run("long", 2, vcpu(1)));
    cluster.submit(gang(2, Need::WholeNode));
    cluster.advance(Millis::seconds(600));
    cluster.submit(run("small", 1, vcpu(1)));
    assert!(
        !running_runs(&cluster).contains(&"small".to_owned()),
        "the last element of the limit is reserved for the gang"
    );
    cluster.apply_pool(pool("lab", 4, 2, 2).with_workspace("lab".into()));
    cluster.advance(Millis::seconds(30));
    assert!(running_runs(&cluster).contains(&"small".to_owned()), "{}", cluster.layout());
    cluster.check();
}
