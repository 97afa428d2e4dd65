//! Runs that move to a fallback pool because their pool gets no node.

use crate::manual_cluster::{ManualCluster, pool, run, vcpu};
use tidegate_scheduler::command::{ClientCommand, PoolSettings, RunLimits, Scheduling, Submit};
use tidegate_scheduler::event::What;
use tidegate_scheduler::forecast::{self, Blocker, Fork, IndexedFork};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::job::RunSetting;
use tidegate_scheduler::message::End;
use tidegate_scheduler::plan::MoveObstacle;
use tidegate_scheduler::policy::{Gang, PoolOptions, PoolPolicy, Preemption, Scarcity, Topology};
use tidegate_scheduler::resources::{Need, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, Limits, ProviderEvent};

/// The name of a run's pool.
fn pool_of<'a>(cluster: &'a ManualCluster, name: &str) -> &'a str {
    let state = cluster.core.state();
    let (_, run) = state.find_run("default", name).expect("the run was submitted");
    &state.pool(run.pool).expect("the run's pool exists").settings.name
}

/// The number of moves to another pool.
fn moves(cluster: &ManualCluster) -> usize {
    cluster.events.iter().filter(|event| matches!(event.what, What::Moved { .. })).count()
}

/// Makes a cluster with a pool of at most `nodes` nodes and its fallback pool `second`.
fn with_fallback(nodes: u32, second: PoolSettings) -> ManualCluster {
    let mut cluster = ManualCluster::new();
    let policy = PoolPolicy::default().with_fallbacks(vec![second.name.clone()]);
    cluster.apply_pool(pool("first", 4, 0, nodes).with_policy(policy));
    cluster.apply_pool(second);
    cluster
}

#[test]
fn runs_move_to_the_fallback_pool_during_a_stock_out() {
    let mut cluster = with_fallback(4, pool("second", 8, 0, 4));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(run("a", 2, Need::WholeNode))));
    cluster.sync_all();
    cluster.provisioned.clear();
    cluster.refuse_node(1, Scarcity::Stock);
    cluster.refuse_node(2, Scarcity::Stock);
    cluster.automatic = true;
    cluster.run_effects();
    insta::assert_snapshot!(cluster.layout(), @r"
    n3 Ready free 0: a/0
    n4 Ready free 0: a/1
    ");
    cluster.check();
}

#[test]
fn a_run_with_a_booting_node_stays_while_others_move() {
    let mut cluster = with_fallback(1, pool("second", 8, 0, 4));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(run("a", 2, Need::WholeNode))));
    cluster.send(ClientCommand::Submit(Box::new(run("b", 1, Need::WholeNode))));
    cluster.sync_all();
    assert_eq!(cluster.provisioned.len(), 1, "the first pool's only node is requested");
    cluster.automatic = true;
    cluster.run_effects();
    cluster.advance(Millis::seconds(60));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: a/0
    n2 Ready free 0: b
    waits: a x1
    ");
    cluster.check();
}

/// The fallback pool can get only one more node, which the first moved run needs. So the second run must not move.
#[test]
fn only_as_many_runs_move_as_the_fallback_pool_has_nodes() {
    let mut cluster = with_fallback(1, pool("second", 4, 0, 1));
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.automatic = false;
    for name in ["goes", "stays"] {
        cluster.send(ClientCommand::Submit(Box::new(run(name, 1, Need::WholeNode))));
    }
    cluster.sync_all();
    let state = cluster.core.state();
    let pools = ["goes", "stays"].map(|name| {
        let run = state.runs().iter().find(|(_, run)| *run.name == *name).map(|(_, run)| run.pool);
        run.and_then(|pool| state.pool(pool)).map(|pool| pool.settings.name.as_str())
    });
    assert_eq!(pools, [Some("second"), Some("first")]);
}

/// The fallback pool cannot grow, but has idle nodes. `large` fits on none of them and must not stop `small` from moving.
#[test]
fn a_run_too_large_for_the_fallback_does_not_block_others() {
    let mut cluster = with_fallback(1, pool("second", 2, 2, 2));
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.submit(run("large", 1, vcpu(4)));
    cluster.submit(run("small", 1, vcpu(2)));
    cluster.advance(Millis::seconds(60));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: small
    n2 Ready free 2: 
    n3 Ready free 0: busy
    waits: large x1
    ");
    cluster.check();
}

/// The fallback pool got no node an hour ago, and no run has tried since. So it may have nodes again.
#[test]
fn a_fallback_pool_that_failed_long_ago_is_tried_again() {
    let mut cluster = with_fallback(1, pool("second", 8, 0, 4));
    cluster.automatic = false;
    let first = Submit { pool: Some("second".into()), ..run("first", 1, Need::WholeNode) };
    cluster.send(ClientCommand::Submit(Box::new(first)));
    cluster.sync_all();
    cluster.provisioned.clear();
    cluster.refuse_node(1, Scarcity::Stock);
    cluster.send(ClientCommand::Cancel(crate::manual_cluster::select("first", None)));
    cluster.sync_all();
    cluster.automatic = true;
    cluster.advance(Millis::seconds(3600));
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.submit(run("next", 1, Need::WholeNode));
    cluster.advance(Millis::seconds(60));
    insta::assert_snapshot!(cluster.layout(), @r"
    n2 Ready free 0: busy
    n3 Ready free 0: next
    ");
    cluster.check();
}

/// In both pools, one node is idle and reserved for a gang that waits for a second one.
#[test]
fn runs_do_not_move_to_nodes_reserved_for_a_gang() {
    let mut cluster = ManualCluster::with(Limits { patience: Millis(0), ..Limits::default() });
    for (name, other) in [("first", "second"), ("second", "first")] {
        let policy = PoolPolicy::default().with_fallbacks(vec![other.into()]);
        cluster.apply_pool(pool(name, 4, 2, 2).with_policy(policy.clone()));
    }
    let on = |pool: &str, name: &str, count, gang| Submit {
        pool: Some(pool.into()),
        scheduling: Scheduling::default().with_gang(gang),
        ..run(name, count, Need::WholeNode)
    };
    cluster.automatic = false;
    for pool in ["first", "second"] {
        for submit in [
            on(pool, &format!("{pool}-busy"), 1, None),
            on(pool, &format!("{pool}-gang"), 2, Some(Gang::default())),
        ] {
            cluster.send(ClientCommand::Submit(Box::new(submit)));
        }
    }
    cluster.send(ClientCommand::Submit(Box::new(on("first", "small", 1, None))));
    cluster.sync_all();
    cluster.automatic = true;
    cluster.advance(Millis::seconds(60));
    assert_eq!(moves(&cluster), 0);
    assert_eq!(cluster.running().len(), 2, "{}", cluster.layout());
    cluster.check();
}

/// Checks that a run moves to the fallback pool and starts there, although a gang waits in that pool.
fn check_that_a_gang_does_not_block_the_fallback(mut cluster: ManualCluster, members: u32) {
    let scheduling = Scheduling::default().with_gang(Some(Gang::default()));
    cluster.submit(Submit {
        pool: Some("second".into()),
        scheduling,
        ..run("gang", members, Need::WholeNode)
    });
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.submit(run("small", 1, Need::WholeNode));
    assert_eq!(pool_of(&cluster, "small"), "second");
    assert_eq!(cluster.running().len(), 2, "{}", cluster.layout());
    cluster.check();
}

/// A gang of four can never start in a pool of two nodes, so the nodes must not be reserved for it.
#[test]
fn a_gang_too_large_for_a_pool_reserves_none_of_its_nodes() {
    check_that_a_gang_does_not_block_the_fallback(with_fallback(1, pool("second", 4, 2, 2)), 4);
}

/// The workspace's limit of two running elements prevents the gang of three from starting, so it needs no nodes.
#[test]
fn a_gang_over_the_running_limit_reserves_no_nodes() {
    let mut cluster = with_fallback(1, pool("second", 4, 0, 3));
    let limits = RunLimits::default().with_max_running(Some(2));
    cluster
        .execute(ClientCommand::SetWorkspace { workspace: "default".into(), limits })
        .expect("the limits are accepted");
    check_that_a_gang_does_not_block_the_fallback(cluster, 3);
}

/// Four runs with different expected times wait in the fallback pool. Together they need one node, so another one is left for
/// the large run.
#[test]
fn runs_that_share_a_node_count_as_one_node() {
    let mut cluster = with_fallback(1, pool("second", 4, 0, 2));
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.automatic = false;
    for minutes in 1..=4 {
        let scheduling = Scheduling::default().with_expected_time(Some(Millis::seconds(60 * minutes)));
        let submit =
            Submit { pool: Some("second".into()), scheduling, ..run(&format!("of-{minutes}"), 1, vcpu(1)) };
        cluster.send(ClientCommand::Submit(Box::new(submit)));
    }
    cluster.send(ClientCommand::Submit(Box::new(run("large", 1, Need::WholeNode))));
    cluster.sync_all();
    assert_eq!(pool_of(&cluster, "large"), "second");
    cluster.automatic = true;
    cluster.run_effects();
    cluster.advance(Millis::seconds(60));
    assert_eq!(cluster.running().len(), 6, "{}", cluster.layout());
    cluster.check();
}

/// 300 waiting runs of one team are too large for the fallback pool's nodes. The small run behind them must still move there.
#[test]
fn many_runs_too_large_for_the_fallback_do_not_hide_a_smaller_one() {
    let mut cluster = with_fallback(1, pool("second", 2, 0, 1));
    cluster.submit(run("busy", 1, Need::WholeNode));
    let of_team = |name: &str, team: &str, need| {
        let scheduling = Scheduling::default().with_team(Some(team.into()));
        Submit { scheduling, ..run(name, 1, need) }
    };
    for number in 0..300 {
        cluster.submit(of_team(&format!("large-{number}"), "a", vcpu(4)));
    }
    cluster.submit(of_team("small", "b", vcpu(1)));
    assert_eq!(pool_of(&cluster, "small"), "second");
    cluster.check();
}

/// The run must use dedicated VMs, and its low-priority pool can get no node. It must not move on to the low-priority fallback.
#[test]
fn a_run_that_needs_dedicated_vms_does_not_use_a_low_priority_fallback() {
    let mut cluster = ManualCluster::new();
    let low_priority = |name: &str, fallbacks: Vec<String>| {
        let policy = PoolPolicy::default().with_fallbacks(fallbacks);
        pool(name, 4, 0, 1).with_tier(Tier::LowPriority).with_policy(policy)
    };
    cluster.apply_pool(low_priority("spot", vec!["other-spot".into()]));
    cluster.apply_pool(low_priority("other-spot", Vec::new()));
    cluster.apply_pool(pool("steady", 4, 0, 1));
    let scheduling = Scheduling::default().with_dedicated_after(Some(0));
    cluster.submit(run("busy", 1, Need::WholeNode));
    cluster.submit(Submit { scheduling, ..run("train", 1, Need::WholeNode) });
    assert_eq!(pool_of(&cluster, "train"), "steady");
    assert_eq!(moves(&cluster), 1);
    cluster.check();
}

/// Two teams have one node of 4 vCPU each. The pool `nlp` is full, and falls back to `vision`.
fn two_teams() -> ManualCluster {
    let mut cluster = ManualCluster::new();
    let policy = PoolPolicy::default().with_fallbacks(vec!["vision".into()]);
    cluster.apply_pool(pool("nlp", 4, 1, 1).with_team(Some("nlp".into())).with_policy(policy));
    let policy = PoolPolicy::default().with_preemption(Preemption::Bands);
    cluster.apply_pool(pool("vision", 4, 1, 1).with_team(Some("vision".into())).with_policy(policy));
    cluster.submit(on("nlp", "home", 4));
    cluster
}

fn on(pool: &str, name: &str, cpus: u32) -> Submit {
    Submit { pool: Some(pool.into()), ..run(name, 1, vcpu(cpus)) }
}

fn finish(cluster: &mut ManualCluster, name: &str) {
    let (node, fence) = cluster.attempt_of(name);
    cluster.end(node, fence, End::Exited { code: 0 });
}

fn is_placed(cluster: &ManualCluster, name: &str) -> bool {
    cluster.core.state().find_run("default", name).is_some_and(|(_, run)| run.elements.counts().placed > 0)
}

fn delay_fallbacks(cluster: &mut ManualCluster, pool: &str, seconds: u64) {
    let mut options = Box::<PoolOptions>::default();
    options.fallback_after = Millis::seconds(seconds);
    let command = ClientCommand::SetPoolOptions { workspace: "default".into(), pool: pool.into(), options };
    cluster.execute(command).expect("the pool exists");
}

fn explain(cluster: &ManualCluster, name: &str) -> Vec<Blocker> {
    let state = cluster.core.state();
    let (id, _) = state.find_run("default", name).expect("the run was submitted");
    forecast::reasons(&mut IndexedFork::around(Fork::of_state(state, Limits::default()), id), id)
}

fn cannot_move(pool: &str, obstacle: MoveObstacle) -> Blocker {
    Blocker::CannotMove { pools: vec![pool.into()], obstacle }
}

#[test]
fn runs_move_to_a_partly_used_fallback_node_until_it_is_full() {
    let mut cluster = two_teams();
    cluster.submit(on("vision", "owner", 1));
    cluster.automatic = false;
    for name in ["a", "b", "c", "d"] {
        cluster.send(ClientCommand::Submit(Box::new(on("nlp", name, 1))));
    }
    cluster.sync_all();
    cluster.automatic = true;
    cluster.advance(Millis::seconds(60));
    assert_eq!(
        ["a", "b", "c", "d"].map(|name| pool_of(&cluster, name)),
        ["vision", "vision", "vision", "nlp"]
    );
    assert_eq!(cluster.running().len(), 5, "{}", cluster.layout());
    assert!(explain(&cluster, "d").contains(&cannot_move("vision", MoveObstacle::Full)));
    cluster.check();
}

/// Starts `guest` in the pool `vision`, and lets a run of that pool preempt it.
fn preempt_a_guest(cluster: &mut ManualCluster) {
    cluster.submit(on("nlp", "guest", 1));
    cluster.advance(Millis::seconds(5));
    cluster.submit(Submit { priority: 75, ..on("vision", "owner", 4) });
    cluster.advance(Millis::seconds(20));
    cluster.end_stopped();
    assert!(is_placed(cluster, "owner") && !is_placed(cluster, "guest"), "{}", cluster.layout());
}

#[test]
fn a_preempted_guest_run_returns_home_only_if_there_is_capacity() {
    let mut cluster = two_teams();
    preempt_a_guest(&mut cluster);
    cluster.crash();
    // The restart replayed the event of the first move, so discard it.
    cluster.events.clear();
    cluster.advance(Millis::seconds(600));
    assert_eq!((moves(&cluster), pool_of(&cluster, "guest")), (0, "vision"), "both pools are full");
    assert!(explain(&cluster, "guest").contains(&cannot_move("nlp", MoveObstacle::Full)));
    finish(&mut cluster, "home");
    assert_eq!((pool_of(&cluster, "guest"), is_placed(&cluster, "guest")), ("nlp", true));
    let (_, guest) = cluster.core.state().find_run("default", "guest").unwrap();
    assert_eq!(guest.team(), "", "at home it shares with the other runs that name no team");
    cluster.check();
}

#[test]
fn a_preempted_guest_run_moves_to_another_fallback_of_its_home_pool() {
    let mut cluster = two_teams();
    cluster.apply_pool(pool("spot", 4, 0, 1));
    preempt_a_guest(&mut cluster);
    let policy = PoolPolicy::default().with_fallbacks(vec!["vision".into(), "spot".into()]);
    cluster.apply_pool(pool("nlp", 4, 1, 1).with_team(Some("nlp".into())).with_policy(policy));
    cluster.advance(Millis::seconds(60));
    assert_eq!((pool_of(&cluster, "guest"), is_placed(&cluster, "guest")), ("spot", true));
    cluster.check();
}

#[test]
fn a_guest_run_is_charged_to_the_team_of_its_home_pool() {
    let mut cluster = two_teams();
    cluster.submit(on("nlp", "guest", 1));
    cluster.advance(Millis::seconds(60));
    let state = cluster.core.state();
    let (_, vision) = state.find_pool(state.workspace("default").unwrap(), "vision").unwrap();
    assert_eq!(vision.teams.keys().map(|team| &**team).collect::<Vec<_>>(), ["nlp"]);
    finish(&mut cluster, "guest");
    let usage = cluster.core.state().usage();
    let teams: Vec<_> = usage.iter().map(|(key, used)| (&*key.team, used.attempts)).collect();
    assert_eq!(teams, [("nlp", 2)]);
    cluster.check();
}

#[test]
fn a_guest_that_is_given_its_inherited_team_has_it_as_its_own() {
    let mut cluster = two_teams();
    cluster.submit(on("nlp", "guest", 1));
    cluster.advance(Millis::seconds(60));
    let (guest, _) = cluster.core.state().find_run("default", "guest").unwrap();
    assert!(cluster.core.state().has_inherited_team(guest));

    let settings = vec![RunSetting::Team(Some("nlp".into()))];
    let change = ClientCommand::SetRun { workspace: "default".into(), run: "guest".into(), settings };
    cluster.execute(change).unwrap();
    assert!(!cluster.core.state().has_inherited_team(guest));
    cluster.check();
}

#[test]
fn a_run_falls_back_only_after_the_delay_of_its_pool() {
    let mut cluster = two_teams();
    delay_fallbacks(&mut cluster, "nlp", 1800);
    cluster.submit(on("nlp", "patient", 1));
    let reason = Blocker::FallbackNotDue { pools: vec!["vision".into()], left_ms: 1_800_000 };
    assert!(explain(&cluster, "patient").contains(&reason), "{:?}", explain(&cluster, "patient"));
    insta::assert_snapshot!(reason, @"it may fall back to pool vision in 30 minutes, when it has waited for `fallback_after`");
    cluster.advance(Millis::seconds(900));
    cluster.submit(on("nlp", "later", 1));
    cluster.advance(Millis::seconds(899));
    assert_eq!(moves(&cluster), 0);
    cluster.advance(Millis::seconds(2));
    assert_eq!(["patient", "later"].map(|name| is_placed(&cluster, name)), [true, false]);
    delay_fallbacks(&mut cluster, "nlp", 0);
    assert!(is_placed(&cluster, "later"));
    cluster.check();
}

#[test]
fn a_run_that_names_a_gpu_model_moves_only_to_vms_that_have_it() {
    let mut cluster = crate::machines::lab();
    for name in ["t4", "a100"] {
        cluster.apply_pool(pool(name, 4, 0, 2));
    }
    let state = cluster.core.state();
    let find = |name| state.find_pool(state.workspace("default").unwrap(), name).unwrap();
    let (a100, mut lab) = (find("a100").0, find("lab").1.settings.clone());
    lab.policy.fallbacks = vec!["t4".into(), "a100".into()];
    cluster.execute(ClientCommand::ApplyMachinePool(Box::new(lab))).unwrap();
    for (name, matching_pools) in [("first", vec![a100]), ("second", vec![a100]), ("unknown", vec![])] {
        let mut job = on("lab", name, 4);
        job.settings.require.insert("gpu".into(), "A100".into());
        job.settings.matching_pools = matching_pools;
        cluster.execute(ClientCommand::Submit(Box::new(job))).unwrap();
    }
    cluster.advance(Millis::seconds(30));
    let places =
        ["first", "second", "unknown"].map(|name| (pool_of(&cluster, name), is_placed(&cluster, name)));
    assert_eq!(places, [("lab", true), ("a100", true), ("lab", false)]);
    let reason =
        Blocker::CannotMove { pools: vec!["t4".into(), "a100".into()], obstacle: MoveObstacle::Labels };
    assert!(explain(&cluster, "unknown").contains(&reason));
    cluster.check();
}

/// The claim of the move has paid for the slot, so neither a later run nor a lower limit takes it while the VM boots.
#[test]
fn a_run_that_has_moved_keeps_its_slot_while_its_node_boots() {
    let limit_to = |max| ClientCommand::SetWorkspace {
        workspace: "default".into(),
        limits: RunLimits::default().with_max_running(Some(max)),
    };
    let on = |pool: &str, name| Submit { pool: Some(pool.into()), ..run(name, 1, Need::WholeNode) };
    let mut cluster = with_fallback(1, pool("second", 4, 0, 1));
    cluster.apply_pool(pool("third", 4, 1, 1));
    cluster.execute(limit_to(2)).expect("the limit is accepted");
    cluster.submit(on("first", "long"));

    cluster.automatic = false;
    for command in
        [on("first", "moved"), on("third", "later")].map(|job| ClientCommand::Submit(Box::new(job)))
    {
        cluster.send(command);
        cluster.sync_all();
    }
    assert_eq!((pool_of(&cluster, "moved"), cluster.running().len()), ("second", 1));

    cluster.send(limit_to(1));
    cluster.sync_all();
    cluster.automatic = true;
    cluster.boot(NodeId(3));
    cluster.run_effects();
    let started = Vec::from_iter(cluster.executions.iter().map(|assignment| assignment.run.as_str()));
    assert_eq!(started, ["long", "moved"]);
}

#[test]
fn a_single_domain_gang_stays_while_its_pool_can_get_nodes() {
    let mut cluster = with_fallback(4, pool("second", 8, 1, 1));
    cluster.automatic = false;
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(Topology::Required)));
    cluster.send(ClientCommand::Submit(Box::new(Submit { scheduling, ..run("train", 2, vcpu(4)) })));
    cluster.sync_all();

    // The provider has chosen the rack of only one of the two nodes so far.
    let node = *cluster.provisioned.last().unwrap();
    cluster.step(Input::Provider { node, event: ProviderEvent::Placed { domain: "a".to_owned() } });
    cluster.advance(Millis::seconds(10));
    cluster.sync_all();
    assert_eq!(moves(&cluster), 0);
    cluster.check();
}
