//! Explanations name the resources that a run lacks, and ask for machines only if waiting does not help.

use super::{gang, lab, part, place, reasons};
use crate::manual_cluster::{ManualCluster, run};
use tidegate_scheduler::command::{ClientCommand, Submit};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::resources::{Need, Resources};

fn request(name: &str, vcpu: u32, memory_mib: u64, gpu_milli: u32) -> Submit {
    run(name, 1, Need::Part(Resources { vcpu, memory_mib, gpu_milli }))
}

/// Submits a run that must wait, and returns the sentence about what it lacks.
fn explain_shortage(cluster: &mut ManualCluster, submit: Submit) -> String {
    let name = submit.name.clone();
    assert!(place(cluster, submit).is_empty());
    let text = reasons(cluster, &name);
    assert!(!text.contains("token create"), "waiting is enough: {text}");
    text.lines().find_map(|line| line.strip_prefix("it lacks ")).expect(&text).to_owned()
}

#[test]
fn explain_lists_exactly_the_missing_resources() {
    let mut cluster = lab();
    assert_eq!(place(&mut cluster, request("busy", 64, 1024, 4000)), [1]);
    assert_eq!(
        explain_shortage(&mut cluster, request("gpus", 0, 0, 4000)),
        "GPUs: node n1 on machine m1 comes closest (whole GPUs: 4 needed, 0 free)"
    );
    assert!(reasons(&cluster, "gpus").contains("has 64512 MiB, 0 GPU free"));
    assert_eq!(
        explain_shortage(&mut cluster, request("memory", 0, 65000, 0)),
        "memory: node n1 on machine m1 comes closest (memory: 65000 MiB needed, 64512 MiB free)"
    );
    assert_eq!(
        explain_shortage(&mut cluster, request("all", 8, 65000, 2000)),
        "GPUs, vCPUs and memory: node n1 on machine m1 comes closest (whole GPUs: 2 needed, 0 free; \
         vCPUs: 8 needed, 0 free; memory: 65000 MiB needed, 64512 MiB free)"
    );
}

#[test]
fn the_closest_fit_is_not_simply_the_node_with_the_most_free_vcpus() {
    let mut cluster = lab();
    assert_eq!(place(&mut cluster, part("gpus", 1, 4)), [1]);
    assert_eq!(place(&mut cluster, request("share", 0, 0, 500)), [2]);
    assert_eq!(
        explain_shortage(&mut cluster, request("waits", 1, 0, 600)),
        "GPUs: node n2 on machine m2 comes closest (part of one GPU: 0.6 needed, 0.5 free)"
    );
}

#[test]
fn free_fractions_of_different_gpus_do_not_add_up() {
    let mut cluster = lab();
    assert_eq!(place(&mut cluster, Submit { count: 5, ..request("shares", 1, 0, 600) }).len(), 5);
    assert_eq!(
        explain_shortage(&mut cluster, request("half", 1, 0, 500)),
        "GPUs: node n1 on machine m1 comes closest (part of one GPU: 0.5 needed, 0.4 free)"
    );
    assert_eq!(
        explain_shortage(&mut cluster, request("whole", 1, 0, 1000)),
        "GPUs: node n1 on machine m1 comes closest (whole GPUs: 1 needed, 0 free)"
    );
}

#[test]
fn explain_reports_what_a_gangs_next_instance_is_missing() {
    let mut cluster = lab();
    assert_eq!(place(&mut cluster, part("busy", 20, 1)), [1]);
    assert_eq!(
        explain_shortage(&mut cluster, gang(part("gang", 1, 2), 2)),
        "GPUs: node n1 on machine m1 comes closest to taking one more of them (whole GPUs: 2 needed, 1 left)"
    );
}

#[test]
fn explain_reports_missing_machines_only_if_empty_ones_would_be_too_few() {
    let mut cluster = lab();
    assert_eq!(place(&mut cluster, run("busy", 2, Need::WholeNode)), [3, 2]);
    assert!(place(&mut cluster, gang(run("gang", 1, Need::WholeNode), 3)).is_empty());
    assert!(!reasons(&cluster, "gang").contains("token create"));
    cluster.execute(ClientCommand::DrainNode { node: NodeId(1), reason: String::new() }).unwrap();
    let text = reasons(&cluster, "gang");
    assert!(text.contains("pool lab has 3 nodes, and 1 more is needed; `tidegate token create"), "{text}");
}
