//! Runs whose environments need tools that only some machines have.

use super::explanations::assert_reason;
use super::support::list_places;
use super::{A100, build_job, count_running, create_lab, settle, submit, try_submit};
use crate::manual_cluster::ManualCluster;
use tidegate_scheduler::Input;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::message::FromWorker;

fn report(cluster: &mut ManualCluster, node: u64, missing: BuildTools) {
    cluster.step(Input::Worker { node: NodeId(node), message: FromWorker::MissingTools(missing) });
    settle(cluster);
}

fn build_job_with(name: &str, tools: BuildTools) -> Submit {
    let mut job = build_job(name, "ann", 2);
    job.settings.build_tools = tools;
    job
}

fn list_nodes(cluster: &ManualCluster, name: &str) -> Vec<u64> {
    list_places(cluster, name).into_iter().map(|(node, _)| node).collect()
}

#[test]
fn a_run_waits_for_a_machine_that_can_build_and_holds_up_nobody() {
    let mut cluster = create_lab(&[(2, A100); 3]);
    report(&mut cluster, 1, BuildTools::CONTAINERS);
    report(&mut cluster, 2, BuildTools::CONTAINERS);
    submit(&mut cluster, build_job_with("first", BuildTools::CONTAINERS));
    submit(&mut cluster, build_job_with("second", BuildTools::CONTAINERS));
    assert_eq!([list_nodes(&cluster, "first"), list_nodes(&cluster, "second")], [vec![3], vec![]]);
    assert_reason(
        &cluster,
        "second",
        "it waits for a machine that can build its environment; an operator can install podman or docker on m1, m2",
    );

    submit(&mut cluster, build_job_with("packages", BuildTools::PIP));
    assert_eq!(list_nodes(&cluster, "packages"), [1]);
    cluster.crash();
    assert_eq!(count_running(&cluster, "second"), 0, "the next leader knows the tools");
    report(&mut cluster, 2, BuildTools::NONE);
    assert_eq!(list_nodes(&cluster, "second"), [2]);
}

#[test]
fn a_run_is_refused_if_no_machine_has_all_its_tools() {
    let mut cluster = create_lab(&[(2, A100); 2]);
    report(&mut cluster, 1, BuildTools::CONTAINERS);
    report(&mut cluster, 2, BuildTools::CONDA);
    let both = BuildTools::CONDA.union(BuildTools::CONTAINERS);
    let refusal = try_submit(&mut cluster, build_job_with("both", both)).unwrap_err().to_string();
    assert!(refusal.contains("conda, and podman or docker, and no machine of pool lab"), "{refusal}");

    submit(&mut cluster, build_job_with("image", BuildTools::CONTAINERS));
    assert_eq!(list_nodes(&cluster, "image"), [2]);
}
