//! Evictions, and pools for which the provider has no VMs.

use crate::manual_cluster::{ManualCluster, limit, pool, run, select, vcpu};
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Scheduling, Submit};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Backfill, Gang, PoolPolicy, Scarcity, Serverless, Topology};
use tidegate_scheduler::resources::{Need, Tier, VmSize};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, ProviderEvent, Refusal};

fn low_priority(name: &str, max: u32) -> PoolSettings {
    pool(name, 4, 0, max).with_tier(Tier::LowPriority)
}

#[test]
fn an_evicted_run_continues_from_its_checkpoint_on_another_node() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(low_priority("spot", 2));
    cluster.submit(run("train", 1, Need::WholeNode));
    let (node, fence) = cluster.attempt_of("train");
    cluster.evict(1, Millis::seconds(30));
    cluster.submit(run("next", 1, vcpu(1)));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Draining { why: Evicted } free 0: train(Evicted)
    n2 Ready free 3: next
    ");
    let content = ContentId([1; 32]);
    cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
    cluster.end_stopped();
    let (node, fence) = cluster.attempt_of("next");
    cluster.end(node, fence, End::Succeeded);
    insta::assert_snapshot!(cluster.layout(), @r"
    n2 Ready free 4: 
    n3 Ready free 0: train
    ");
    let again = cluster.executions.last().unwrap();
    assert_eq!((again.attempt, again.checkpoint), (2, Some(content)));
    cluster.check();
}

#[test]
fn evictions_without_notice_do_not_use_up_retries() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(low_priority("spot", 1));
    cluster.submit(run("train", 1, Need::WholeNode));
    for eviction in 1..30 {
        let (node, _) = cluster.attempt_of("train");
        cluster.evict(node.0, Millis(0));
        assert_eq!(cluster.executions.len(), eviction + 1);
    }
    assert_eq!(cluster.executions.last().unwrap().attempt, 30);
    cluster.check();
}

#[test]
fn a_superseded_attempt_cannot_replace_a_checkpoint() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(low_priority("spot", 2));
    cluster.submit(run("train", 1, Need::WholeNode));
    let (node, old) = cluster.attempt_of("train");
    let checkpoint = |cluster: &mut ManualCluster, node, fence, byte| {
        let content = ContentId([byte; 32]);
        cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
    };
    checkpoint(&mut cluster, node, old, 1);
    cluster.evict(node.0, Millis(0));
    let (node, new) = cluster.attempt_of("train");
    checkpoint(&mut cluster, node, new, 2);
    checkpoint(&mut cluster, node, old, 3);
    let run = cluster.core.state().find_run("default", "train").unwrap().1;
    assert_eq!(run.checkpoint(0), Some(ContentId([2; 32])));
}

#[test]
fn a_run_moves_to_a_dedicated_pool_after_too_many_evictions() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(low_priority("spot", 2));
    // A cheaper pool, whose nodes are too small for the run.
    cluster.apply_pool(pool("small", 2, 0, 2));
    cluster.apply_pool(pool("steady", 4, 0, 2));
    let scheduling = Scheduling::default().with_dedicated_after(Some(2));
    cluster.submit(Submit { pool: Some("spot".into()), scheduling, ..run("train", 1, Need::WholeNode) });
    let pool_of = |cluster: &ManualCluster| {
        let run = cluster.core.state().find_run("default", "train").unwrap().1;
        cluster.core.state().pool(run.pool).unwrap().settings.name.clone()
    };
    cluster.evict(1, Millis(0));
    assert_eq!(pool_of(&cluster), "spot");
    cluster.evict(2, Millis(0));
    assert_eq!(pool_of(&cluster), "steady");
    assert_eq!(cluster.running().len(), 1);
    cluster.check();
}

/// The run waits behind a gang in a pool without backfill. The dedicated pool gets free capacity only later, and that event
/// concerns only the dedicated pool.
#[test]
fn a_run_moves_to_a_dedicated_pool_that_gets_free_capacity_later() {
    let mut cluster = ManualCluster::new();
    let policy = PoolPolicy::default().with_backfill(Backfill::None);
    cluster.apply_pool(low_priority("spot", 2).with_min_instances(2).with_policy(policy));
    for (node, domain) in [(1, "a"), (2, "b")] {
        let event = ProviderEvent::Placed { domain: domain.into() };
        cluster.step(Input::Provider { node: NodeId(node), event });
    }
    cluster.apply_pool(pool("steady", 4, 0, 1));
    cluster.submit(Submit { pool: Some("steady".into()), ..run("busy", 1, Need::WholeNode) });
    let spot = |name, count, scheduling| Submit {
        pool: Some("spot".into()),
        scheduling,
        ..run(name, count, Need::WholeNode)
    };
    let gang = Some(Gang::new(Topology::Required));
    cluster.submit(spot("near", 2, Scheduling::default().with_gang(gang)));
    cluster.submit(spot("train", 1, Scheduling::default().with_dedicated_after(Some(0))));
    cluster.advance(Millis::seconds(30));
    let (node, fence) = cluster.attempt_of("busy");
    cluster.end(node, fence, End::Succeeded);
    cluster.advance(Millis::seconds(15));
    assert_eq!(cluster.attempt_of("train").0, node);
    cluster.check();
}

#[test]
fn an_eviction_drill_behaves_like_a_provider_eviction() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("train", 1, Need::WholeNode));
    let evict = |node| ClientCommand::EvictNode { node: NodeId(node), notice: Millis::seconds(5) };
    cluster.execute(evict(1)).expect("the node can be evicted");
    assert_eq!(
        cluster.execute(evict(1)),
        Err(Refusal::UnknownNode(NodeId(1))),
        "the node is draining already"
    );
    cluster.end_stopped();
    insta::assert_snapshot!(cluster.layout(), @r"
    n2 Ready free 0: train
    ");
    cluster.check();
}

#[test]
fn a_providers_missing_quota_affects_only_pools_of_the_same_vm_family() {
    let mut cluster = ManualCluster::new();
    let other = |name: &str| {
        let size = pool(name, 4, 0, 4).size;
        pool(name, 4, 0, 4).with_size(VmSize { family: "other".into(), ..size })
    };
    cluster.apply_pool(pool("one", 4, 0, 4));
    cluster.apply_pool(pool("two", 4, 0, 4));
    cluster.apply_pool(other("three"));
    cluster.automatic = false;
    let on = |name: &str| Submit { pool: Some(name.into()), ..run(name, 1, Need::WholeNode) };
    cluster.send(ClientCommand::Submit(Box::new(on("one"))));
    cluster.sync_all();
    cluster.provisioned.clear();
    cluster.refuse_node(1, Scarcity::Family);
    cluster.automatic = true;
    cluster.run_effects();
    cluster.submit(on("two"));
    cluster.submit(on("three"));
    insta::assert_snapshot!(cluster.layout(), @r"
    n2 Ready free 0: three
    waits: one x1
    waits: two x1
    ");
    cluster.advance(Millis::seconds(2));
    assert_eq!(cluster.running().len(), 3, "the provider is asked again after a pause");
    cluster.check();
}

fn sizes() -> Vec<VmSize> {
    let size = |vcpu, family: &str| VmSize {
        name: format!("{family}{vcpu}"),
        family: family.into(),
        hourly_price_micros: u64::from(vcpu),
        ..pool("", vcpu, 0, 1).size
    };
    vec![size(2, "testD"), size(4, "testD"), size(4, "testE"), size(8, "testF")]
}

#[test]
fn a_serverless_run_gets_the_cheapest_vm_size_within_quota() {
    let mut cluster = ManualCluster::new();
    let serverless = Serverless::new(Tier::Dedicated, "local", sizes());
    let submit = |name: &str, part| {
        let scheduling = Scheduling::default().with_serverless(Some(Box::new(serverless.clone())));
        Submit { scheduling, ..run(name, 1, vcpu(part)) }
    };
    let pool_of = |cluster: &ManualCluster, name: &str| {
        let run = cluster.core.state().find_run("default", name).unwrap().1;
        cluster.core.state().pool(run.pool).unwrap().settings.name.clone()
    };
    cluster.submit(submit("small", 1));
    assert_eq!(pool_of(&cluster, "small"), "serverless-testD2");
    cluster.submit(submit("larger", 3));
    assert_eq!(pool_of(&cluster, "larger"), "serverless-testD4");
    cluster.execute(limit(Some(6))).expect("the quota is accepted");
    cluster.submit(submit("no-more-of-that-family", 3));
    assert_eq!(pool_of(&cluster, "no-more-of-that-family"), "serverless-testE4");
    let none = cluster.execute(ClientCommand::Submit(Box::new(submit("huge", 9))));
    assert!(matches!(none, Err(Refusal::NoSize { .. })), "{none:?}");
    assert_eq!(cluster.running().len(), 3);
    assert_eq!(
        cluster.execute(ClientCommand::Submit(Box::new(run("no-pool", 1, vcpu(1))))),
        Err(Refusal::NoPool)
    );
    // A new workspace is created together with its first pool, but not by a refused run.
    let elsewhere = |part| Submit { workspace: "lab".into(), ..submit("there", part) };
    assert!(cluster.execute(ClientCommand::Submit(Box::new(elsewhere(9)))).is_err());
    assert_eq!(cluster.core.state().workspace("lab"), None);
    cluster.submit(elsewhere(1));
    assert!(cluster.core.state().find_run("lab", "there").is_some());
    cluster.check();
}

/// There is no dedicated pool. One with the cheapest size is created with the run, so that the run can move there later.
#[test]
fn a_serverless_run_moves_to_dedicated_vms_after_an_eviction() {
    let mut cluster = ManualCluster::new();
    let serverless = Serverless::new(Tier::LowPriority, "local", sizes());
    let serverless = Some(Box::new(serverless));
    let scheduling = Scheduling::default().with_serverless(serverless).with_dedicated_after(Some(1));
    cluster.submit(Submit { scheduling, ..run("train", 1, vcpu(4)) });
    let pool_of = |cluster: &ManualCluster| {
        let run = cluster.core.state().find_run("default", "train").expect("the run was submitted").1;
        cluster.core.state().pool(run.pool).expect("the run's pool exists").settings.name.clone()
    };
    assert_eq!(pool_of(&cluster), "serverless-testD4-low-priority");
    cluster.evict(1, Millis(0));
    assert_eq!(pool_of(&cluster), "serverless-testD4");
    assert_eq!(cluster.running().len(), 1);
    cluster.check();
}

#[test]
fn a_serverless_run_can_be_retried_after_days() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("serverless-own", 4, 0, 1));
    let serverless = Serverless::new(Tier::Dedicated, "local", sizes());
    let scheduling = Scheduling::default().with_serverless(Some(Box::new(serverless)));
    cluster.submit(Submit { scheduling, ..run("train", 1, vcpu(1)) });
    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Exited { code: 1 });
    }
    cluster.advance(Millis::seconds(2 * 24 * 3600));
    cluster.execute(ClientCommand::Retry(select("train", None))).expect("its pool is still there");
    let pools = cluster.core.state().pools().filter(|(_, pool)| pool.settings.name == "serverless-own");
    assert_eq!(pools.count(), 1, "a client made this pool");
    cluster.check();
}

#[test]
fn a_gang_that_is_due_for_a_dedicated_pool_rents_no_low_priority_vms() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(low_priority("spot", 2));
    cluster.apply_pool(pool("steady", 4, 0, 2));
    let mut train = Submit { pool: Some("spot".into()), ..run("train", 2, Need::WholeNode) };
    train.scheduling.gang = Some(Gang::default());
    train.scheduling.dedicated_after = Some(0);
    cluster.submit(train);

    let nodes = Vec::from_iter(cluster.core.state().pools().map(|(_, pool)| pool.nodes));
    assert_eq!(nodes, [0, 2]);
    cluster.check();
}
