//! On the server's own machine, a command that names no number of GPUs takes one if it can expect one.

use super::support::{list_places, report_gpus};
use super::{A100, complete};
use crate::manual_cluster::{ManualCluster, pool, run};
use tidegate_scheduler::State;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{NodeId, THIS_MACHINE};
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};

/// Creates a machine with four vCPUs, each of which holds one run.
fn create_machine(gpus: u32) -> ManualCluster {
    let mut cluster = ManualCluster::new();
    let mut settings = pool("default", 4, 1, 1);
    settings.size.name = THIS_MACHINE.into();
    settings.size.capacity.gpu_milli = gpus * 1000;
    cluster.apply_pool(settings);
    cluster.boot(NodeId(1));
    cluster.run_effects();
    cluster
}

fn build_request(name: &str, vcpu: u32, gpu_milli: u32) -> Submit {
    run(name, 1, Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli }))
}

fn build_command(name: &str) -> Submit {
    let mut job = build_request(name, 1, 0);
    job.settings.has_optional_gpu = true;
    job
}

fn build_child(name: &str, parent: &str) -> Submit {
    let mut job = build_command(name);
    job.settings.tree.parent = Some(parent.into());
    job
}

/// Lists the number of GPUs of each attempt of a run.
fn count_gpus(cluster: &ManualCluster, name: &str) -> Vec<usize> {
    cluster.check();
    list_places(cluster, name).iter().map(|(_, devices)| devices.len()).collect()
}

const WAITS: [usize; 0] = [];

#[test]
fn commands_take_turns_on_the_gpus() {
    let mut cluster = create_machine(2);
    cluster.submit(Submit { count: 3, ..build_command("array") });
    cluster.submit(build_command("next"));
    assert_eq!(list_places(&cluster, "array"), [(1, vec![0]), (1, vec![1])]);
    assert_eq!(count_gpus(&cluster, "next"), WAITS);
    let state = cluster.core.state();
    assert_eq!(State::decode(&state.encode()).ok().as_ref(), Some(state));

    complete(&mut cluster, "array");
    complete(&mut cluster, "array");
    assert_eq!([count_gpus(&cluster, "array"), count_gpus(&cluster, "next")], [[1], [1]]);
}

#[test]
fn a_command_does_not_wait_for_a_gpu_that_was_requested_or_is_out_of_service() {
    for gpu_milli in [500, 1000] {
        let mut cluster = create_machine(2);
        report_gpus(&mut cluster, 1, &[A100; 2], |records| records[0].foreign_use = Some("python".into()));
        cluster.submit(build_request("server", 1, gpu_milli));
        cluster.submit(build_command("command"));
        assert_eq!(count_gpus(&cluster, "command"), [0]);
    }
}

#[test]
fn a_waiting_command_starts_without_a_gpu_once_a_request_has_taken_it() {
    let mut cluster = create_machine(1);
    cluster.submit(build_command("first"));
    cluster.submit(build_request("server", 1, 1000));
    cluster.submit(build_command("second"));
    assert_eq!(count_gpus(&cluster, "second"), WAITS);
    complete(&mut cluster, "first");
    assert_eq!([count_gpus(&cluster, "server"), count_gpus(&cluster, "second")], [[1], [0]]);
}

#[test]
fn a_command_that_has_waited_for_cores_takes_a_gpu_that_has_become_free() {
    let mut cluster = create_machine(1);
    cluster.submit(build_request("large", 4, 1000));
    cluster.submit(build_command("command"));
    complete(&mut cluster, "large");
    assert_eq!(count_gpus(&cluster, "command"), [1]);
}

#[test]
fn a_child_waits_for_its_sibling_but_not_for_its_parent() {
    let mut cluster = create_machine(1);
    cluster.submit(build_command("parent"));
    cluster.submit(build_command("stranger"));
    cluster.submit(build_child("child", "parent"));
    assert_eq!(count_gpus(&cluster, "child"), [0]);
    assert_eq!(count_gpus(&cluster, "stranger"), WAITS);

    let mut cluster = create_machine(2);
    cluster.submit(build_command("parent"));
    cluster.submit(build_child("first", "parent"));
    cluster.submit(build_child("second", "parent"));
    assert_eq!(count_gpus(&cluster, "second"), WAITS);
    complete(&mut cluster, "first");
    assert_eq!(count_gpus(&cluster, "second"), [1]);
}

#[test]
fn the_children_of_two_parents_do_not_wait_for_each_others_parent() {
    let mut cluster = create_machine(2);
    ["one", "other"].into_iter().for_each(|name| cluster.submit(build_command(name)));
    cluster.submit(build_child("of-one", "one"));
    cluster.submit(build_child("of-other", "other"));
    assert_eq!([count_gpus(&cluster, "of-one"), count_gpus(&cluster, "of-other")], [[0], [0]]);
}

#[test]
fn a_quota_on_gpus_is_not_spent_on_one_that_was_not_requested() {
    let mut cluster = create_machine(1);
    let key = RunQuotaKey::new("default", QuotaUnit::Gpus, QuotaHolder::EachUser);
    let change = RunQuotaChange::new(key, Some(Allowance::capped(1)));
    cluster.execute(ClientCommand::SetRunQuota(Box::new(change))).unwrap();
    cluster.submit(build_command("command"));
    assert_eq!(count_gpus(&cluster, "command"), [0]);
}
