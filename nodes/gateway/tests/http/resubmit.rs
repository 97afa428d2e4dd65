//! Submitting the job of a run again.

use crate::harness::TestGateway;
use serde_json::{Value, json};

fn with_run(request: &Value) -> TestGateway {
    let server = TestGateway::with_pool();
    let answer = server.post("/runs", request);
    assert_eq!(answer.status, 201, "{answer:?}");
    server
}

fn resubmitted(server: &TestGateway, changes: &[&str]) -> Value {
    let request = json!({"name": "second", "changes": changes});
    for (path, status) in [("/runs/first/resubmit/dry-run", 200), ("/runs/first/resubmit", 201)] {
        let answer = server.post(path, &request);
        assert_eq!(answer.status, status, "{answer:?}");
    }
    server.get("/runs/second").json()
}

#[test]
fn a_copy_keeps_numbers_elements_and_the_settings_of_the_core() {
    let inputs = json!({"seed": 6_687_881_544_318_117_707_i64, "share": 1.0, "rate": 0.1});
    let settings = json!({"keep_files": "1Ki", "on_disconnect": "continue"});
    let job = json!({"command": "true", "inputs": inputs, "tidegate": settings});
    let server = with_run(&json!({"name": "first", "job": job, "count": 3}));
    let second = resubmitted(&server, &["inputs.rate=2.0"]);
    assert_eq!(second["job"]["inputs"].to_string(), r#"{"seed":6687881544318117707,"share":1.0,"rate":2.0}"#);
    assert_eq!(second["count"], 3);
    assert_eq!(second["keep_files"], 1024);
    assert_eq!(server.get("/runs/second/job").json()["job"]["tidegate"]["on_disconnect"], "continue");
}

#[test]
fn the_copy_of_a_pipeline_keeps_its_experiment_but_not_its_name_or_hold() {
    let steps = json!({"one": {"command": "echo one"}});
    let job = json!({"type": "pipeline", "name": "first", "jobs": steps, "tidegate": {"hold": true}});
    let server = with_run(&json!({"job": job, "experiment": "wine"}));
    let second = resubmitted(&server, &["jobs.one.command=echo two"]);
    assert_eq!(second["experiment"], "wine");
    assert_ne!(second["held"], true);
    assert_eq!(server.get("/runs/second/job").json()["job"]["jobs"]["one"]["command"], "echo two");
    assert_eq!(server.post("/runs/first/resubmit", &json!({})).status, 201);
}

#[test]
fn a_wrong_change_is_refused_with_its_key() {
    let server = with_run(&json!({"name": "first", "job": {"command": "true"}}));
    for (change, key) in
        [("inputs.rat=1", "changes"), ("command", "changes"), ("resources.cpus=many", "job.resources.cpus")]
    {
        assert_eq!(server.post("/runs/first/resubmit", &json!({"changes": [change]})).json()["key"], key);
    }
}

#[test]
fn a_password_is_not_copied() {
    let job =
        json!({"command": "true", "environment_variables": {"INDEX": "https://ann:sesame@index.invalid/"}});
    let server = with_run(&json!({"name": "first", "job": job}));
    assert!(server.get("/runs/first/job").text.contains("ann:****@"));
    let refused = server.post("/runs/first/resubmit", &json!({}));
    assert!(refused.status >= 400 && refused.text.contains("password"), "{refused:?}");
}
