//! MLflow's tracking and artifact API, and the typed routes beside it.

mod experiments;

use crate::cluster::{GatewayCluster, submit, wait_for};
use crate::harness::{TOKEN, TestGateway};
use crate::models::{FILES, call_ok, send};
use crate::users::{self, create};
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;
use tidegate_store::Digest;

fn new_run(server: &TestGateway, name: &str) -> String {
    let run = call_ok(server, "POST runs/create", json!({"experiment_id": 0, "runName": name}));
    run["run"]["info"]["run_id"].as_str().unwrap().to_owned()
}

fn point(step: usize, value: impl Into<Value>) -> Value {
    json!({"key": "loss", "value": value.into(), "timestamp": 1, "step": step})
}

fn log(server: &TestGateway, run: &str, lr: &str, losses: &[Value]) {
    let metrics: Value = losses.iter().enumerate().map(|(step, loss)| point(step, loss.clone())).collect();
    let params = json!([{"key": "lr", "value": lr}]);
    call_ok(server, "POST runs/log-batch", json!({"run_id": run, "metrics": metrics, "params": params}));
}

/// One field of each item of a list.
fn each(list: &Value, field: &str) -> Value {
    list.as_array().into_iter().flatten().map(|item| item[field].clone()).collect()
}

#[test]
fn tracking_errors_match_mlflows_statuses_and_messages() {
    let server = TestGateway::start();
    let run = new_run(&server, "a");
    log(&server, &run, "1", &[]);
    let table = r#"
        POST experiments/create | {"name": 1} | 400 | Invalid value 1 for parameter 'name' supplied:  Hint: Value was of type 'int'.
        POST experiments/create | {"name": "Default"} | 400 | Experiment(name=Default) already exists.
        POST experiments/create | {"name": "a", "artifact_location": "s3://b?%252e%2E"} | 400 | Invalid query string
        POST experiments/restore | {"experiment_id": "0"} | 404 | No Experiment with id=0 exists
        POST runs/log-metric | {"key": "a", "value": 1} | 400 | Missing value for required parameter 'timestamp'.
        POST runs/log-metric | {"key": "a/../b", "value": 1, "timestamp": 1} | 400 | This name would resolve to 'b'
        POST runs/log-batch | {"tags": [{"key": "a?"}]} | 400 | Invalid value "a?" for parameter 'tags[0].key' supplied: Names may
        POST runs/log-batch | {"params": [{"key": "a"}, {"key": "a"}]} | 400 | Duplicate parameter keys have been submitted: ['a']
        POST runs/log-parameter | {"key": "lr", "value": "2"} | 400 | Changing param values is not allowed.
        POST runs/log-inputs | {} | 400 | Missing value for required parameter 'datasets'.
        POST runs/search | {"max_results": 50001} | 400 | Invalid value 50001 for parameter 'max_results' supplied
        POST runs/search | {"filter": "params.a = b"} | 400 | Parameter value is either not quoted
        POST runs/search | {"filter": "run_id IN ()"} | 400 | expected a non-empty list of string values, but got empty list
        GET runs/get?run_id=none | {} | 404 | Run with id=none not found
        GET artifacts/list?run_id=none&path=a/%252e%252e | {} | 400 | Invalid path
        GET traces | {} | 404 | there is no path"#;
    for row in table.lines().skip(1) {
        let [line, body, status, expected] = row.trim().split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        let mut body: Value = body.parse().unwrap();
        body["run_id"] = run.as_str().into();
        let (found, error) = send(&server, (TOKEN, ""), line, &body);
        assert_eq!(found.to_string(), status, "{row}: {error}");
        assert!(
            error["error_code"].is_string() && error["message"].as_str().unwrap().contains(expected),
            "{row}: {error}"
        );
    }
    let guest = create(&server, "guest", "reader", &["lab"]);
    for (token, code, expected) in [
        ("wrong", "UNAUTHENTICATED", "MLFLOW_TRACKING_TOKEN"),
        (&guest, "PERMISSION_DENIED", "`/mlflow/lab` at the end"),
    ] {
        let (_, error) = send(&server, (token, ""), "GET experiments/search", &Value::Null);
        assert!(
            error["error_code"] == code && error["message"].as_str().unwrap().contains(expected),
            "{error}"
        );
    }
}

#[test]
fn tracking_routes_check_the_workspace_role_and_the_run_owner() {
    let server = TestGateway::start();
    let run = new_run(&server, "private");
    let guest = create(&server, "guest", "owner", &["lab"]);
    let [reader, contributor, operator] =
        ["reader", "contributor", "operator"].map(|role| create(&server, role, role, &["default"]));
    let routes = tidegate_gateway::list_routes();
    let routes = routes
        .iter()
        .filter(|line| ["/api/2.0/", "/get-artifact", "/graphql"].iter().any(|part| line.contains(part)));
    assert!(routes.clone().count() > 60);
    for (route, need) in routes.map(|line| line.split_once(": ").unwrap()) {
        let (method, path) = route.split_once(' ').unwrap();
        let path = path.replace(['{', '}'], "");
        let spellings =
            [path.replace("/api/", "/ajax-api/"), format!("/mlflow/default{path}"), format!("/{path}"), path];
        for token in [&guest].into_iter().chain(need.starts_with("contributor").then_some(&reader)) {
            for path in &spellings {
                let head = format!(
                    "{method} {path} HTTP/1.1\nHost: {}\nAuthorization: Bearer {token}",
                    server.address
                );
                let (status, text) = server.raw(&head);
                assert!(status == 403 && text.contains("PERMISSION_DENIED"), "{method} {path}: {text}");
            }
        }
    }
    let tag = json!({"run_id": run, "key": "a", "experiment_ids": ["0"]});
    let set = |by: (&str, &str)| send(&server, by, "POST runs/set-tag", &tag).0;
    assert_eq!(
        [set((&guest, "/mlflow/lab")), set((&contributor, "")), set((&operator, ""))],
        [404, 403, 200]
    );
    assert_eq!(send(&server, (&guest, "/mlflow/lab"), "POST runs/search", &tag), (200, json!({})));
    assert_eq!(send(&server, (&guest, "/mlflow/lab"), "POST runs/search?workspace=default", &tag).0, 400);
    let shared = send(&server, (&contributor, ""), "POST experiments/create", &json!({"name": "shared"})).1;
    call_ok(&server, "POST runs/create", shared.clone());
    let delete = |token: &str| send(&server, (token, ""), "POST experiments/delete", &shared).0;
    assert_eq!([delete(&contributor), delete(&operator)], [403, 200], "it has the run of another user");
    let file = format!("{FILES}/0/{run}/artifacts/a");
    assert_eq!(server.put_bytes(&file, b"secret").status, 200);
    assert_eq!(server.get(&file.replace("/~", "/~/mlflow/lab")).status, 404);
    let get = |token: &str, path: &str| users::send(&server, token, "GET", path, &Value::Null).0;
    for (token, statuses) in [(&reader, [200, 200]), (&guest, [403, 404])] {
        let paths = [
            format!("/tracked-runs/{run}/artifacts?download=true"),
            format!("/blobs/{}", Digest::of(b"secret")),
        ];
        assert_eq!(paths.map(|path| get(token, &path)), statuses);
    }
}

#[test]
fn a_truncated_upload_is_never_listed_and_purging_a_run_frees_its_files_and_models() {
    let server = TestGateway::start();
    let run = new_run(&server, "a");
    let model = json!({"experiment_id": "0", "source_run_id": run, "name": "net"});
    let models = ["a", "a"].map(|key| server.post_as(key, "/~/api/2.0/mlflow/logged-models", &model).json());
    assert_eq!(models[0], models[1], "a repeated request makes no second model");
    let model = models[0]["model"]["info"]["model_id"].as_str().unwrap();
    let folder = format!("{FILES}/0/{run}/artifacts");
    let head = format!(
        "PUT {}/cut HTTP/1.1\nHost: {}\nContent-Length: 99",
        folder.trim_start_matches("/~"),
        server.address
    );
    server.begin(&format!("{head}\nAuthorization: Bearer {TOKEN}")).write_all(b"half").unwrap();
    assert_eq!(server.put_bytes(&format!("{folder}/d/a%20b"), b"notes").status, 200);
    assert_eq!(server.put_bytes(&format!("{FILES}/0/models/{model}/artifacts/w"), b"weights").status, 200);
    assert_eq!(server.put_bytes(&format!("{folder}/d"), b"a directory").status, 400);
    let files = call_ok(&server, &format!("GET artifacts/list?run_id={run}"), Value::Null)["files"].take();
    assert_eq!(files, json!([{"path": "d", "is_dir": true}]));
    let head = format!("GET {}/d/a%20b HTTP/1.1\nHost: {}", folder.trim_start_matches("/~"), server.address);
    let (_, text) = server.raw(&format!("{head}\nAuthorization: Bearer {TOKEN}"));
    assert!(text.contains("content-length: 5") && text.ends_with("notes"), "{text}");

    call_ok(&server, "POST runs/outputs", json!({"run_id": run, "models": [{"model_id": model}]}));
    let folders = server.get(&format!("/tracked-runs/{run}/artifacts")).json();
    assert_eq!(each(&folders["items"], "name"), json!(["artifacts", "models/net"]));

    let stored_after_a_sweep = || {
        server.controller().history().sweep_blobs(Duration::ZERO).unwrap();
        ["notes", "weights"]
            .map(|text| server.head(&format!("/blobs/{}", Digest::of(text.as_bytes()))).status)
    };
    call_ok(&server, "POST runs/delete", json!({"run_id": run}));
    assert_eq!(stored_after_a_sweep(), [200, 200]);
    assert_eq!(server.delete(&format!("/tracked-runs/{run}")).status, 204);
    assert_eq!(stored_after_a_sweep(), [404, 404]);
    let audit = server.get("/audit?workspace=default&user=admin").json()["items"].take();
    assert_eq!(each(&audit, "action"), json!(["tracked-run.purge", "tracked-run.delete"]));
    assert_eq!([&audit[0]["target"], &audit[0]["from"]], [&format!("a ({run})"), "127.0.0.1"]);
}

#[test]
fn jobs_and_tracked_runs_are_filtered_sorted_and_paged_by_metrics() {
    let server = TestGateway::with_pool();
    for (name, count) in [("silent", 1), ("job", 1), ("array", 3)] {
        submit(&server, name, count);
    }
    log(&server, "job", "10", &[json!(0.1), json!("NaN")]);
    log(&server, "array[2]", "9", &[json!(3), json!(0.9877892926438473)]);
    log(&server, &new_run(&server, "notebook"), "1e-3", &[json!("Infinity")]);
    let names = |path: &str| {
        let mut names = Vec::new();
        let mut cursor = String::new();
        loop {
            let page =
                server.get(&format!("{path}&limit=1{cursor}").replace(' ', "%20").replace('<', "%3C")).json();
            names.extend(
                page["items"].as_array().unwrap().iter().map(|run| run["name"].as_str().unwrap().to_owned()),
            );
            let Some(next) = page["next_cursor"].as_str() else { return names.join(" ") };
            cursor = format!("&cursor={next}");
        }
    };
    assert_eq!(names("/tracked-runs?order_by=params.lr"), "notebook array[2] job silent");
    assert_eq!(names("/tracked-runs?order_by=metrics.loss DESC"), "notebook array[2] job silent");
    assert_eq!(names("/tracked-runs?order_by=metrics.loss&filter=params.lr < 99"), "array[2] notebook job");
    assert_eq!(names("/tracked-runs?filter=status = 'SCHEDULED' AND params.lr IS NULL"), "silent");
    assert_eq!(names("/tracked-runs?job=array"), "array[2]");
    assert_eq!(server.get("/tracked-runs?filter=loss").problem(), "bad-request");

    assert_eq!(server.post("/tracked-runs/job/move", &json!({"experiment": "best"})).status, 204);
    assert_eq!(names("/tracked-runs?experiment=best"), "job");
    let shown = server.get("/tracked-runs?runs=job,array%5B2%5D");
    let loss = json!({"last": "NaN", "min": 0.1, "max": 0.1, "step": 1, "count": 2});
    assert!(
        shown.json()["items"][0]["metrics"]["loss"] == loss && shown.text.contains("0.9877892926438473"),
        "{shown:?}"
    );
    let stranger = create(&server, "stranger", "contributor", &["default"]);
    assert_eq!(users::send(&server, &stranger, "DELETE", "/tracked-runs/job", &Value::Null).0, 403);
    assert_eq!(send(&server, (TOKEN, ""), "GET runs/get?run_id=array[3]", &Value::Null).0, 404);
}

#[test]
fn a_job_named_like_an_mlflow_id_does_not_shadow_that_run() {
    let server = TestGateway::with_pool();
    let names = [new_run(&server, "notebook"), "abcd".repeat(8)];
    for (name, job) in names.iter().zip([Value::Null, names[1].as_str().into()]) {
        submit(&server, name, 1);
        log(&server, name, "1", &[]);
        let run = server.get(&format!("/tracked-runs?runs={name}")).json()["items"][0].take();
        assert_eq!([&run["job"], &run["params"]], [&job, &json!({"lr": "1"})]);
    }
}

#[test]
fn graphql_selects_fields_from_the_responses_of_the_rest_routes() {
    let server = TestGateway::start();
    let run = new_run(&server, "a");
    log(&server, &run, "1", &[json!(0.5), json!("NaN")]);
    call_ok(&server, "POST registered-models/create", json!({"name": "m"}));
    call_ok(&server, "POST model-versions/create", json!({"name": "m", "source": "s3://b/m", "run_id": run}));
    let query =
        |text: &str| server.post("/~/graphql", &json!({"query": text, "variables": {"id": run}})).json();
    let found = query(
        r#"query Q($id: String) @component(name: "page") {
            mlflowGetRun(input: {runId: $id}) { apiError { code } run { ...F info { endTime } modelVersions { version } } }
            points: mlflowGetMetricHistoryBulkInterval(input: {runIds: $id, metricKey: "loss"}) { metrics { step value } }
            mlflowGetExperiment(input: {experimentId: "9"}) { experiment { name } }
        } fragment F on MlflowRunExtension { info { runName } experiment { __typename name tags { key } } }"#,
    );
    let shown = json!({"info": {"runName": "a", "endTime": "0"}, "modelVersions": [{"version": "1"}],
        "experiment": {"__typename": "MlflowExperiment", "name": "Default", "tags": []}});
    let data = json!({"mlflowGetRun": {"apiError": null, "run": shown}, "mlflowGetExperiment": null,
        "points": {"metrics": [{"step": "0", "value": 0.5}, {"step": "1", "value": null}]}});
    assert_eq!(found, json!({"data": data, "errors": ["No Experiment with id=9 exists"]}));
    for (text, expected) in [
        ("{ mlflowGetRun { rum } }", "Cannot query field 'rum' on type 'MlflowGetRunResponse'."),
        ("{ ...F } fragment F on Query { ...F }", "at most 300 selections"),
        (&"{ a ".repeat(4000), "Syntax Error"),
    ] {
        let refused = query(text);
        assert!(
            refused["data"].is_null() && refused["errors"][0].as_str().unwrap().contains(expected),
            "{refused}"
        );
    }
}

#[test]
fn downsampled_metrics_keep_their_extremes_and_long_values_are_not_truncated() {
    let server = TestGateway::start();
    let run = new_run(&server, "a");
    let long = "x".repeat(9000);
    let mut losses = vec![json!(1); 1000];
    losses[333] = json!(50);
    losses[777] = json!(-50);
    call_ok(&server, "POST runs/log-parameter", json!({"run_id": run, "key": "long", "value": long}));
    let metrics: Value = losses.into_iter().enumerate().map(|(step, loss)| point(step, loss)).collect();
    call_ok(&server, "POST runs/log-batch", json!({"run_id": run, "metrics": metrics}));
    let thinned = server.get(&format!("/tracked-runs/{run}/metrics?max_points=4")).json();
    assert_eq!(each(&thinned["metrics"]["loss"], "step"), json!([0, 333, 777, 999]));
    let steps = |route: &str| {
        let line = format!("GET metrics/{route}&run_id={run}&run_ids={run}&metric_key=loss");
        each(&call_ok(&server, &line, Value::Null)["metrics"], "step")
    };
    assert_eq!(steps("get-history-bulk-interval?max_results=4"), json!([0, 250, 500, 750, 999]));
    assert_eq!(steps("get-history-bulk?max_results=2"), json!([0, 1]));
    assert_eq!(steps("get-history?max_results=5&page_token=998"), json!([998, 999]));
    assert_eq!(server.get("/tracked-runs").json()["items"][0]["params"]["long"], long);
}

#[test]
fn a_range_of_keys_has_the_points_of_each_key_in_it() {
    let server = TestGateway::start();
    let run = new_run(&server, "a");
    let keys = ["B", "a", "a/b", "b", "é"];
    let point = |(step, key)| json!({"key": key, "value": 0.5, "timestamp": 1, "step": step});
    let metrics: Value = keys.iter().cycle().take(12).enumerate().map(point).collect();
    call_ok(&server, "POST runs/log-batch", json!({"run_id": run, "metrics": metrics}));

    let get = |query: &str| server.get(&format!("/tracked-runs/{run}/metrics?{query}"));
    for (query, expected) in [
        ("", &keys[..]),
        ("first_key=a&last_key=b", &keys[1..4]),
        ("first_key=aa", &keys[3..]),
        ("last_key=a", &keys[..2]),
        ("key=a", &keys[1..2]),
        ("first_key=b&last_key=a", &[]),
    ] {
        let found = get(query).json()["metrics"].take();
        assert_eq!(found.as_object().unwrap().keys().collect::<Vec<_>>(), expected, "{query}");
        for key in expected {
            let steps: Value = (0..12).filter(|step| keys[step % 5] == *key).collect();
            assert_eq!(each(&found[key], "step"), steps, "{query}: {key}");
        }
    }
    assert_eq!(get("key=a&last_key=b").problem(), "bad-request");
}

#[test]
fn acknowledged_metric_points_reach_all_controllers_despite_leader_loss() {
    let mut cluster = GatewayCluster::start();
    let lost = cluster.leader();
    let leader = cluster.take(lost);
    let run = new_run(&leader, "a");
    let file = format!("{FILES}/0/{run}/artifacts/a");
    assert_eq!(leader.put_bytes(&file, b"kept").status, 200);
    let log = |server: &TestGateway, step: usize| {
        let batch = json!({"run_id": run, "metrics": [point(step, 1)]});
        let (status, response) = wait_for("an answer", || {
            Some(send(server, (TOKEN, ""), "POST runs/log-batch", &batch))
                .filter(|(status, _)| *status != 429)
        });
        assert_eq!(status, 200, "{response}");
    };
    let followers = cluster.followers(lost);
    std::thread::scope(|scope| {
        for client in 0..4 {
            let server = followers[client % 2];
            let log = &log;
            scope.spawn(move || (0..25).for_each(|step| log(server, 25 * client + step)));
        }
        log(followers[0], 0);
        drop(leader);
        log(followers[1], 100);
    });
    cluster.start_again(lost);
    for server in [1, 2, 3].map(|id| cluster.server(id)) {
        let points =
            call_ok(server, &format!("GET metrics/get-history?run_id={run}&metric_key=loss"), Value::Null);
        assert_eq!(each(&points["metrics"], "step"), (0..=100).collect::<Value>());
        assert_eq!(server.get(&file).text, "kept");
    }
}
