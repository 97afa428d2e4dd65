//! Environments are added, listed and deleted, and runs keep the definition that they were submitted with.

use crate::harness::{TestGateway, job};
use serde_json::{Value, json};
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};

fn put(server: &TestGateway, version: Option<&str>, image: &str) -> (u16, Value) {
    let response =
        server.put("/environments/py", &json!({"version": version, "definition": {"image": image}}));
    (response.status, response.json())
}

/// Submits a run with this environment, and returns the one that the run got.
fn environment_of(server: &TestGateway, run: &str, environment: &str) -> Value {
    let mut job = job();
    job["environment"] = json!(environment);
    let response = server.post("/runs", &json!({"name": run, "job": job}));
    assert!(response.status < 300, "{response:?}");
    server.get(&format!("/runs/{run}")).json()["job"]["environment"].take()
}

#[test]
fn a_run_keeps_the_environment_version_that_it_was_submitted_with() {
    let server = TestGateway::with_pool();
    let before = json!({"job": {"command": "true", "environment": "azureml:py"}});
    assert_eq!(server.post("/runs", &before).problem(), "unknown-environment");
    // No node needs an engine for a mapped image.
    for image in ["a", "b", "c"] {
        server.configure(&format!("environments.{image}"), json!({"venv": "/srv/py"}));
    }
    let versions = [(None, "a"), (None, "a"), (None, "b"), (Some("1"), "a")]
        .map(|(version, image)| put(&server, version, image))
        .map(|(status, view)| (status, view["version"].as_str().unwrap().to_owned()));
    assert_eq!(
        versions,
        [(201, "1"), (200, "1"), (201, "2"), (200, "1")]
            .map(|(status, version)| (status, version.to_owned()))
    );
    let (status, refused) = put(&server, Some("1"), "b");
    assert_eq!((status, refused["type"].as_str()), (409, Some("urn:tidegate:problem:environment-exists")));

    let with = |version: &str, image: &str| json!({"name": "py", "version": version, "image": image});
    assert_eq!(environment_of(&server, "latest", "azureml:py@latest"), with("2", "b"));
    assert_eq!(environment_of(&server, "first", "azureml:py:1"), with("1", "a"));
    assert_eq!(put(&server, None, "c").1["version"], "3");
    assert_eq!(environment_of(&server, "latest", "azureml:py@latest"), with("2", "b"), "the same run again");
    assert_eq!(environment_of(&server, "next", "azureml:py"), with("3", "c"));
    let mut unknown = job();
    unknown["environment"] = json!("azureml:py:9");
    for path in ["/runs", "/runs:dry-run"] {
        let refused = server.post(path, &json!({"job": unknown}));
        assert_eq!(
            (refused.problem().as_str(), refused.json()["key"].as_str()),
            ("unknown-environment", Some("job.environment"))
        );
    }

    assert_eq!(server.delete("/environments/py/versions/1").status, 204);
    assert_eq!(server.delete("/environments/py/versions/1").problem(), "unknown-environment");
    let listed = server.get("/environments").json();
    let row =
        |item: &Value| format!("{}:{} {}", item["name"], item["version"], item["latest"]).replace('"', "");
    let listed: Vec<String> = listed["items"].as_array().unwrap().iter().map(row).collect();
    assert_eq!(listed, ["py:2 false", "py:3 true"]);
    assert_eq!(server.get("/environments/py/versions/latest").json()["definition"], json!({"image": "c"}));
    assert_eq!(server.get("/environments?workspace=lab").json()["items"], json!([]));
}

#[test]
fn a_dry_run_reports_the_effect_of_a_put_and_changes_nothing() {
    let server = TestGateway::with_pool();
    let dry_run = |version: Option<&str>, image: &str| {
        server.post("/environments/py/dry-run", &json!({"version": version, "definition": {"image": image}}))
    };
    assert_eq!(dry_run(None, "b").json(), json!({"effect": "created", "version": "1"}));
    assert_eq!(put(&server, None, "a").1["version"], "1");
    assert_eq!(dry_run(None, "a").json(), json!({"effect": "unchanged", "version": "1"}));
    assert_eq!(dry_run(Some("1"), "b").problem(), "environment-exists");
}

#[test]
fn openapi_schemas_are_named_after_their_asset_kind() {
    let api = TestGateway::with_pool().get("/~/openapi.json").json();
    let schemas = &api["components"]["schemas"];
    let item = &schemas["Page_EnvironmentView"]["properties"]["items"]["items"];
    assert_eq!(item["$ref"], "#/components/schemas/EnvironmentView");
    for body in ["EnvironmentView", "EnvironmentPut"] {
        let definition = schemas[body]["properties"]["definition"].to_string();
        assert!(definition.contains("azureml:NAME:VERSION"), "{body}: {definition}");
    }
}

#[test]
fn the_build_context_of_an_image_must_be_stored() {
    let server = TestGateway::start();
    // A machine that joins later may have a container engine.
    let pool = json!({"type": "amlcompute", "tidegate": {"provider": "static"}});
    assert_eq!(server.put("/pools/default", &pool).status, 200);
    let kind = TreeKind::File { digest: Digest::of(b"FROM x"), size: 6, executable: false };
    let tree = FolderTree::new(vec![TreeEntry { path: "Dockerfile".into(), kind }]).unwrap().encode();
    let definition = json!({"build": {"path": format!("tree:{}", Digest::of(&tree))}});
    let put = || server.put("/environments/built", &json!({"definition": definition}));
    assert_eq!(
        (put().problem().as_str(), put().json()["key"].as_str()),
        ("missing-blob", Some("definition.build.path"))
    );
    let mut job = job();
    job["environment"] = definition.clone();
    assert_eq!(server.post("/runs", &json!({"job": job})).json()["key"], "job.environment.build.path");
    for content in [&b"FROM x"[..], &tree] {
        assert_eq!(server.put_bytes(&format!("/blobs/{}", Digest::of(content)), content).status, 201);
    }
    assert_eq!(put().status, 201);
    job["environment"] = json!({"build": {"path": "./image"}});
    assert_eq!(server.post("/runs", &json!({"job": job})).problem(), "no-environment");
}
