//! Schedules and deployments that ran on the host's packages under 0.6.0 go on running after the upgrade.

use crate::cluster::wait_for;
use crate::harness::{TestGateway, config};
use serde_json::{Value, json};
use tidegate_scheduler::asset::{AssetKey, AssetKind, UPGRADED};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand};

const NAMED: &str = "azureml:lab";

fn put(server: &TestGateway, path: &str, body: Value) {
    let response = server.put(path, &body);
    assert!(response.status < 300, "{path}: {response:?}");
}

fn put_schedule(server: &TestGateway, name: &str, job: Value) {
    let trigger = json!({"type": "cron", "expression": "0 0 1 1 *"});
    put(
        server,
        &format!("/schedules/{name}"),
        json!({"definition": {"trigger": trigger, "create_job": job}}),
    );
}

fn read(server: &TestGateway, asset: &str, pointer: &str) -> Value {
    let definition = server.get(&format!("/{asset}/versions/latest")).json()["definition"].take();
    definition.pointer(pointer).cloned().unwrap_or_else(|| panic!("{asset} has no {pointer}: {definition}"))
}

fn list_runs(server: &TestGateway) -> Vec<(Value, Value)> {
    let runs = server.get("/runs").json()["items"].take();
    runs.as_array().unwrap().iter().map(|run| (run["name"].clone(), run["state"].clone())).collect()
}

/// Stores jobs as 0.6.0 accepted them, and marks them as the core does at the upgrade. A mapping lets them pass admission.
fn store_earlier_jobs(server: &TestGateway) {
    let map = |name: &str, value: Value| server.configure(&format!("environments.{name}"), value);
    put(server, "/pools/default", json!({"type": "amlcompute", "max_instances": 0}));
    put(
        server,
        "/pools/conda",
        json!({"type": "amlcompute", "max_instances": 0, "tidegate": {"conda": true}}),
    );
    ["lab", "kept", "conda:base"].into_iter().for_each(|name| map(name, json!({"venv": "/srv/lab"})));

    let both = json!({"image": "base", "conda_file": {"name": "base", "dependencies": ["python"]}});
    let steps = json!({
        "plain": {"command": "true", "environment": NAMED},
        "built": {"command": "true", "environment": both, "compute": "conda"},
    });
    put_schedule(server, "nightly", json!({"type": "pipeline", "jobs": steps}));
    put_schedule(server, "mapped", json!({"command": "true", "environment": "azureml:kept"}));
    put(server, "/endpoints/e", json!({"definition": {"compute": "default"}}));
    put(
        server,
        "/deployments/e.d",
        json!({"definition": {"environment": NAMED, "tidegate": {"command": "x"}}}),
    );
    put(server, "/batch-endpoints/b", json!({"definition": {}}));
    let component = json!({"type": "pipeline", "jobs": {"a": {"command": "true", "environment": NAMED}}});
    put(
        server,
        "/batch-deployments/b.d",
        json!({"definition": {"job": {"type": "pipeline", "component": component}}}),
    );
    wait_for("an instance", || (list_runs(server).len() == 1).then_some(()));

    ["lab", "conda:base"].into_iter().for_each(|name| map(name, Value::Null));
    for (kind, name) in [
        (AssetKind::SCHEDULE, "nightly"),
        (AssetKind::SCHEDULE, "mapped"),
        (AssetKind::DEPLOYMENT, "e.d"),
        (AssetKind::BATCH_DEPLOYMENT, "b.d"),
    ] {
        let labels = [(UPGRADED.to_owned(), Some(String::new()))].into();
        let mark = AssetCommand::new(
            AssetKey::new("default", kind, name),
            AssetChange::Label { version: None, labels },
        );
        let marked = server.controller().execute(None, ClientCommand::Asset(Box::new(mark)));
        actix_rt::System::new().block_on(marked).unwrap();
    }
}

#[test]
fn stored_jobs_get_the_environment_that_they_ran_in_and_doctor_names_them() {
    let data = tempfile::tempdir().unwrap();
    let start = || TestGateway::of(config(data.path(), "127.0.0.1:0".parse().unwrap()));
    let server = start();
    store_earlier_jobs(&server);
    let instances = list_runs(&server);
    assert_eq!(
        server.post("/batch-endpoints/b/invoke", &json!({"name": "early"})).status,
        200,
        "before the migration"
    );
    drop(server);

    let server = start();
    let finding = || {
        server.get("/vitals").json()["changed_defaults"][0]["text"].as_str().unwrap_or_default().to_owned()
    };
    let names = ["schedule nightly", "deployment e.d", "batch-deployment b.d"];
    wait_for("the migration", || names.iter().all(|name| finding().contains(name)).then_some(()));
    assert!(!finding().contains("mapped"), "{}", finding());
    for (asset, pointer, expected) in [
        ("schedules/nightly", "/create_job/jobs/plain/environment", json!("host")),
        (
            "schedules/nightly",
            "/create_job/jobs/built/environment",
            json!({"conda_file": {"name": "base", "dependencies": ["python"]}}),
        ),
        ("schedules/mapped", "/create_job/environment", json!("azureml:kept")),
        ("deployments/e.d", "/environment", json!("host")),
        ("batch-deployments/b.d", "/job/component/jobs/a/environment", json!("host")),
    ] {
        assert_eq!(read(&server, asset, pointer), expected, "{asset}");
    }
    assert_eq!(server.post("/schedules/nightly/trigger", &json!({})).status, 200);
    let endpoint = server.get("/endpoints/e/status").json();
    let instance = &endpoint["deployments"][0]["instances"][0];
    assert_eq!((&instance["run"], &instance["latest"]), (&instances[0].0, &json!(true)), "{endpoint}");

    put_schedule(&server, "nightly", read(&server, "schedules/nightly", "/create_job"));
    assert!(!finding().contains("nightly") && finding().contains("e.d"), "{}", finding());
}

#[test]
fn doctor_names_the_schedules_that_relied_on_reuse_or_on_failed_items() {
    let data = tempfile::tempdir().unwrap();
    let server = TestGateway::of(config(data.path(), "127.0.0.1:0".parse().unwrap()));
    put(&server, "/pools/default", json!({"type": "amlcompute", "max_instances": 0}));
    put(&server, "/components/stable", json!({"definition": {"command": "true", "is_deterministic": true}}));
    let pipeline = |step: Value| json!({"type": "pipeline", "jobs": {"first": {"command": "true", "is_deterministic": false}, "a": step}});
    let mut scoring = json!({
        "type": "parallel", "is_deterministic": false, "input_data": "${{inputs.rows}}", "task": {"model": "${{inputs.rows}}"},
        "inputs": {"rows": "${{parent.jobs.first.outputs.artifacts}}"},
    });
    let strict = pipeline(scoring.clone());
    scoring["error_threshold"] = json!(-1);
    let spread =
        json!({"command": "true", "is_deterministic": false, "tidegate": {"distinct_machines": true}});

    for (name, job) in [
        ("command", json!({"command": "true"})),
        ("asking", pipeline(json!({"component": "azureml:stable@latest"}))),
        ("silent", pipeline(json!({"command": "true"}))),
        ("spread", pipeline(spread)),
        ("strict", strict),
        ("lenient", pipeline(scoring)),
    ] {
        put_schedule(&server, name, job);
        let labels = [(UPGRADED.to_owned(), Some("{}".to_owned()))].into();
        let key = AssetKey::new("default", AssetKind::SCHEDULE, name);
        let mark = AssetCommand::new(key, AssetChange::Label { version: None, labels });
        let marked = server.controller().execute(None, ClientCommand::Asset(Box::new(mark)));
        actix_rt::System::new().block_on(marked).unwrap();
    }

    let findings = server.get("/vitals").json()["changed_defaults"].take();
    let texts = findings.as_array().unwrap().iter().map(|finding| finding["text"].as_str().unwrap());
    let named: Vec<&str> = texts.map(|text| text.rsplit_once(": ").unwrap().1).collect();
    assert_eq!(named, ["schedule spread", "schedule silent", "schedule strict"], "{findings}");
}
