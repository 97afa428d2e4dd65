//! Blobs, pools, nodes and quota over HTTP.

mod storage_limits;

use crate::harness::{TestGateway, job};
use serde_json::{Value, json};
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};

#[test]
fn a_batch_of_blobs_has_limits_and_lacks_damaged_ones() {
    let server = TestGateway::start();
    let store = server.controller().blobs().local().clone();
    let read = |digests: &[Digest]| -> Vec<Digest> {
        let names: Vec<String> = digests.iter().map(Digest::to_string).collect();
        let response = server.post("/blobs:read", &json!({"digests": names}));
        assert_eq!(response.status, 200, "{response:?}");
        let mut archive = tar::Archive::new(response.bytes.as_slice());
        let check = |mut entry: tar::Entry<'_, &[u8]>| {
            let (digest, _) = tidegate_store::hash_reader(&mut entry).unwrap();
            assert_eq!(entry.path_bytes(), digest.to_string().as_bytes());
            digest
        };
        archive.entries().unwrap().map(Result::unwrap).map(check).collect()
    };

    let [small, medium, damaged, large] =
        [5, 100_000, 100_001, (1 << 20) + 1].map(|size| store.put(vec![b'x'; size]).unwrap());
    let place = store.file_of(&damaged).unwrap();
    std::fs::remove_file(&place).unwrap();
    std::fs::write(&place, vec![b'y'; 100_001]).unwrap();
    assert_eq!(read(&[small, large, small, damaged, Digest::of(b"absent"), medium]), [small, medium]);

    let nine: Vec<Digest> = (0..9).map(|byte| store.put(vec![byte; 1 << 20]).unwrap()).collect();
    assert_eq!(read(&nine), nine[..8]);
    let many = json!({"digests": vec![small.to_string(); 1025]});
    assert_eq!(server.post("/blobs:read", &many).problem(), "too-large");
    assert_eq!(server.post("/blobs:read", &json!({"digests": ["../x"]})).problem(), "bad-request");
}

#[test]
fn blobs_are_stored_by_their_digests() {
    let server = TestGateway::start();
    let large: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    for content in [&b"small"[..], &[], &large] {
        let path = format!("/blobs/{}", Digest::of(content));
        assert_eq!(server.get(&path).problem(), "unknown-blob");
        assert_eq!(server.head(&path).status, 404);
        let requested = json!({"digests": [Digest::of(content).to_string()]});
        assert_eq!(server.post("/blobs:missing", &requested).json(), requested);
        for _ in 0..2 {
            let response = server.put_bytes(&path, content);
            assert_eq!(response.status, 201, "{response:?}");
        }
        assert_eq!(server.head(&path).status, 200);
        assert!(server.get(&path).bytes == content);
        assert_eq!(server.post("/blobs:missing", &requested).json(), json!({"digests": []}));
    }
    let wrong = server.put_bytes(&format!("/blobs/{}", Digest::of(b"a")), b"b");
    assert_eq!((wrong.status, wrong.problem().as_str()), (422, "digest-mismatch"));
    assert_eq!(server.put_bytes("/blobs/nothing", b"b").problem(), "bad-request");
    assert_eq!(server.get("/blobs/..%2F..%2Fetc").problem(), "bad-request");
    let huge = vec![0; (4 << 20) + 1];
    assert_eq!(server.put_bytes(&format!("/blobs/{}", Digest::of(&huge)), &huge).problem(), "too-large");
    let many = json!({"digests": vec![Digest::of(b"x").to_string(); 5000]});
    assert_eq!(server.post("/blobs:missing", &many).problem(), "too-large");
}

#[test]
fn a_job_is_accepted_only_if_its_folder_tree_and_files_are_stored() {
    let server = TestGateway::with_pool();
    let file = TreeEntry {
        path: "m.py".into(),
        kind: TreeKind::File { digest: Digest::of(b"code"), size: 4, executable: false },
    };
    let tree = FolderTree::new(vec![file]).unwrap().encode();
    let mut job = job();
    job["code"] = json!(format!("tree:{}", Digest::of(&tree)));
    let submit = |name: &str, job: &Value| server.post("/runs", &json!({"name": name, "job": job}));
    let put = |content: &[u8]| {
        assert_eq!(server.put_bytes(&format!("/blobs/{}", Digest::of(content)), content).status, 201)
    };
    assert_eq!(submit("a", &job).problem(), "missing-blob");
    put(&tree);
    let incomplete = submit("a", &job);
    assert_eq!(
        (incomplete.problem().as_str(), incomplete.json()["key"].as_str()),
        ("missing-blob", Some("job.code"))
    );
    put(b"code");
    assert_eq!(submit("a", &job).status, 201);
    job["code"] = json!(format!("tree:{}", Digest::of(b"code")));
    assert_eq!(submit("b", &job).problem(), "not-a-tree");
    job["inputs"] = json!({"x": {"type": "uri_file", "path": format!("blob:{}", Digest::of(b"none"))}});
    job.as_object_mut().unwrap().remove("code");
    assert_eq!(submit("b", &job).json()["key"], "job.inputs.x.path");
}

#[test]
fn a_folder_is_uploaded_in_one_request() {
    let server = TestGateway::with_pool();
    let tar = |path: &str, content: &[u8]| {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        header.set_cksum();
        tar.append(&header, content).unwrap();
        tar.into_inner().unwrap()
    };
    let uploaded = server.post_bytes("/folders", &tar("lib/m.py", b"code"));
    assert_eq!(uploaded.status, 201, "{uploaded:?}");
    let folder = uploaded.json();
    assert_eq!((&folder["files"], &folder["bytes"]), (&json!(1), &json!(4)));
    let mut job = job();
    job["code"] = folder["path"].clone();
    assert_eq!(server.post("/runs", &json!({"name": "a", "job": job})).status, 201);

    // A single file is rejected as code, even though it is stored.
    job["code"] = json!(format!("blob:{}", Digest::of(b"code")));
    for path in ["/runs", "/runs:dry-run"] {
        let refused = server.post(path, &json!({"name": "b", "job": job}));
        assert_eq!(
            (refused.problem().as_str(), refused.json()["key"].as_str()),
            ("not-a-tree", Some("job.code"))
        );
        assert!(refused.text.contains("POST /api/v1/folders"), "{refused:?}");
    }
    assert_eq!(server.post_bytes("/folders", &tar("../m.py", b"code")).problem(), "bad-archive");
    assert_eq!(server.post_bytes("/folders", b"print()").problem(), "bad-archive");
    assert_eq!(server.post_bytes("/folders", &tar("m", &vec![0; 4 << 20])).problem(), "too-large");
    // The file is within the limit, but the archive is not.
    let archive = tar("m", &vec![0; (4 << 20) - 512]);
    let refused = server.post_chunked("/folders", &archive);
    assert_eq!((refused.status, refused.problem().as_str()), (413, "too-large"), "{refused:?}");
}

#[test]
fn pools_are_created_changed_and_deleted() {
    let server = TestGateway::start();
    let pool = json!({"type": "amlcompute", "name": "Small", "size": "standard_ds3_v2", "max_instances": 0,
        "tier": "low_priority", "location": "East US", "tidegate": {"boot_delay_s": 0.5}});
    let made = server.put("/pools/small", &pool).json();
    assert_eq!((made["name"].as_str(), made["size"].as_str()), (Some("Small"), Some("Standard_DS3_v2")));
    assert_eq!(
        (made["family"].as_str(), made["location"].as_str()),
        (Some("standardDSv2Family"), Some("eastus"))
    );
    assert_eq!(
        (made["tier"].as_str(), made["idle_time_before_scale_down"].as_f64()),
        (Some("low_priority"), Some(120.0))
    );
    assert_eq!(made["tidegate"]["boot_delay_s"], 0.5);
    let with = |key: &str, value: Value| {
        let mut changed = pool.clone();
        changed[key] = value;
        server.put("/pools/small", &changed)
    };
    assert_eq!(with("size", json!("Standard_D2s_v5")).problem(), "bad-pool");
    assert_eq!(with("size", json!("Standard_DS3v2")).problem(), "unknown-size");
    assert_eq!(with("min_instances", json!(1)).problem(), "bad-specification");
    assert_eq!(with("max_instnaces", json!(1)).problem(), "bad-specification");
    assert_eq!(with("network_settings", json!({"subnet": "s"})).problem(), "unsupported");
    assert_eq!(with("tidegate", json!({"boot_dely": 1})).problem(), "bad-pool");
    assert_eq!(with("name", json!("other")).problem(), "bad-request");
    assert_eq!(with("idle_time_before_scale_down", json!(5)).json()["idle_time_before_scale_down"], 5.0);
    assert_eq!(server.get("/pools").json()["items"].as_array().unwrap().len(), 1);

    assert_eq!(server.post("/runs", &json!({"name": "r", "job": job()})).status, 201);
    assert_eq!(server.delete("/pools/small").problem(), "pool-in-use");
    assert_eq!(server.delete("/pools/small?force=true").status, 204);
    assert_eq!(server.get("/pools/small").problem(), "unknown-pool");
    assert_eq!(server.get("/runs/r").json()["state"], "Canceled");
    assert_eq!(server.delete("/pools/small").problem(), "unknown-pool");
    assert_eq!(server.get("/nodes").json()["items"], json!([]));
}

#[test]
fn quota_accepts_family_names_in_any_case() {
    let server = TestGateway::start();
    let set = server.put("/quotas", &json!({"family": "STANDARDDSV2FAMILY", "limit": 8}));
    let wanted = json!({"family": "standardDSv2Family", "tier": "dedicated", "region": "local", "limit": 8,
        "allowance": {"nominal": 8, "borrowing_limit": 0, "weight": 1}, "used": 0, "reserved": 0, "provisioning": 0,
        "bound": 0, "borrowed": 0, "borrowed_lately": 0.0});
    assert_eq!(set.json(), wanted);
    assert_eq!(server.get("/quotas").json()["items"], json!([wanted]));
    let wrong_family = server.put("/quotas", &json!({"family": "Standard_DS3_v2", "limit": 8}));
    assert!(
        wrong_family.problem() == "unknown-family" && wrong_family.text.contains("standardDSv2Family"),
        "{wrong_family:?}"
    );
    assert_eq!(
        server.put("/quotas", &json!({"family": "standardDSv2Family", "tier": "spot", "limit": 8})).problem(),
        "bad-quota"
    );
    assert_eq!(
        server.put("/quotas", &json!({"family": "standardDSv2Family", "limit": -1})).problem(),
        "bad-request"
    );
    assert_eq!(
        server.put("/quotas", &json!({"family": "standardDSv2Family", "limit": null})).json().get("limit"),
        None
    );
    assert_eq!(server.get("/quotas").json()["items"], json!([]));
    let sizes = server.get("/sizes?family=standarddsv2family").json();
    assert!(sizes["items"].as_array().unwrap().iter().any(|size| size["name"] == "Standard_DS3_v2"));
}

#[test]
fn quota_can_be_set_for_a_team_and_for_all_families() {
    let server = TestGateway::start();
    let allowance = json!({"nominal": 4, "borrowing_limit": 2, "weight": 3, "budget": {"vcpu_hours": 9, "period": "week"}});
    let team = json!({"family": "standardDSv2Family", "workspace": "default", "team": "nlp", "allowance": allowance});
    let set = server.put("/quotas", &team).json();
    assert_eq!((&set["allowance"], &set["team"], &set["limit"]), (&allowance, &json!("nlp"), &json!(6)));
    assert_eq!(set["spent_vcpu_hours"], json!(0.0));
    let all = server.put("/quotas", &json!({"tier": "low_priority", "limit": 100})).json();
    assert_eq!((all.get("family"), &all["limit"]), (None, &json!(100)));
    let both = server
        .put("/quotas", &json!({"family": "standardDSv2Family", "limit": 1, "allowance": {"nominal": 1}}));
    assert_eq!(both.problem(), "bad-quota");
    let without_workspace =
        server.put("/quotas", &json!({"family": "standardDSv2Family", "team": "nlp", "limit": 1}));
    assert_eq!(without_workspace.problem(), "bad-quota", "{without_workspace:?}");
}

#[test]
fn a_workspace_refuses_runs_above_its_limit() {
    let server = TestGateway::start();
    server.put("/pools/small", &json!({"type": "amlcompute", "size": "Standard_DS3_v2", "max_instances": 0}));
    let set = server.put("/workspaces/default", &json!({"max_open": 1, "max_running": 0})).json();
    assert_eq!(set, json!({"name": "default", "running": 0, "open": 0, "max_running": 0, "max_open": 1}));
    let job = json!({"command": "true"});
    assert_eq!(server.post("/runs", &json!({"name": "a", "job": job})).status, 201);
    let refused = server.post("/runs", &json!({"name": "b", "job": job}));
    assert!(refused.problem() == "too-many-runs" && refused.text.contains("wait for some"), "{refused:?}");
    let reasons = server.get("/runs/a/explain").json();
    assert!(
        reasons["reasons"]
            .as_array()
            .unwrap()
            .iter()
            .any(|reason| reason["details"]["reason"] == "workspace_limit")
    );
    let brief = server.get("/runs/a/explain?reasons_only=true").json();
    assert_eq!(brief["reasons"][0], reasons["reasons"][0]);
    assert!(brief["estimate"].is_null() && reasons["estimate"].is_object(), "{brief}");
    assert_eq!(server.get("/workspaces").json()["items"][0]["open"], 1);
    assert_eq!(server.put("/workspaces/default", &json!({"max_opne": 1})).problem(), "bad-request");
    let lifted = server.put("/workspaces/default", &json!({})).json();
    assert_eq!(lifted, json!({"name": "default", "running": 0, "open": 1}));
    assert_eq!(server.put("/workspaces/lab", &json!({"max_open": 1})).json()["name"], "lab");
    assert_eq!(server.put("/workspaces/a%20b", &json!({})).problem(), "bad-name");
}

#[test]
fn runs_show_their_dependencies_and_pools_their_team() {
    let server = TestGateway::start();
    let pool = json!({"type": "amlcompute", "size": "Standard_DS3_v2", "max_instances": 0,
        "tidegate": {"team": "nlp", "order": "strict"}});
    let pool = server.put("/pools/small", &pool).json();
    assert_eq!((&pool["team"], &pool["order"]), (&json!("nlp"), &json!("strict")));
    let wrong = json!({"type": "amlcompute", "size": "Standard_DS3_v2", "tidegate": {"order": "quick"}});
    let wrong = server.put("/pools/small", &wrong);
    assert!(wrong.problem() == "bad-specification" && wrong.text.contains("tidegate.order"), "{wrong:?}");

    let job = |own: Value| json!({"command": "true", "tidegate": own});
    assert_eq!(server.post("/runs", &json!({"name": "first", "job": job(json!({}))})).status, 201);
    let own = json!({"team": "nlp", "after": [{"run": "first", "on": "failed"}], "max_concurrent": 2, "priority": 70});
    assert_eq!(server.post("/runs", &json!({"name": "second", "job": job(own)})).status, 201);
    let run = server.get("/runs/second").json();
    assert_eq!(run["after"], json!([{"run": "first", "on": "failed"}]));
    assert_eq!(
        (&run["team"], &run["band"], &run["max_concurrent"]),
        (&json!("nlp"), &json!("high"), &json!(2))
    );
    let reasons = server.get("/runs/second/explain").json();
    assert_eq!(reasons["reasons"][0]["text"], "it starts once run first has failed or been canceled");
    let unknown = server.post("/runs", &json!({"name": "third", "job": job(json!({"after": ["missing"]}))}));
    assert_eq!(unknown.problem(), "unknown-run");

    assert_eq!(server.post("/runs/first/cancel", &json!({})).status, 200);
    assert_eq!(server.get("/runs/second").json()["after"][0]["ended"], "Canceled");
    let third = json!({"name": "third", "job": job(json!({"after": ["first"]}))});
    assert_eq!(server.post("/runs", &third).problem(), "prerequisite-not-met");
    // A run that depends on `second` is cancelled with it, and its notes say why.
    let fourth = json!({"name": "fourth", "job": job(json!({"after": ["second"]}))});
    assert_eq!(server.post("/runs", &fourth).status, 201);
    assert_eq!(server.post("/runs/second/cancel", &json!({})).status, 200);
    let gone = server.get("/runs/fourth").json();
    assert!(
        gone["state"] == "Canceled" && gone["notes"][0].as_str().unwrap().contains("run second"),
        "{gone}"
    );
}
