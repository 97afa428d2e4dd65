//! Settings about capacity in job and pool files reach the core and are shown again.

use crate::harness::{TestGateway, job};
use serde_json::{Value, json};

fn submit_with(server: &TestGateway, name: &str, more: Value) -> crate::harness::HttpReply {
    let mut job = job();
    job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    server.post("/runs", &json!({"name": name, "job": job}))
}

#[test]
fn a_pool_shows_its_sharing_settings() {
    let server = TestGateway::with_pool();
    let plain = server.get("/pools/default").json();
    assert_eq!((&plain["backfill"], &plain["preemption"]), (&json!("easy"), &json!("none")));
    let own = json!({"backfill": "conservative", "preemption": "bands", "min_run_time": "5m", "headroom": 1,
        "fallbacks": ["default"], "boot_delay_s": 2.0});
    let response =
        server.put("/pools/big", &json!({"type": "amlcompute", "max_instances": 0, "tidegate": own}));
    assert_eq!(response.status, 200, "{response:?}");
    let pool = response.json();
    for (key, value) in [
        ("backfill", json!("conservative")),
        ("preemption", json!("bands")),
        ("min_run_time", json!(300.0)),
        ("headroom", json!(1)),
        ("fallbacks", json!(["default"])),
        ("evictions", json!(0)),
    ] {
        assert_eq!(pool[key], value, "{pool}");
    }
    assert_eq!(pool["tidegate"]["boot_delay_s"], 2.0, "the provider's settings are kept");
    let itself = json!({"type": "amlcompute", "tidegate": {"fallbacks": ["loop"]}});
    assert_eq!(server.put("/pools/loop", &itself).problem(), "bad-pool");
    let slip = json!({"type": "amlcompute", "tidegate": {"preemption": "always"}});
    assert_eq!(server.put("/pools/slip", &slip).problem(), "bad-specification");
}

#[test]
fn reapplying_a_pool_file_replaces_its_stall_rules() {
    let server = TestGateway::with_pool();
    let plain = json!({"type": "amlcompute", "max_instances": 0});
    let mut file = plain.clone();
    file["tidegate"] = json!({"on_stall": {"after": "1h"}, "on_idle_gpus": {"after": "2h"}});
    let own = server.put("/pools/big", &file).json()["tidegate"].clone();
    assert_eq!(own["on_stall"], json!({"after": 3600, "action": "restart", "max_restarts": 3}));
    assert_eq!(own["on_idle_gpus"], json!({"after": 7200, "action": "fail"}));
    file["tidegate"] = own;
    assert_eq!(server.post("/pools/big/dry-run", &file).json()["effect"], "unchanged");
    assert_eq!(server.post("/pools/big/dry-run", &plain).json()["effect"], "changed");
    file["tidegate"]["on_stall"] = json!({"action": "fail"});
    assert_eq!(server.put("/pools/big", &file).problem(), "bad-specification");
    assert_eq!(server.put("/pools/big", &plain).status, 200);
    assert!(server.get("/pools/big").json()["tidegate"]["on_stall"].is_null());
}

#[test]
fn reapplying_a_pool_file_replaces_its_fallback_delay() {
    let server = TestGateway::with_pool();
    let plain = json!({"type": "amlcompute", "max_instances": 0});
    let mut file = plain.clone();
    file["tidegate"] = json!({"fallback_after": "30m"});
    file["tidegate"] = server.put("/pools/big", &file).json()["tidegate"].clone();
    assert_eq!(file["tidegate"]["fallback_after"], 1800);
    assert_eq!(server.post("/pools/big/dry-run", &file).json()["effect"], "unchanged");
    assert_eq!(server.post("/pools/big/dry-run", &plain).json()["effect"], "changed");
    assert_eq!(server.put("/pools/big", &plain).status, 200);
    assert!(server.get("/pools/big").json()["tidegate"]["fallback_after"].is_null());
}

#[test]
fn several_instances_form_one_run() {
    let server = TestGateway::with_pool();
    let own =
        json!({"expected_time": "10m", "topology": "required", "dedicated_after": 2, "preemptible": false});
    let response =
        submit_with(&server, "three", json!({"resources": {"instance_count": 3}, "tidegate": own}));
    assert_eq!(response.status, 201, "{response:?}");
    let run = server.get("/runs/three").json();
    for (key, value) in [
        ("count", json!(3)),
        ("gang", json!("required")),
        ("expected_seconds", json!(600.0)),
        ("dedicated_after", json!(2)),
        ("protected", json!(true)),
        ("evictions", json!(0)),
    ] {
        assert_eq!(run[key], value, "{run}");
    }
    let both = json!({"name": "x", "count": 2, "job": {"command": "x",
        "resources": {"instance_count": 3}}});
    assert_eq!(server.post("/runs", &both).problem(), "array-of-gangs");
}

#[test]
fn a_run_without_a_pool_goes_to_a_pool_of_its_size_or_tier() {
    let server = TestGateway::with_pool();
    let pool = |name: &str, more: Value| {
        let response = submit_with(&server, name, more);
        assert_eq!(response.status, 201, "{response:?}");
        server.get(&format!("/runs/{name}")).json()["pool"].as_str().unwrap().to_owned()
    };
    assert_eq!(pool("plain", json!({})), "default");
    assert_eq!(
        pool("named", json!({"resources": {"instance_type": "standard_f2s_V2"}})),
        "serverless-Standard_F2s_v2"
    );
    let spot = pool("spot", json!({"queue_settings": {"job_tier": "spot"}, "resources": {"cpus": 1}}));
    assert!(spot.starts_with("serverless-") && spot.ends_with("-low-priority"), "{spot}");
    let shown = server.get(&format!("/pools/{spot}")).json();
    assert_eq!(shown["tier"], "low_priority");
    assert_eq!(pool("plain-still", json!({})), "default");

    let unknown = submit_with(&server, "x", json!({"resources": {"instance_type": "Standard_F2s_v9"}}));
    assert_eq!(unknown.problem(), "unknown-size");
    assert_eq!(unknown.json()["key"], "job.resources.instance_type");
    let huge = submit_with(
        &server,
        "x",
        json!({"queue_settings": {"job_tier": "standard"}, "resources": {"cpus": 10_000}}),
    );
    assert_eq!(huge.problem(), "no-size");
}

#[test]
fn only_existing_nodes_can_be_evicted() {
    let server = TestGateway::with_pool();
    assert_eq!(server.get("/nodes/n7").problem(), "unknown-node");
    assert_eq!(server.get("/nodes/seven").problem(), "not-found");
    assert_eq!(server.post("/nodes/n7/evict", &json!({})).problem(), "unknown-node");
    assert_eq!(server.post("/nodes/n7/evict", &json!({"notice_s": -1})).problem(), "bad-request");
    assert_eq!(server.get("/status").json()["evictions"], 0);
}

#[test]
fn limiting_one_tier_of_a_workspace_warns_that_the_other_is_unlimited() {
    let server = TestGateway::start();
    let warning = |tier: &str, limit: Option<u64>| {
        let set = server.put("/quotas", &json!({"workspace": "lab", "tier": tier, "limit": limit}));
        assert_eq!(set.status, 200, "{set:?}");
        set.json()["warnings"][0].as_str().map(str::to_owned)
    };
    assert!(warning("dedicated", Some(0)).unwrap().contains("`--tier spot`"));
    assert_eq!(warning("low_priority", Some(0)), None);
    assert_eq!(warning("dedicated", None), None);
    assert!(warning("low_priority", Some(4)).unwrap().contains("`--tier dedicated`"));
}

#[test]
fn a_change_of_a_pool_keeps_its_other_settings() {
    let server = TestGateway::start();
    let file = json!({"max_instances": 0, "tier": "low_priority", "tidegate": {"preemption": "bands", "yield_after": "1h"}});
    let mut expected = server.put("/pools/small", &file).json();
    let set =
        |pool: &str, change: &str| server.post(&format!("/pools/{pool}/set"), &json!({"changes": [change]}));
    expected["max_instances"] = json!(3);
    assert_eq!(set("small", "max_instances=3").json(), expected);

    assert_eq!(set("small", "max_instances=many").json()["key"], "max_instances");
    assert_eq!(set("small", "max_instances").json()["key"], "changes");
    assert_eq!(set("other", "max_instances=3").status, 404);
    assert_eq!(server.get("/pools/small").json(), expected);
}
