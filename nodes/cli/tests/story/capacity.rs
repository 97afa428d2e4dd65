//! Distributed runs, serverless pools, preemption, evictions and fallback pools.

use crate::harness::StoryHome;
use serde_json::{Value, json};
use std::fs;

/// A command that runs until the gate is open.
fn wait_for_gate(home: &StoryHome) -> String {
    format!("until test -e {}; do sleep 0.05; done", home.path().join("gate").display())
}

fn open_gate(home: &StoryHome) {
    fs::write(home.path().join("gate"), "").unwrap();
}

fn is_running(run: &Value) -> bool {
    run["state"] == "Running"
}

#[test]
fn a_gang_starts_on_three_nodes_at_once() {
    let home = StoryHome::new();
    let _up = home.up("");
    let folder = home.path().join("place");
    fs::create_dir(&folder).unwrap();
    let folder = folder.display();
    // Each instance waits for the others, so the run can only end if all start together.
    let command = format!(
        "touch {folder}/$TIDEGATE_NODE; until test $(ls {folder} | wc -l) -eq 3; do sleep 0.05; done; echo together"
    );
    home.job("three.yml", &command, "resources: {instance_count: 3}\ntidegate: {expected_time: 10m}");
    let array = home.run("submit three.yml --count 5");
    assert!(array.code == 3 && array.err.contains("3 instances that start together"), "{array:?}");
    assert_eq!(home.run("submit three.yml --name three --stream --rank 1").ok(), "together\n");
    assert_eq!(home.run("run logs three --rank 2").ok(), "together\n");
    let shown = home.run("run show three").ok();
    assert!(shown.contains("3, all at once") && shown.contains("10m00s expected"), "{shown}");
    let beyond = home.run("run logs three --rank 3");
    assert!(beyond.code == 3 && beyond.err.contains("there is no element 3"), "{beyond:?}");
}

#[test]
fn a_run_with_a_vm_size_or_tier_gets_a_serverless_pool() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("named.yml", "echo $TIDEGATE_RUN", "resources: {instance_type: Standard_F2s_v2}");
    assert_eq!(home.run("submit named.yml --name named --stream").ok(), "named\n");
    assert_eq!(home.run("run show named -o json").json()["pool"], "serverless-Standard_F2s_v2");
    home.job("spot.yml", "echo cheap", "resources: {cpus: 1}\nqueue_settings: {job_tier: spot}");
    assert_eq!(home.run("submit spot.yml --name spot --stream").ok(), "cheap\n");
    let pool = home.run("run show spot -o json").json()["pool"].as_str().unwrap().to_owned();
    assert_eq!(home.run(&format!("pool show {pool} -o json")).json()["tier"], "low_priority");
    let both = home.run("submit named.yml --set compute=default");
    assert!(both.code == 2 && both.err.contains("another VM size than that of its pool"), "{both:?}");
}

#[test]
fn a_high_priority_run_preempts_a_low_priority_one() {
    let home = StoryHome::new();
    let _up = home.up("");
    let pool = "type: amlcompute\nname: one\nsize: Standard_F2s_v2\nmax_instances: 1\ntidegate: {preemption: bands}\n";
    home.write("pool.yml", pool);
    let shown = home.run("pool apply pool.yml").ok();
    assert!(shown.contains("bands"), "{shown}");
    home.job("low.yml", &wait_for_gate(&home), "compute: one\nqueue_settings: {priority: low}");
    home.job("high.yml", "echo urgent", "compute: one\nqueue_settings: {priority: high}");
    home.run("submit low.yml --name low").ok();
    home.until("run show low -o json", is_running);
    // The pool has one node and the first run never ends, so this run can only start by preempting it.
    assert_eq!(home.run("submit high.yml --name high --stream").ok(), "urgent\n");
    let low = home.until("run show low -o json", is_running);
    assert_eq!((&low["preemptions"], &low["evictions"]), (&json!(1), &json!(0)), "{low}");
    let shown = home.run("run show low").ok();
    assert!(
        shown.contains("once by preemption for another run") && shown.contains("stopped for run high"),
        "{shown}"
    );
    let reason = "preempted by run high, which is in a higher priority band";
    assert!(shown.contains(reason), "{shown}");
    assert_eq!(low["attempts"][0]["stop_reason"], reason);
    assert_eq!(low["attempts"][0]["result"], "stopped: a more entitled run needed its resources");
    open_gate(&home);
    assert_eq!(home.run("run wait low").code, 0);
}

#[test]
fn a_run_completes_after_a_drill_evicts_its_node() {
    let home = StoryHome::new();
    let _up = home.up("");
    home.job("long.yml", &wait_for_gate(&home), "");
    home.run("submit long.yml --name long").ok();
    home.until("run show long -o json", is_running);
    let node = home.run("node list -o json").json()["items"][0]["name"].as_str().unwrap().to_owned();
    assert!(home.run(&format!("node show {node}")).ok().contains("long"));

    let drill = "drill evict --pool default --rate 100%/s --at-most 1 --notice 5s --seed 7";
    let preview = home.run(&format!("{drill} --dry-run -o json")).json();
    assert_eq!(preview[0]["node"], json!(node), "{preview}");
    let done = home.run(&format!("{drill} -o json"));
    let report = done.json();
    assert_eq!(report["nodes"][0]["node"], json!(node), "{report}");
    assert_eq!((&report["nodes"][0]["runs"], &report["runs"][0]["run"]), (&json!(["long"]), &json!("long")));
    assert!(done.err.contains(&format!("{node} is evicted; stopped runs: long")), "{done:?}");

    let again = home.until("run show long -o json", |run| is_running(run) && run["evictions"] == 1);
    let attempts = again["attempts"].as_array().unwrap();
    assert!(attempts.len() == 2 && attempts[1]["node"] != json!(node), "{again}");
    assert_eq!(home.run("pool show default -o json").json()["evictions"], 1);
    open_gate(&home);
    assert_eq!(home.run("run wait long").code, 0);
    assert_eq!(home.run("run show long -o json").json()["evictions"], 1);
    let nowhere = home.run("drill evict --pool nowhere --rate 20%/h");
    assert!(nowhere.code == 3 && nowhere.err.contains("nowhere"), "{nowhere:?}");
}

#[test]
fn run_moves_to_a_fallback_pool_if_its_pool_has_no_nodes() {
    let home = StoryHome::new();
    let _up = home.up("");
    let pool = "type: amlcompute\nname: dry\nsize: Standard_D2s_v3\ntidegate: {fallbacks: [default], boot_failure_rate: 1}\n";
    home.write("pool.yml", pool);
    home.run("pool apply pool.yml").ok();
    home.job("job.yml", "echo elsewhere", "compute: dry");
    assert_eq!(home.run("submit job.yml --name moved --stream").ok(), "elsewhere\n");
    let run = home.run("run show moved -o json").json();
    assert_eq!(run["pool"], "default", "{run}");
    assert!(run["notes"].to_string().contains("moved to pool default"), "{run}");
}
