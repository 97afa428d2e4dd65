//! Gangs: all members start together or none does, in one domain if required, and restart together.

use crate::manual_cluster::{ManualCluster, limit, pool, run, select, vcpu};
use tidegate_scheduler::command::{ClientCommand, Scheduling, Submit};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::forecast::{self, Blocker, Fork};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Gang, Scarcity, Topology};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, ProviderEvent, State};

fn gang(name: &str, members: u32, need: Need) -> Submit {
    gang_with_topology(name, members, need, Topology::Any)
}

fn gang_with_topology(name: &str, members: u32, need: Need, topology: Topology) -> Submit {
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(topology)));
    Submit { scheduling, ..run(name, members, need) }
}

#[test]
fn a_gang_requests_all_missing_nodes_and_starts_when_all_are_ready() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 1, 4));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(gang("train", 3, Need::WholeNode))));
    cluster.sync_all();
    assert_eq!(cluster.provisioned.len(), 3, "one existing node and two new ones");
    cluster.boot(NodeId(2));
    cluster.sync_all();
    assert_eq!(cluster.executions.len(), 0, "only two of three nodes are ready");
    cluster.automatic = true;
    cluster.run_effects();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: train/0
    n2 Ready free 0: train/1
    n3 Ready free 0: train/2
    ");
    let addresses =
        &cluster.executions[0].gang.as_ref().expect("a member gets the addresses of the others").addresses;
    assert_eq!(addresses.len(), 3);
    cluster.check();
}

#[test]
fn a_gang_keeps_its_idle_nodes_while_the_missing_one_boots() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 9).with_idle_time_before_scale_down(Millis::seconds(10)));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(gang("first", 2, Need::WholeNode))));
    cluster.sync_all();
    cluster.send(ClientCommand::Cancel(select("first", None)));
    cluster.advance(Millis::seconds(30));
    cluster.sync_all();
    cluster.boot(NodeId(1));
    cluster.boot(NodeId(2));
    cluster.run_effects();
    cluster.sync_all();
    // The gang arrives in the same pass in which the nodes' idle timeout expires.
    cluster.send(ClientCommand::Submit(Box::new(gang("train", 3, Need::WholeNode))));
    cluster.advance(Millis::seconds(10));
    cluster.sync_all();
    assert!(cluster.releasing.is_empty(), "{}", cluster.layout());
    cluster.automatic = true;
    cluster.run_effects();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: train/0
    n2 Ready free 0: train/1
    n3 Ready free 0: train/2
    ");
    cluster.check();
}

#[test]
fn a_gang_requests_no_nodes_if_it_cannot_get_all() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 2));
    cluster.submit(gang("too-many", 3, Need::WholeNode));
    cluster.execute(ClientCommand::Cancel(select("too-many", None))).expect("a waiting run can be cancelled");
    assert_eq!(cluster.core.state().nodes().count(), 0);

    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 9));
    cluster.execute(limit(Some(8))).expect("the quota is accepted");
    cluster.submit(gang("no-quota", 3, Need::WholeNode));
    assert_eq!(
        cluster.core.state().nodes().count(),
        0,
        "the quota allows only two of three nodes, so none is requested"
    );
    cluster.submit(run("alone", 1, Need::WholeNode));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: alone
    waits: no-quota x3
    ");
    cluster.execute(limit(Some(16))).expect("the quota is accepted");
    assert_eq!(cluster.running().len(), 4);
    cluster.check();
}

/// The provider has only two of three nodes. They are released at the refusal, and an event records their cost.
#[test]
fn nodes_of_an_incomplete_gang_are_released_at_once() {
    let mut cluster = ManualCluster::new();
    let mut settings = pool("main", 4, 0, 3);
    settings.size.hourly_price_micros = 3_600_000;
    cluster.apply_pool(settings);
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(gang("train", 3, Need::WholeNode))));
    cluster.sync_all();
    cluster.boot(NodeId(1));
    cluster.boot(NodeId(2));
    for _ in 0..5 {
        cluster.advance(Millis::seconds(1));
        cluster.sync_all();
    }
    let mut held = Vec::new();
    let mut refused = 2;
    while held.len() < 2 {
        cluster.sync_all();
        while let Some(node) = cluster.provisioned.range(NodeId(refused + 1)..).next().copied() {
            refused = node.0;
            let event = ProviderEvent::Refused { scarce: Scarcity::Stock, reason: "none left".into() };
            cluster.step(Input::Provider { node, event });
            cluster.sync_all();
            cluster.remove_node(node);
            cluster.sync_all();
        }
        assert_eq!(cluster.executions.len(), 0, "a gang of three must not start on two nodes");
        assert!(
            cluster.moment.elapsed <= Millis::seconds(3600),
            "the nodes are not released after an hour:\n{}",
            cluster.layout()
        );
        cluster.advance(Millis::seconds(10));
        held.extend(cluster.events.drain(..).filter_map(|event| match event.what {
            What::Incomplete { node, idle_ms, cost_micros, .. } => Some((node, idle_ms, cost_micros)),
            _ => None,
        }));
    }
    for (node, idle_ms, cost_micros) in held {
        assert!(node <= NodeId(2) && (1..=5000).contains(&idle_ms), "{node}: {idle_ms} ms");
        assert_eq!(cost_micros, idle_ms, "the price is one thousandth per second");
    }
    cluster.check();
}

/// The provider never has the third node. The other two must not be created again and again.
#[test]
fn an_incomplete_gang_backs_off_between_node_requests() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 3).with_idle_time_before_scale_down(Millis::seconds(10)));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(gang("train", 3, Need::WholeNode))));
    let mut made = 0;
    for _ in 0..720 {
        cluster.advance(Millis::seconds(5));
        loop {
            cluster.sync_all();
            if let Some(node) = cluster.releasing.first().copied() {
                cluster.remove_node(node);
            } else if let Some(node) =
                cluster.provisioned.iter().copied().find(|node| !cluster.workers.contains_key(node))
            {
                if cluster.workers.len() < 2 {
                    made += 1;
                    cluster.boot(node);
                    continue;
                }
                let event = ProviderEvent::Refused { scarce: Scarcity::Stock, reason: "none left".into() };
                cluster.step(Input::Provider { node, event });
                cluster.remove_node(node);
            } else {
                break;
            }
        }
    }
    assert!((4..=16).contains(&made), "{made} nodes were created in an hour");
    let (id, waiting) = cluster.core.state().find_run("default", "train").expect("the run waits");
    let pause = waiting.gang_at().since(cluster.core.cluster_now()).0;
    let reasons = forecast::explain(Fork::of(&cluster.core), id).reasons;
    let names_it =
        |reason: &_| matches!(reason, Blocker::BootFailed { retry_in_ms, .. } if *retry_in_ms == pause);
    assert!(pause > 0 && reasons.iter().any(names_it), "the next try is in {pause} ms: {reasons:?}");
    cluster.check();
}

#[test]
fn small_gang_members_share_nodes() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 3));
    cluster.submit(gang("train", 5, vcpu(2)));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: train/0 train/1
    n2 Ready free 0: train/2 train/3
    n3 Ready free 2: train/4
    ");
    cluster.check();
}

#[test]
fn a_lost_member_restarts_the_whole_gang() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 3, 3));
    cluster.submit(gang("train", 3, Need::WholeNode));
    let (node, fence) = cluster.attempt_of("train");
    cluster.end(node, fence, End::Succeeded);
    cluster.remove_node(NodeId(2));
    cluster.run_effects();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 4: 
    n3 Ready free 0: train/2(GangBroken)
    n4 Ready free 4: 
    waits: train x2
    ");
    cluster.end_stopped();
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: train/0
    n3 Ready free 0: train/1
    n4 Ready free 0: train/2
    ");
    assert!(cluster.executions[3..].iter().all(|assignment| assignment.attempt == 2));
    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Succeeded);
    }
    let state = cluster.core.state();
    assert_eq!(state.find_run("default", "train").unwrap().1.elements.ending(), Some(Ending::Completed));
    cluster.check();
}

#[test]
fn a_failed_member_ends_the_gang_and_a_retry_starts_all_members() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.submit(gang("train", 2, Need::WholeNode));
    let (node, fence) = cluster.attempt_of("train");
    cluster.end(node, fence, End::Exited { code: 1 });
    cluster.end_stopped();
    let ending = |cluster: &ManualCluster| {
        cluster.core.state().find_run("default", "train").unwrap().1.elements.ending()
    };
    assert_eq!(ending(&cluster), Some(Ending::Failed));
    cluster.execute(ClientCommand::Retry(select("train", None))).expect("a failed gang can be retried");
    assert_eq!(cluster.running().len(), 2);
    cluster
        .execute(ClientCommand::Cancel(select("train", Some(1))))
        .expect("a running member can be cancelled");
    cluster.end_stopped();
    assert_eq!(ending(&cluster), Some(Ending::Canceled), "cancelling one member cancels the gang");
    cluster.check();
}

#[test]
fn retries_count_for_the_whole_gang() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.submit(Submit { retries: 1, ..gang("train", 2, Need::WholeNode) });
    for _ in 0..2 {
        let (node, fence) = cluster.attempt_of("train");
        cluster.end(node, fence, End::Exited { code: 1 });
        cluster.end_stopped();
    }
    assert_eq!(cluster.executions.len(), 4);
    assert!(cluster.core.state().find_run("default", "train").unwrap().1.ended.is_some());
    cluster.check();
}

/// Four nodes on two racks. A gang of two that requires one domain waits while only one node on each rack is free.
#[test]
fn a_gang_that_requires_one_domain_starts_only_in_one() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 4, 4));
    for (node, domain) in [(1, "a"), (2, "b"), (3, "a"), (4, "b")] {
        let event = ProviderEvent::Placed { domain: domain.into() };
        cluster.step(Input::Provider { node: NodeId(node), event });
    }
    cluster.submit(gang_with_topology("first", 2, Need::WholeNode, Topology::Required));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: first/0
    n2 Ready free 4: 
    n3 Ready free 0: first/1
    n4 Ready free 4: 
    ");
    cluster.submit(run("single", 1, Need::WholeNode));
    let (node, fence) = cluster.attempt_of("first");
    cluster.end(node, fence, End::Succeeded);
    cluster.submit(gang_with_topology("second", 2, Need::WholeNode, Topology::Required));
    assert_eq!(cluster.running().len(), 2, "only one node is free on each rack");
    cluster.submit(gang_with_topology("third", 2, Need::WholeNode, Topology::Preferred));
    assert_eq!(cluster.running().len(), 4, "a preferred domain does not delay the gang");
    cluster.check();
}

#[test]
fn a_planned_gang_start_is_refused_if_its_nodes_turn_out_to_span_domains() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.automatic = false;
    let train = gang_with_topology("train", 2, Need::WholeNode, Topology::Required);
    cluster.send(ClientCommand::Submit(Box::new(train)));
    for (node, domain) in [(1, "a"), (2, "b")] {
        let event = ProviderEvent::Placed { domain: domain.into() };
        cluster.step(Input::Provider { node: NodeId(node), event });
    }
    cluster.sync_all();
    assert_eq!(cluster.core.state().refused(), 1, "the start was planned without the domains");
    assert_eq!(cluster.executions.len(), 0);
    cluster.check();
}

/// The provider creates nodes on different racks. One node is kept, and the other is replaced until both are on one rack.
#[test]
fn nodes_in_the_wrong_domain_are_replaced_one_by_one() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 2));
    let placed = |cluster: &mut ManualCluster, node, domain: &str| {
        let event = ProviderEvent::Placed { domain: domain.into() };
        cluster.step(Input::Provider { node: NodeId(node), event });
    };
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(gang_with_topology(
        "train",
        2,
        Need::WholeNode,
        Topology::Required,
    ))));
    cluster.sync_all();
    for (node, domain) in [(1, "a"), (2, "b")] {
        placed(&mut cluster, node, domain);
        cluster.sync_all();
        cluster.boot(NodeId(node));
        cluster.sync_all();
    }
    cluster.automatic = true;
    cluster.advance(Millis::seconds(130));
    assert_eq!(cluster.running().len(), 0);
    placed(&mut cluster, 3, "b");
    insta::assert_snapshot!(cluster.layout(), @r"
    n2 Ready free 0: train/0
    n3 Ready free 0: train/1
    ");
    cluster.check();
}

#[test]
fn all_members_continue_from_the_gangs_checkpoint() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.submit(gang("train", 2, Need::WholeNode));
    let (node, fence) = cluster.attempt_of("train");
    assert_eq!(cluster.workers[&node].running[&fence].slot.element, 0);
    let content = ContentId([7; 32]);
    cluster.step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content } });
    cluster.evict(2, Millis(0));
    cluster.end_stopped();
    let restarted: Vec<_> = cluster.executions[2..].iter().map(|assignment| assignment.checkpoint).collect();
    assert_eq!(restarted, [Some(content), Some(content)]);
    cluster.check();
}

/// One node is free on each rack, and on rack `b` the other one is free soon. So rack `b` is reserved for the gang.
#[test]
fn a_domain_is_reserved_for_a_gang_that_requires_one() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 4, 4));
    for (node, domain) in [(1, "a"), (2, "b"), (3, "a"), (4, "b")] {
        let event = ProviderEvent::Placed { domain: domain.into() };
        cluster.step(Input::Provider { node: NodeId(node), event });
    }
    let takes = |name: &str, minutes: u64| {
        let expected_time = Some(Millis::seconds(60 * minutes));
        Submit {
            scheduling: Scheduling::default().with_expected_time(expected_time),
            ..run(name, 1, Need::WholeNode)
        }
    };
    cluster.submit(takes("short", 10));
    cluster.submit(takes("long", 600));
    cluster.submit(gang_with_topology("train", 2, Need::WholeNode, Topology::Required));
    cluster.submit(takes("later", 60));
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: later
    n2 Ready free 4: 
    n3 Ready free 0: long
    n4 Ready free 0: short
    waits: train x2
    ");
    cluster.advance(Millis::seconds(600));
    let (node, fence) = cluster.attempt_of("short");
    cluster.end(node, fence, End::Succeeded);
    assert_eq!(cluster.running().len(), 4, "{}", cluster.layout());
    cluster.check();
}

/// Boots and removes nodes for this long. `rack` chooses the rack of each new node.
fn advance_on_racks(
    cluster: &mut ManualCluster,
    span: Millis,
    rack: impl Fn(&State, NodeId) -> &'static str,
) {
    let end = cluster.moment.elapsed.after(span);
    loop {
        cluster.run_effects();
        cluster.sync_all();
        let new = cluster.provisioned.iter().copied().find(|node| !cluster.workers.contains_key(node));
        if let Some(node) = cluster.releasing.first().copied() {
            cluster.remove_node(node);
        } else if let Some(node) = new {
            let domain = rack(cluster.core.state(), node).to_owned();
            cluster.step(Input::Provider { node, event: ProviderEvent::Placed { domain } });
            cluster.boot(node);
        } else if cluster.moment.elapsed < end {
            cluster.advance(Millis::seconds(1));
        } else {
            return;
        }
    }
}

/// The provider spreads nodes over two racks. If one of two nodes was replaced, the new one would come to the same rack
/// again. So the pool requests a third node while it has both.
#[test]
fn a_single_domain_gang_requests_an_extra_node_if_its_nodes_are_split() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 3));
    cluster.automatic = false;
    let train = gang_with_topology("train", 2, Need::WholeNode, Topology::Required);
    cluster.send(ClientCommand::Submit(Box::new(train)));
    advance_on_racks(&mut cluster, Millis::seconds(3600), |state, node| {
        let others =
            |rack: &&str| state.nodes().filter(|(id, other)| *id != node && *other.domain == **rack).count();
        ["a", "b"].into_iter().min_by_key(others).expect("there are two racks")
    });
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: train/0
    n3 Ready free 0: train/1
    ");
    cluster.check();
}

/// One node is free on each rack, and the run on the third node takes ten hours. The pool can have no fourth node, so it
/// replaces one of the free ones.
#[test]
fn a_gang_that_requires_one_domain_does_not_wait_for_a_long_run() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 3));
    cluster.automatic = false;
    let rack = |_: &State, node: NodeId| if node <= NodeId(2) { "a" } else { "b" };
    let scheduling = Scheduling::default().with_expected_time(Some(Millis::seconds(36_000)));
    let long = Submit { scheduling, ..run("long", 1, Need::WholeNode) };
    cluster.send(ClientCommand::Submit(Box::new(long)));
    advance_on_racks(&mut cluster, Millis::seconds(1), rack);
    let train = gang_with_topology("train", 2, Need::WholeNode, Topology::Required);
    cluster.send(ClientCommand::Submit(Box::new(train)));
    advance_on_racks(&mut cluster, Millis::seconds(600), rack);
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: long
    n3 Ready free 0: train/0
    n4 Ready free 0: train/1
    ");
    cluster.check();
}

#[test]
fn a_gang_cancelled_during_a_restart_runs_once_when_retried() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.submit(Submit { retries: 1, ..gang("train", 2, Need::WholeNode) });
    let (node, fence) = cluster.attempt_of("train");
    cluster.end(node, fence, End::Exited { code: 1 });
    cluster.execute(ClientCommand::Cancel(select("train", None))).unwrap();
    cluster.end_stopped();

    cluster.execute(ClientCommand::Retry(select("train", None))).unwrap();
    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Succeeded);
    }
    let (_, train) = cluster.core.state().find_run("default", "train").unwrap();
    assert_eq!(train.ending(), Some(Ending::Completed));
    cluster.check();
}

/// The provider puts each node on another rack than the last, so the gang keeps one node and pauses for longer and longer.
#[test]
fn a_single_domain_gang_holds_up_no_run_while_it_pauses() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 2));
    cluster.automatic = false;
    let rack =
        |state: &State, _| if state.nodes().any(|(_, other)| &*other.domain == "a") { "b" } else { "a" };
    let train = gang_with_topology("train", 2, Need::WholeNode, Topology::Required);
    cluster.send(ClientCommand::Submit(Box::new(train)));
    let pauses = (0..3600).any(|_| {
        advance_on_racks(&mut cluster, Millis::seconds(1), rack);
        let (_, train) = cluster.core.state().find_run("default", "train").unwrap();
        train.gang_at() > cluster.core.cluster_now().after(Millis::seconds(200))
    });
    assert!(pauses, "{}", cluster.layout());
    let (kept, _) = cluster.core.state().nodes().next().unwrap();
    cluster.evict(kept.0, Millis(0));
    advance_on_racks(&mut cluster, Millis::seconds(30), rack);

    cluster.send(ClientCommand::Submit(Box::new(run("single", 1, Need::WholeNode))));
    advance_on_racks(&mut cluster, Millis::seconds(1), rack);
    assert_eq!(cluster.running().len(), 1, "{}", cluster.layout());
    cluster.check();
}
