//! Elastic runs: they start with what is free, go on after a loss, grow at a checkpoint, and give back what they borrow.

use super::support::{save, set_options, with_time};
use super::{
    A100, build_array, build_gang, build_job, complete, count_running, create_lab, list_attempts, set_quota,
    submit, try_submit,
};
use crate::manual_cluster::{ManualCluster, limit, pool, run, vcpu};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::job::{Elasticity, Submit};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Gang, Topology};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, ProviderEvent};

const SECOND: Millis = Millis::seconds(1);

fn with_range(mut job: Submit, max: u32, step: u32) -> Submit {
    let mut range = Elasticity::new(max);
    range.step = step;
    job.settings.elasticity = Some(range);
    job
}

/// Builds ann's run `train`, whose members need one GPU each.
fn build_elastic(min: u32, max: u32, step: u32) -> Submit {
    with_range(build_gang("train", "ann", min, 1), max, step)
}

fn with_only_cpus(mut job: Submit, vcpu: u32) -> Submit {
    job.need = Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli: 0 });
    job
}

/// Lists the size of each start of `train`, as its rank 0 was told.
fn list_sizes(cluster: &ManualCluster) -> Vec<u32> {
    let starts = cluster.executions.iter().filter(|start| start.run == "train" && start.slot.element == 0);
    let mut starts: Vec<_> = starts.map(|start| (start.attempt, start.count)).collect();
    starts.dedup();
    starts.into_iter().map(|(_, count)| count).collect()
}

fn save_and_restart(cluster: &mut ManualCluster) {
    cluster.advance(SECOND);
    save(cluster, "train");
    cluster.end_stopped();
    cluster.check();
}

#[test]
fn an_elastic_run_starts_at_the_largest_size_that_fits() {
    for (min, max, step) in [(1, 8, 1), (2, 8, 2), (1, 7, 3), (2, 3, 1)] {
        for free in 0..=8 {
            let mut cluster = create_lab(&[(4, A100), (5, A100)]);
            submit(&mut cluster, build_array("others", "ben", 9 - free));
            submit(&mut cluster, build_elastic(min, max, step));
            let largest = (min..=max).step_by(step as usize).filter(|size| *size <= free).max();
            assert_eq!(list_sizes(&cluster), Vec::from_iter(largest), "{min} to {max} with {free} free");
        }
    }
}

#[test]
fn an_instance_range_that_does_not_match_its_step_is_refused() {
    let mut cluster = create_lab(&[(8, A100)]);
    for (job, reason) in
        [(build_elastic(2, 7, 2), "do not lead from 2 to 7"), (build_elastic(2, 2, 1), "not above")]
    {
        let refusal = try_submit(&mut cluster, job).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn an_elastic_run_grows_only_right_after_a_checkpoint() {
    let mut cluster = create_lab(&[(4, A100)]);
    super::notifications::subscribe(&mut cluster, "ann", &["run.started", "run.resized", "run.preempted"]);
    submit(&mut cluster, build_job("other", "ben", 2));
    submit(&mut cluster, build_elastic(1, 4, 1));
    save_and_restart(&mut cluster);
    cluster.advance(Millis::seconds(10));
    complete(&mut cluster, "other");
    assert!(list_attempts(&cluster, true).is_empty(), "ten seconds of work would be lost");
    save_and_restart(&mut cluster);
    assert_eq!(list_sizes(&cluster), [2, 4]);
    let resumed = cluster.executions.iter().filter(|start| start.count == 4);
    assert!(resumed.map(|start| start.resume.members.len()).eq([1; 4]));
    assert_eq!(super::notifications::list_mail(&cluster, "ann"), ["run.started", "run.resized"]);
}

#[test]
fn a_member_that_checkpointed_only_at_startup_does_not_prevent_growth() {
    let mut cluster = create_lab(&[(4, A100)]);
    submit(&mut cluster, build_job("other", "ben", 2));
    submit(&mut cluster, build_elastic(2, 4, 1));
    cluster.advance(SECOND);
    let (node, fence) = *cluster.running().last().unwrap();
    cluster
        .step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content: ContentId([9; 32]) } });
    (0..8).for_each(|_| save_and_restart(&mut cluster));
    complete(&mut cluster, "other");
    save_and_restart(&mut cluster);
    assert_eq!(list_sizes(&cluster), [2, 4]);
}

#[test]
fn a_run_that_is_nearly_done_does_not_grow() {
    for (seconds, sizes) in [(300, vec![3]), (3000, vec![3, 4])] {
        let mut cluster = create_lab(&[(4, A100)]);
        submit(&mut cluster, build_job("other", "ben", 1));
        submit(&mut cluster, with_time(build_elastic(2, 4, 1), seconds));
        complete(&mut cluster, "other");
        save_and_restart(&mut cluster);
        assert_eq!(list_sizes(&cluster), sizes);
    }
}

#[test]
fn a_run_without_gpus_does_not_restart_for_the_cpus_that_gpus_need() {
    let mut cluster = create_lab(&[(4, A100)]);
    set_options(&mut cluster, |options| options.rules.defaults.cpus_per_gpu = Some(6));
    submit(&mut cluster, with_only_cpus(build_elastic(2, 4, 1), 4));
    (0..2).for_each(|_| save_and_restart(&mut cluster));
    assert_eq!(list_sizes(&cluster), [2]);
}

#[test]
fn a_run_starts_on_what_a_shrink_frees_while_another_member_is_still_stopping() {
    let mut cluster = create_lab(&[(4, A100)]);
    submit(&mut cluster, with_only_cpus(build_elastic(1, 2, 1), 12));
    submit(&mut cluster, with_only_cpus(build_job("small", "ben", 0), 12));
    let (node, fence) = *cluster.running().last().unwrap();
    cluster.end(node, fence, End::Stopped);
    assert_eq!((list_attempts(&cluster, true).len(), count_running(&cluster, "small")), (1, 1));
    cluster.end_stopped();
    cluster.check();
    assert_eq!(list_sizes(&cluster), [2, 1]);
}

#[test]
fn a_waiting_run_shrinks_an_elastic_run_but_not_below_its_minimum() {
    let mut cluster = create_lab(&[(8, A100)]);
    let mut job = build_elastic(2, 8, 1);
    (job.priority, job.scheduling.protected) = (100, true);
    submit(&mut cluster, job);
    submit(&mut cluster, build_job("small", "ben", 3));
    cluster.end_stopped();
    assert_eq!((list_sizes(&cluster), count_running(&cluster, "small")), (vec![8, 5], 1));
    submit(&mut cluster, build_job("large", "cem", 4));
    assert!(list_attempts(&cluster, true).is_empty(), "it would not fit in three borrowed GPUs");
    submit(&mut cluster, build_array("flood", "ben", 20));
    cluster.crash();
    cluster.end_stopped();
    cluster.check();
    assert_eq!((list_sizes(&cluster), count_running(&cluster, "flood")), (vec![8, 5, 2], 3));
}

#[test]
fn borrowed_members_are_charged_to_quota_and_give_it_back() {
    let mut cluster = create_lab(&[(8, A100)]);
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::EachUser, Allowance::capped(5));
    submit(&mut cluster, build_elastic(2, 8, 1));
    submit(&mut cluster, build_array("more", "ann", 20));
    cluster.end_stopped();
    cluster.check();
    assert_eq!((list_sizes(&cluster), count_running(&cluster, "more")), (vec![5, 2], 3));
}

#[test]
fn borrowed_members_delay_no_reservation() {
    let mut cluster = create_lab(&[(8, A100)]);
    submit(&mut cluster, with_time(build_job("running", "ben", 4), 60));
    submit(&mut cluster, build_job("first", "cem", 6));
    submit(&mut cluster, build_elastic(1, 4, 1));
    complete(&mut cluster, "running");
    assert_eq!((list_sizes(&cluster), count_running(&cluster, "first")), (vec![2], 1));
}

#[test]
fn resizes_are_rate_limited_and_leave_the_run_at_its_minimum() {
    let mut cluster = create_lab(&[(4, A100)]);
    submit(&mut cluster, build_elastic(1, 4, 1));
    for number in 0..8 {
        let name = format!("short-{number}");
        submit(&mut cluster, build_job(&name, "ben", 2));
        cluster.end_stopped();
        complete(&mut cluster, &name);
        save_and_restart(&mut cluster);
    }
    assert_eq!(list_sizes(&cluster), [4, 2, 4, 2, 4, 2]);
    submit(&mut cluster, build_job("last", "ben", 3));
    cluster.end_stopped();
    assert_eq!(list_sizes(&cluster).len(), 1 + agreed::RESIZES_PER_HOUR);
    assert_eq!((count_running(&cluster, "train"), count_running(&cluster, "last")), (1, 1));
}

#[test]
fn an_elastic_run_rents_up_to_its_maximum_and_survives_an_eviction() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 10));
    cluster.execute(limit(Some(28))).unwrap();
    let mut job = with_range(run("train", 2, Need::WholeNode), 8, 2);
    job.scheduling.gang = Some(Gang::default());
    cluster.execute(ClientCommand::Submit(Box::new(job))).unwrap();
    assert_eq!(
        (list_sizes(&cluster), cluster.provisioned.len()),
        (vec![6], 6),
        "a seventh node would be of no use"
    );

    cluster.automatic = false;
    cluster.evict(cluster.attempt_of("train").0.0, Millis(0));
    cluster.sync_all();
    cluster.end_stopped();
    cluster.sync_all();
    assert_eq!(list_sizes(&cluster), [6, 4], "it does not wait for a replacement");
    cluster.automatic = true;
    cluster.run_effects();
    cluster.end_stopped();
    cluster.check();
    assert_eq!((list_sizes(&cluster), cluster.provisioned.len()), (vec![6, 4, 6], 6));
}

#[test]
fn a_run_that_waits_for_booting_nodes_does_not_block_equal_runs() {
    let mut cluster = ManualCluster::new();
    cluster.apply_pool(pool("main", 4, 0, 4));
    cluster.submit(run("first", 1, vcpu(2)));
    cluster.automatic = false;
    let mut train = with_range(run("train", 1, vcpu(2)), 4, 1);
    train.scheduling.gang = Some(Gang::default());
    // `whole` takes the only reservation, so the free half of the first node is open to all runs.
    for job in [run("whole", 1, Need::WholeNode), train, run("equal", 1, vcpu(2))] {
        cluster.send(ClientCommand::Submit(Box::new(job)));
        cluster.sync_all();
    }
    let started: Vec<&str> = cluster.executions.iter().map(|start| &*start.run).collect();
    assert_eq!(started, ["first", "equal"], "{}", cluster.layout());
    cluster.check();
}

#[test]
fn an_elastic_run_is_not_stopped_for_members_whose_quota_a_waiting_run_needs() {
    let mut cluster = create_lab(&[(8, A100)]);
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::EachUser, Allowance::capped(6));
    submit(&mut cluster, build_job("other", "ben", 5));
    submit(&mut cluster, with_time(build_job("short", "ann", 2), 600));
    submit(&mut cluster, build_elastic(1, 4, 1));
    let mut large = build_job("large", "ann", 5);
    large.priority = 90;
    submit(&mut cluster, large);

    complete(&mut cluster, "other");
    for _ in 0..3 {
        save_and_restart(&mut cluster);
    }
    assert_eq!(list_sizes(&cluster), [1]);
}

#[test]
fn a_run_does_not_restart_to_grow_if_it_would_lose_places_that_it_has() {
    let mut cluster = create_lab(&[(2, A100), (2, A100), (2, A100)]);
    let place = |cluster: &mut ManualCluster, racks: [&str; 3]| {
        for (node, rack) in (1..).zip(racks) {
            let event = ProviderEvent::Placed { domain: rack.into() };
            cluster.step(Input::Provider { node: NodeId(node), event });
        }
    };
    place(&mut cluster, ["a", "a", "b"]);
    let mut job = build_elastic(4, 5, 1);
    job.scheduling = job.scheduling.with_gang(Some(Gang::new(Topology::Required)));
    submit(&mut cluster, job);

    // The rack of the first member gains two free GPUs, and loses two that the run holds.
    place(&mut cluster, ["a", "b", "a"]);
    save_and_restart(&mut cluster);
    assert_eq!(list_sizes(&cluster), [4]);
}
