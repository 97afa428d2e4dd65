//! MLflow's registry: its protocol, the files that versions keep, workspaces, and changes of the leader.

use crate::cluster::GatewayCluster;
use crate::harness::{TOKEN, TestGateway};
use crate::users::create;
use serde_json::{Value, json};
use std::time::Duration;
use tidegate_store::Digest;

pub(crate) const FILES: &str = "/~/api/2.0/mlflow-artifacts/artifacts";

/// `line` is a method and a path below MLflow's, and `base` is empty or names a workspace.
pub(crate) fn send(
    server: &TestGateway,
    (token, base): (&str, &str),
    line: &str,
    body: &Value,
) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let head = format!(
        "{method} {base}/api/2.0/mlflow/{path} HTTP/1.1\nHost: {}\nAuthorization: Bearer {token}\n\
         Content-Type: application/json\nContent-Length: {}",
        server.address,
        body.len()
    );
    let (status, text) = server.raw_with_body(&head, &body);
    (status, serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap())
}

pub(crate) fn ask(server: &TestGateway, line: &str, body: Value) -> Value {
    let (status, answer) = send(server, (TOKEN, ""), line, &body);
    assert_eq!(status, 200, "{line} {body}: {answer}");
    answer
}

/// Makes the model `m`, and a run with the folder `model`. Returns the request for a version of it, and the path of its file.
fn logged(server: &TestGateway) -> (Value, String) {
    ask(server, "POST registered-models/create", json!({"name": "m"}));
    let run = ask(server, "POST runs/create", json!({"experiment_id": "0"}))["run"]["info"].take();
    let folder = run["artifact_uri"].as_str().unwrap();
    let file = format!("{FILES}{}/model/data/weights", folder.trim_start_matches("mlflow-artifacts:"));
    assert_eq!(server.put_bytes(&file, b"first").status, 200);
    (json!({"name": "m", "source": format!("{folder}/model"), "run_id": run["run_id"]}), file)
}

fn own_file(server: &TestGateway) -> String {
    let uri =
        ask(server, "GET model-versions/get-download-uri?name=m&version=1", Value::Null)["artifact_uri"]
            .take();
    format!("{FILES}{}/data/weights", uri.as_str().unwrap().trim_start_matches("mlflow-artifacts:"))
}

#[test]
fn a_version_keeps_its_bytes_until_it_is_deleted() {
    let server = TestGateway::start();
    let (version, file) = logged(&server);
    let run = version["run_id"].as_str().unwrap().to_owned();
    ask(&server, "POST model-versions/create", version);
    let own = own_file(&server);
    assert_eq!([&file, &own].map(|path| server.put_bytes(path, b"second").status), [200, 403]);
    assert_eq!(server.delete(&format!("/tracked-runs/{run}")).status, 204);
    let stored_after_a_sweep = || {
        server.controller().history().sweep_blobs(Duration::ZERO).unwrap();
        ["first", "second"]
            .map(|text| server.head(&format!("/blobs/{}", Digest::of(text.as_bytes()))).status == 200)
    };
    assert_eq!(stored_after_a_sweep(), [true, false]);
    assert_eq!(server.get(&own).text, "first");
    assert_eq!(server.get("/~/model-versions/get-artifact?name=m&version=1&path=data/weights").text, "first");
    ask(&server, "DELETE model-versions/delete", json!({"name": "m", "version": "1"}));
    assert_eq!(server.get(&own).status, 404);
    assert_eq!(stored_after_a_sweep(), [false, false]);
}

#[test]
fn another_workspace_gets_neither_the_source_nor_the_files_of_a_version() {
    let server = TestGateway::start();
    let (version, _) = logged(&server);
    ask(&server, "POST model-versions/create", version.clone());
    let (guest, reader) =
        (create(&server, "guest", "owner", &["lab"]), create(&server, "reader", "reader", &["default"]));
    let (in_lab, creation) = ((guest.as_str(), "/mlflow/lab"), "POST model-versions/create");
    assert_eq!(send(&server, in_lab, "POST registered-models/create", &json!({"name": "m"})).0, 200);
    let run = &version["run_id"];
    for foreign in [
        json!({"name": "m", "source": version["source"]}),
        json!({"name": "m", "source": format!("runs:/{}/model", run.as_str().unwrap())}),
        json!({"name": "m", "source": "s3://bucket/model", "run_id": run}),
    ] {
        assert_eq!(
            send(&server, in_lab, creation, &foreign).1["error_code"],
            "PERMISSION_DENIED",
            "{foreign}"
        );
    }
    assert_eq!(server.get(&own_file(&server).replace("/~", "/~/mlflow/lab")).status, 404);
    let search = "GET model-versions/search";
    assert_eq!(send(&server, in_lab, search, &Value::Null), (200, json!({})));
    assert_eq!([&guest, &reader].map(|token| send(&server, (token, ""), search, &Value::Null).0), [403, 200]);
    assert_eq!(send(&server, (&reader, ""), creation, &version).0, 403);
}

#[test]
fn aliases_and_stages_move_and_searches_find_them() {
    let server = TestGateway::start();
    let change = |line: &str, mut body: Value| {
        body["name"] = "my model".into();
        ask(&server, line, body)
    };
    let model =
        || ask(&server, "GET registered-models/get?name=my%20model", Value::Null)["registered_model"].take();
    let found = |query: &str, field: &str| {
        let list =
            ask(&server, &format!("GET model-versions/search?{}", query.replace(' ', "%20")), Value::Null);
        let versions = list["model_versions"].as_array().into_iter().flatten();
        versions.map(|it| it[field].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    change("POST registered-models/create", json!({}));
    for version in ["1", "2", "3"] {
        let made = change(
            "POST model-versions/create",
            json!({"source": "s3://b/m", "tags": [{"key": "k", "value": version}]}),
        );
        assert!(made["model_version"]["status_message"].is_string(), "{made}");
        change("POST registered-models/alias", json!({"alias": "best", "version": version}));
        let stage =
            json!({"version": version, "stage": "staging", "archive_existing_versions": version == "2"});
        change("POST model-versions/transition-stage", stage);
    }
    assert_eq!(found("order_by=version_number", "current_stage"), "Archived Staging Staging");
    assert_eq!(found("order_by=name&filter=tag.k != '2' AND source_path LIKE 's3:%25'", "version"), "3 1");
    assert_eq!(found("order_by=name&max_results=2&page_token=2", "version"), "1");
    let before = model();
    assert_eq!(before["aliases"], json!([{"alias": "best", "version": "3"}]));
    assert_eq!(
        [&before["latest_versions"][0]["version"], &before["latest_versions"][1]["version"]],
        ["1", "3"]
    );
    change("PATCH model-versions/update", json!({"version": "3", "description": "x"}));
    assert_eq!(model()["last_updated_timestamp"], before["last_updated_timestamp"]);
    change("DELETE model-versions/delete", json!({"version": "3"}));
    assert_eq!(model()["aliases"], Value::Null);
    change("POST registered-models/rename", json!({"new_name": "m"}));
    assert_eq!(found("", "name"), "m m");
}

#[test]
fn errors_have_the_codes_and_words_of_mlflow() {
    let server = TestGateway::start();
    ask(&server, "POST registered-models/create", json!({"name": "m"}));
    let (invalid, missing) = ("INVALID_PARAMETER_VALUE", "RESOURCE_DOES_NOT_EXIST");
    let from = |source: &str| json!({"name": "m", "source": source});
    let alias = |alias: &str| json!({"name": "m", "alias": alias, "version": "1"});
    for (line, body, code, words) in [
        (
            "POST registered-models/create",
            json!({"name": "m"}),
            "RESOURCE_ALREADY_EXISTS",
            "(name=m) already exists",
        ),
        ("POST registered-models/create", json!({"name": " "}), invalid, "required parameter 'name'"),
        ("POST registered-models/create", json!({"name": "a/b"}), invalid, "cannot contain '/' or ':'"),
        (
            "DELETE registered-models/delete",
            json!({"name": "x"}),
            missing,
            "Registered Model with name=x not found",
        ),
        ("GET model-versions/get?name=m&version=one", Value::Null, invalid, "must be an integer, got 'one'"),
        ("GET registered-models/alias?name=m&alias=a", Value::Null, invalid, "alias a not found"),
        ("POST registered-models/alias", alias("a"), missing, "Model Version (name=m, version=1) not found"),
        ("POST registered-models/alias", alias("V2"), invalid, "is reserved"),
        ("POST model-versions/create", from("/models/m"), invalid, "To use a local path"),
        (
            "POST model-versions/create",
            from("s3://b/%252e%2E/m"),
            invalid,
            "without relative path references",
        ),
        ("GET registered-models/search?max_results=1001", Value::Null, invalid, "max_results"),
    ] {
        let (_, error) = send(&server, (TOKEN, ""), line, &body);
        assert!(
            error["error_code"] == code && error["message"].as_str().unwrap().contains(words),
            "{line}: {error}"
        );
    }
}

#[test]
fn each_call_adds_one_version_while_the_leader_changes() {
    let cluster = GatewayCluster::start();
    let leader = cluster.leader();
    let followers = cluster.followers(leader);
    ask(cluster.any(), "POST registered-models/create", json!({"name": "m"}));
    let register = |server| loop {
        // Clients repeat a call after 429, and some do not after 503.
        let (status, answer) = send(
            server,
            (TOKEN, ""),
            "POST model-versions/create",
            &json!({"name": "m", "source": "s3://b/m"}),
        );
        if status != 429 {
            return answer["model_version"]["version"]
                .as_str()
                .and_then(|it| it.parse::<u32>().ok())
                .ok_or(answer)
                .unwrap();
        }
    };
    let mut numbers: Vec<u32> = std::thread::scope(|scope| {
        let clients = [0, 1, 0, 1].map(|at| {
            let server = followers[at];
            scope.spawn(move || [(); 10].map(|()| register(server)))
        });
        let first = register(followers[0]);
        assert!(followers[0].post(&format!("/controllers/{}/lead", leader % 3 + 1), &json!({})).status < 300);
        clients.into_iter().flat_map(|client| client.join().unwrap()).chain([first]).collect()
    });
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=41).collect::<Vec<_>>());
    assert_eq!(cluster.any().get("/models").json()["items"].as_array().unwrap().len(), 41);
}
