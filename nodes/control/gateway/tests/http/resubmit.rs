//! Submitting the job of a run again.

use crate::harness::{TestGateway, job};
use crate::user_changes::UserClient;
use serde_json::{Value, json};

const AZURE: &str =
    "/~/subscriptions/s/resourceGroups/g/providers/Microsoft.MachineLearningServices/workspaces/default";

fn schedule_of_first() -> Value {
    let trigger = json!({"type": "cron", "expression": "0 0 29 2 *"});
    json!({"definition": {"trigger": trigger, "create_job": "azureml:first"}})
}

/// Starts a server at which ann owns the run `first` and the schedule `first`, both with her shell variables.
fn with_shell_of_ann() -> TestGateway {
    let server = TestGateway::with_pool();
    let ann = UserClient::new(&server, "ann", "contributor", "default");
    let (_, shell) = ann.send("POST /shells", &json!({"variables": {"KEY": "private"}}));
    let mut job = job();
    job["environment_variables"] =
        json!({"TIDEGATE_SHELL": shell["address"].as_str().unwrap(), "PLAIN": "x"});
    assert_eq!(ann.send("POST /runs", &json!({"name": "first", "job": job})).0, 201);
    assert_eq!(ann.send("PUT /schedules/first", &schedule_of_first()).0, 201);
    server
}

fn with_run(request: &Value) -> TestGateway {
    let server = TestGateway::with_pool();
    let response = server.post("/runs", request);
    assert_eq!(response.status, 201, "{response:?}");
    server
}

fn resubmitted(server: &TestGateway, changes: &[&str]) -> Value {
    let request = json!({"name": "second", "changes": changes});
    for (path, status) in [("/runs/first/resubmit/dry-run", 200), ("/runs/first/resubmit", 201)] {
        let response = server.post(path, &request);
        assert_eq!(response.status, status, "{response:?}");
    }
    server.get("/runs/second").json()
}

#[test]
fn resubmission_keeps_exact_numbers_array_size_and_scheduler_settings() {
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
fn a_resubmitted_pipeline_keeps_its_experiment_but_not_its_name_or_hold() {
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
fn an_invalid_override_is_refused_with_its_key() {
    let server = with_run(&json!({"name": "first", "job": {"command": "true"}}));
    for (change, key) in
        [("inputs.rat=1", "changes"), ("command", "changes"), ("resources.cpus=many", "job.resources.cpus")]
    {
        assert_eq!(server.post("/runs/first/resubmit", &json!({"changes": [change]})).json()["key"], key);
    }
}

#[test]
fn resubmission_does_not_copy_passwords() {
    let job =
        json!({"command": "true", "environment_variables": {"INDEX": "https://ann:sesame@index.invalid/"}});
    let server = with_run(&json!({"name": "first", "job": job}));
    assert!(server.get("/runs/first/job").text.contains("ann:****@"));
    let refused = server.post("/runs/first/resubmit", &json!({}));
    assert!(refused.status >= 400 && refused.text.contains("password"), "{refused:?}");
}

#[test]
fn a_resubmission_and_its_dry_run_warn_that_the_shell_is_not_copied() {
    let server = with_shell_of_ann();
    for path in ["/runs/first/resubmit/dry-run", "/runs/first/resubmit"] {
        let response = server.post(path, &json!({}));
        assert!(
            response.json()["warnings"].to_string().contains("the shell variables of ann"),
            "{response:?}"
        );
    }
}

#[test]
fn triggering_the_schedule_of_another_user_warns_that_the_shell_is_not_copied() {
    let server = with_shell_of_ann();
    let triggered = server.post("/schedules/first/trigger", &json!({})).json();
    assert_eq!(triggered["warnings"], json!(["the run does not get the shell variables of ann"]));
    let stored = server.get(&format!("/runs/{}", triggered["run"].as_str().unwrap())).text;
    assert!(stored.contains("PLAIN") && !stored.contains("TIDEGATE_SHELL"), "{stored}");

    assert_eq!(server.put("/schedules/own", &schedule_of_first()).status, 201);
    let own = server.post("/schedules/own/trigger", &json!({})).json();
    assert!(own["run"].is_string() && own["warnings"].is_null(), "{own}");
}

#[test]
fn an_unknown_job_purpose_is_refused_in_a_run_and_in_a_step() {
    let server = TestGateway::with_pool();
    let command = json!({"command": "true", "properties": {"tidegate.purpose": "notebook"}});
    for job in [json!({"type": "pipeline", "jobs": {"one": command}}), command] {
        let response = server.post("/runs", &json!({"job": job}));
        assert!(response.status >= 400 && response.text.contains("write `batch`"), "{response:?}");
    }
}

#[test]
fn jobs_copied_through_the_azure_api_omit_another_users_shell() {
    let server = with_shell_of_ann();
    for (original, copy, stored) in [
        ("jobs/first", "jobs/second", "/runs/second"),
        ("schedules/first", "schedules/second", "/schedules/second/versions/latest"),
        ("schedules/first", "schedules/first", "/schedules/first/versions/latest"),
    ] {
        let mut fetched = server.get(&format!("{AZURE}/{original}")).json();
        fetched["properties"]["description"] = "mine".into();
        let response = server.put(&format!("{AZURE}/{copy}"), &fetched);
        assert_eq!(response.status, 200, "{response:?}");
        let stored = server.get(stored).text;
        assert!(stored.contains("PLAIN") && !stored.contains("TIDEGATE_SHELL"), "{copy}: {stored}");
    }
}

#[test]
fn a_schedule_created_from_a_run_keeps_its_array_size_and_scheduler_settings() {
    let job = json!({"command": "true", "tidegate": {"keep_files": "1Ki", "on_disconnect": "continue"}});
    let server = with_run(&json!({"name": "first", "job": job, "count": 3}));
    assert_eq!(server.put("/schedules/again", &schedule_of_first()).status, 201);
    let triggered = server.post("/schedules/again/trigger", &json!({})).json();
    let path = format!("/runs/{}", triggered["run"].as_str().unwrap());
    let run = server.get(&path).json();
    assert_eq!(run["count"], 3);
    assert_eq!(run["keep_files"], 1024);
    assert_eq!(server.get(&format!("{path}/job")).json()["job"]["tidegate"]["on_disconnect"], "continue");
}

#[test]
fn a_copy_has_the_present_priority_and_belongs_to_no_schedule() {
    let tags = json!({"tidegate.schedule": "nightly", "data": "v2"});
    let job = json!({"command": "true", "tags": tags, "tidegate": {"priority": 20}});
    let server = with_run(&json!({"name": "first", "job": job}));
    assert_eq!(server.post("/runs/first/set", &json!({"priority": 70})).status, 204);
    let second = resubmitted(&server, &[]);
    assert_eq!((&second["priority"], &second["tags"]), (&json!(70), &json!({"data": "v2"})));
}
