//! Single GPUs, what jobs require of them, and the pool keys about them. The machine here reports only a label, as an agent of
//! release 0.3.0 does.

use crate::harness::TestGateway;
use crate::static_pools::join;
use crate::users::{create, send};
use serde_json::{Value, json};

/// Starts a server whose pool `lab` has one machine, which is two nodes with one A100 each.
fn start_lab() -> TestGateway {
    let server = TestGateway::with_pool();
    let keys = json!({"provider": "static", "cpus": 8, "memory": "32Gi", "gpus": 1});
    server.put("/pools/lab", &json!({"type": "amlcompute", "tidegate": keys}));
    join(&server);
    server
}

fn put_vm_pool(server: &TestGateway, name: &str, size: &str) {
    let made = server
        .put(&format!("/pools/{name}"), &json!({"type": "amlcompute", "size": size, "max_instances": 0}));
    assert_eq!(made.status, 200, "{made:?}");
}

fn build_request(name: &str, compute: &str, tidegate: Value) -> Value {
    let job = json!({"command": "true", "compute": compute, "resources": {"gpus": 1}, "tidegate": tidegate});
    json!({"name": name, "job": job})
}

#[test]
fn a_drained_gpu_is_shown_everywhere_and_not_counted_as_free() {
    let server = start_lab();
    let drained = server.post("/nodes/n2/gpus/0/drain", &json!({"reason": "ECC errors"})).json();
    assert_eq!(
        json!([drained["machine"], drained["model"], drained["state"], drained["reason"]]),
        json!(["gpu-box", "NVIDIA A100", "drained", "ECC errors"])
    );
    assert_eq!(server.get("/gpus?state=drained").json()["items"], json!([drained]));
    let issues = json!([{"device": 0, "state": "drained", "reason": "ECC errors"}]);
    let node = server.get("/nodes/n2").json();
    assert_eq!(
        json!([node["free_gpus"], node["reserved_gpus"], node["gpu_issues"]]),
        json!([0.0, 0.0, issues])
    );
    assert_eq!(server.get("/vitals").json()["nodes"][1]["gpu_issues"], issues);

    let resumed = server.post("/nodes/n2/gpus/0/resume", &json!({})).json();
    assert_eq!(json!([resumed["state"], resumed["reason"]]), json!(["unavailable", "its node is unusable"]));
    assert_eq!(server.get("/nodes/n2").json()["free_gpus"], 1.0);

    for (path, reason) in [("n2/gpus/1", "n2 has no GPU 1"), ("gpu-box/gpus/0", "is the nodes n1, n2")] {
        let refused = server.post(&format!("/nodes/{path}/drain"), &json!({}));
        assert!(refused.status / 100 == 4 && refused.text.contains(reason), "{refused:?}");
    }
}

#[test]
fn gpu_lists_are_paginated_and_visible_only_in_their_workspace() {
    let server = start_lab();
    let list = |query: &str| {
        let page = server.get(&format!("/gpus?{query}")).json();
        let nodes: Vec<&Value> = page["items"].as_array().unwrap().iter().map(|gpu| &gpu["node"]).collect();
        json!([nodes, page["next_cursor"]])
    };
    assert_eq!(list("limit=1"), json!([["n1"], "1"]));
    assert_eq!(list("limit=1&cursor=1"), json!([["n2"], null]));
    assert_eq!(list("node=gpu-box&pool=lab"), json!([["n1", "n2"], null]));
    assert_eq!(list("node=n2"), json!([["n2"], null]));

    let stranger = create(&server, "stranger", "operator", &["other"]);
    let get = |path| send(&server, &stranger, "GET", path, &Value::Null);
    assert_eq!(get("/gpus?workspace=default").0, 403);
    assert!(
        !get("/gpus").1.contains("gpu-box") && !get("/gpus?workspace=other&node=n1").1.contains("gpu-box")
    );
    assert_eq!(send(&server, &stranger, "POST", "/nodes/n1/gpus/0/drain", &json!({})).0, 404);
}

#[test]
fn a_run_that_no_machine_can_take_is_queued_with_a_warning() {
    let server = start_lab();
    let cases = [
        (json!({"require": {"gpu": "A100"}, "same_gpu_model": true}), None),
        (json!({"require": {"gpu": "H100,A100"}}), Some("a GPU of the model H100, but the run can use")),
        (json!({"require": {"gpu": "A10,L4"}}), Some("a GPU of the model A10 or L4, so the run waits")),
        (json!({"gpu_memory": "40Gi"}), Some("they have NVIDIA A100 (memory unknown)")),
        (json!({"require": {"rack": "7"}}), Some("the label rack=7")),
    ];
    for (number, (keys, expected)) in cases.into_iter().enumerate() {
        let queued = server.post("/runs", &build_request(&format!("r{number}"), "lab", keys));
        assert_eq!(queued.status, 201, "{queued:?}");
        assert!(queued.text.contains(expected.unwrap_or_default()), "{queued:?}");
        assert_eq!(queued.text.contains("no machine of pool lab"), expected.is_some(), "{queued:?}");
    }
}

#[test]
fn gpu_requirements_are_kept_in_job_copies_but_not_sent_to_agents() {
    let server = start_lab();
    let keys = json!({"gpu_memory": "40Gi", "same_gpu_model": true});
    assert_eq!(server.post("/runs", &build_request("r", "lab", keys.clone())).status, 201);
    let run = server.get("/runs/r").json();
    assert_eq!(
        json!([run["gpu_memory_mib"], run["same_gpu_model"], run["job"]["tidegate"]]),
        json!([40_960, true, null])
    );
    assert_eq!(server.get("/runs/r/job").json()["job"]["tidegate"], keys);
}

#[test]
fn vm_sizes_are_chosen_or_refused_by_their_gpus() {
    let server = start_lab();
    put_vm_pool(&server, "a100", "Standard_NC24ads_A100_v4");
    put_vm_pool(&server, "t4", "Standard_NC4as_T4_v3");
    let large = json!({"gpu_memory": "80Gi", "same_gpu_model": true});
    let cases = [
        ("a100", large.clone(), ""),
        ("t4", json!({"require": {"gpu": "V100,T4"}}), ""),
        ("t4", large.clone(), "GPUs with at least 80 GiB, but pool t4 has T4"),
        ("a100", json!({"require": {"gpu": "A10"}}), "GPUs of the model A10, but pool a100 has A100-80GB"),
        ("a100", json!({"gpu_memory": "1Gi", "deadline": "1h"}), "may move it to a pool with others"),
        ("serverless", json!({"gpu_memory": "900Gi"}), "1 GPU has GPUs with at least 900 GiB"),
    ];
    for (number, (pool, keys, reason)) in cases.into_iter().enumerate() {
        let response = server.post("/runs", &build_request(&format!("r{number}"), pool, keys));
        assert_eq!(response.status, if reason.is_empty() { 201 } else { 422 }, "{response:?}");
        assert!(response.text.contains(reason), "{response:?}");
    }

    let chosen = server.post("/runs:dry-run", &build_request("any", "serverless", large.clone())).json();
    assert!(chosen["pool"].as_str().unwrap().to_uppercase().contains("_A100_"), "{chosen}");

    let step = |pool| build_request("step", pool, large.clone())["job"].clone();
    let pipeline = json!({"name": "p", "job": {"jobs": {"first": step("a100"), "second": step("t4")}}});
    assert!(server.post("/runs", &pipeline).text.contains("but pool t4 has T4"));

    let keys = json!({"provider": "static", "fallbacks": ["t4", "a100"]});
    assert_eq!(server.put("/pools/lab", &json!({"type": "amlcompute", "tidegate": keys})).status, 200);
    let falls_back = server.post("/runs", &build_request("moves", "lab", large));
    assert!(falls_back.status == 201 && !falls_back.text.contains("no machine"), "{falls_back:?}");
}

#[test]
fn gpu_and_queueing_settings_of_a_pool_round_trip_and_are_validated() {
    let server = TestGateway::start();
    let keys = json!({
        "provider": "static", "yield_after": 7200, "defragment": true, "isolate_gpus": true,
        "gpu_variable": "HIP_VISIBLE_DEVICES",
    });
    let mut file = json!({"type": "amlcompute", "tidegate": keys});
    file["tidegate"]["backfill"] = json!("predicted");
    let made = server.put("/pools/lab", &file).json();
    assert_eq!((&made["tidegate"], &made["backfill"]), (&keys, &json!("predicted")));
    let view: tidegate_api::PoolView = serde_json::from_value(made.clone()).unwrap();
    assert_eq!(server.put("/pools/lab", &view.file()).json(), made);

    for (key, wrong) in
        [("yield_after", json!(0)), ("foreign_gpus", json!("exclude")), ("gpu_variable", json!("A=1"))]
    {
        let mut file = file.clone();
        file["tidegate"][key] = wrong;
        let refused = server.put("/pools/lab", &file);
        assert!(refused.status == 422 && refused.text.contains(key), "{refused:?}");
    }
    let plain = json!({"provider": "static"});
    assert_eq!(
        server.put("/pools/lab", &json!({"type": "amlcompute", "tidegate": plain})).json()["tidegate"],
        plain
    );
}

#[test]
fn the_timeline_shows_maintenance_only_in_its_period_and_workspace() {
    let server = start_lab();
    let keys =
        json!({"pool": "lab", "whole_pool": true, "maintenance": true, "start": "now+2d", "duration": "1h"});
    assert_eq!(server.put("/bookings/patches", &keys).status / 100, 2);
    assert_eq!(server.get("/gpu-timeline").json()["spans"], json!([]));
    let timeline = server.get("/gpu-timeline?future_hours=72").json();
    assert_eq!(timeline["gpus"], server.get("/gpus").json()["items"]);
    let span = &timeline["spans"][1];
    assert_eq!(json!([span["kind"], span["node"], span["devices"]]), json!(["maintenance", "n2", [0]]));
    assert_eq!(server.get("/gpu-timeline?past_hours=769").status, 400);

    let stranger = create(&server, "stranger", "operator", &["other"]);
    let (status, text) = send(&server, &stranger, "GET", "/gpu-timeline?future_hours=72", &Value::Null);
    assert!(status == 200 && !text.contains("patches") && !text.contains("gpu-box"), "{text}");
}
