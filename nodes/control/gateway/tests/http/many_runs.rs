//! Counting, sorting, changing and following many runs.

use crate::harness::{TOKEN, TestGateway, job};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};

/// The runs `c`, `a`, `d` and `b`, in this order. `a` and `b` are of the team `nlp`, and `d` is cancelled.
fn with_runs() -> TestGateway {
    let server = TestGateway::with_pool();
    for name in ["c", "a", "d", "b"] {
        let mut job = job();
        if matches!(name, "a" | "b") {
            job["tidegate"] = json!({"team": "nlp"});
        }
        assert_eq!(server.post("/runs", &json!({"name": name, "job": job, "count": 3})).status, 201);
    }
    assert_eq!(server.post("/runs/d/cancel", &json!({})).status, 200);
    server
}

/// Lists runs in pages of two, and joins their one-letter names.
fn names(server: &TestGateway, query: &str) -> String {
    let mut names = String::new();
    let mut cursor = String::new();
    loop {
        let page = server.get(&format!("/runs?limit=2&{query}{cursor}")).json();
        names.extend(page["items"].as_array().unwrap().iter().map(|run| run["name"].as_str().unwrap()));
        let Some(next) = page["next_cursor"].as_str() else { return names };
        cursor = format!("&cursor={next}");
    }
}

#[test]
fn a_run_list_and_its_count_agree() {
    let server = with_runs();
    for (filter, order, expected) in [
        ("", "", "bdac"),
        ("", "&sort=submitted", "cadb"),
        ("", "&sort=name", "abcd"),
        ("state=Queued", "&sort=-name", "cba"),
        ("", "&sort=-took", "bdac"),
        ("team=nlp", "", "ba"),
        ("names=c,d,none&state=Canceled", "", "d"),
        ("before=1h", "", ""),
        ("before=2999-01-01&owner=nobody", "&sort=cost", ""),
    ] {
        assert_eq!(names(&server, &format!("{filter}{order}")), expected, "{filter}{order}");
        assert_eq!(server.get(&format!("/runs:counts?{filter}")).json()["total"], expected.len(), "{filter}");
    }
    for (filter, total) in
        [("since=1d", 4), ("since=2999-01-01", 0), ("before=1d", 0), ("workspace=default", 4)]
    {
        assert_eq!(server.get(&format!("/runs:counts?{filter}")).json()["total"], total, "{filter}");
    }
    assert_eq!(server.get("/runs:counts?state=Failed").json()["states"], json!({"Queued": 3, "Canceled": 1}));
    assert_eq!(server.get("/runs?sort=colour").status, 400);
    let newest = server.get("/runs?details=true&limit=1").json();
    let reasons = server.get("/runs/b/explain").json()["reasons"].take();
    assert!(
        reasons.as_array().unwrap().iter().any(|reason| reason["text"] == newest["items"][0]["wait_reason"]),
        "{newest}"
    );
}

#[test]
fn the_filter_for_a_pool_also_finds_the_runs_of_a_deleted_pool_with_that_name() {
    let server = with_runs();
    let mut job = job();
    job["compute"] = json!("azureml:small");
    let submit = |name: &str| {
        assert_eq!(server.put("/pools/small", &json!({"max_instances": 0})).status, 200);
        assert_eq!(server.post("/runs", &json!({"name": name, "job": job})).status, 201);
    };
    submit("e");
    assert_eq!(server.post("/runs/e/cancel", &json!({})).status, 200);
    assert_eq!(server.delete("/pools/small").status / 100, 2);
    assert_eq!(names(&server, "pool=small"), "e");
    submit("f");
    assert_eq!(names(&server, "pool=small"), "fe");
    assert_eq!(server.get("/runs:counts?pool=small").json()["states"], json!({"Queued": 1, "Canceled": 1}));
}

#[test]
fn bulk_changes_select_runs_by_name_or_by_filter_with_an_expected_count() {
    let server = with_runs();
    assert_eq!(server.post("/runs:cancel?team=nlp", &json!({"expected": 3})).status, 409);
    for (path, body) in [("/runs:cancel", json!({})), ("/runs:cancel?team=nlp", json!({"names": ["c"]}))] {
        assert_eq!(server.post(path, &body).status, 400, "{path}");
    }
    assert_eq!(names(&server, "state=Queued"), "bac");
    let done = server.post("/runs:cancel?team=nlp", &json!({"expected": 2})).json();
    assert_eq!(done, json!({"runs": 2, "elements": 6, "refused": []}));
    let retry = || server.post_as("key", "/runs:retry", &json!({"names": ["a", "none"]})).json();
    let done = retry();
    assert_eq!((&done["elements"], &done["refused"][0]["name"]), (&json!(3), &json!("none")), "{done}");
    assert_eq!(retry(), done);
    assert_eq!(server.post("/runs/d/elements:retry", &json!({"elements": [0, 3]})).status / 100, 4);
    assert_eq!(server.post("/runs/d/elements:retry", &json!({"elements": [1, 2, 2]})).json()["elements"], 2);
    let ranges = json!([{"from": 0, "to": 1, "state": "Canceled"}, {"from": 1, "to": 3, "state": "Queued"}]);
    assert_eq!(server.get("/runs/d/elements:summary").json()["ranges"], ranges);
    let events = server.get("/events?run=d&kind=retried,canceled").json();
    assert_eq!(events["items"].as_array().map(Vec::len), Some(3), "{events}");
    assert_eq!(server.get("/events?kind=evictd").status, 400);
}

#[test]
fn a_change_with_a_watermark_follows_a_moving_queue_and_spares_later_runs() {
    let server = with_runs();
    let counts = server.get("/runs:counts?state=Queued").json();
    let counted = |expected: u64| json!({"expected": expected, "watermark": counts["watermark"]});
    assert_eq!(server.post("/runs/a/cancel", &json!({})).status, 200);
    assert_eq!(server.post("/runs", &json!({"name": "e", "job": job()})).status, 201);

    assert_eq!(server.post("/runs:cancel?state=Queued", &counted(1)).status, 409);
    assert_eq!(server.post("/runs:cancel?state=Queued", &counted(3)).json()["runs"], 2);
    assert_eq!(names(&server, "state=Queued"), "e");
    let again = server.post("/runs:cancel", &json!({"names": ["a"]})).json();
    assert_eq!(again["refused"][0]["kind"], "urn:tidegate:problem:already-ended");
}

#[test]
fn changes_and_events_are_filtered_by_workspace() {
    let server = with_runs();
    let head = format!("Host: {}\nAuthorization: Bearer {TOKEN}\nAccept: text/event-stream", server.address);
    assert_eq!(server.put("/pools/default?workspace=lab", &json!({"max_instances": 0})).status, 200);
    let lines =
        BufReader::new(server.begin(&format!("GET /api/v1/changes?workspace=lab HTTP/1.1\n{head}"))).lines();
    let mut digests =
        lines.filter_map(|line| serde_json::from_str::<Value>(line.unwrap().strip_prefix("data: ")?).ok());
    assert_eq!(digests.next().unwrap()["runs"], json!([]));
    assert_eq!(server.post("/runs/a/hold", &json!({})).status, 204);
    assert_eq!(server.post("/runs?workspace=lab", &json!({"name": "own", "job": job()})).status, 201);
    let digest = digests.find(|digest| digest["runs"] != json!([])).unwrap();
    assert_eq!((&digest["runs"], &digest["submitted"]), (&json!(["own"]), &json!(1)));
    assert_eq!(server.get("/events?workspace=lab").json()["items"], json!([]));
    assert_eq!(server.get("/events?kind=held").json()["items"][0]["run"], "a");
}

#[test]
fn events_identify_array_elements_by_their_indices() {
    let server = TestGateway::with_pool();
    let mut job = job();
    job["tidegate"] = json!({"array": "10-13"});
    assert_eq!(server.post("/runs", &json!({"name": "a", "job": job})).status, 201);
    assert_eq!(server.post("/runs/a/cancel", &json!({})).status, 200);
    assert_eq!(server.post("/runs/a/elements:retry", &json!({"elements": [1]})).json()["elements"], 1);
    let events = server.get("/events?run=a&kind=retried,canceled").json();
    assert_eq!(events["items"][0]["text"], "queued again (element 11)");
    assert_eq!(events["items"][1]["text"], "elements 10 to 13 cancelled in the queue");
}

#[test]
fn records_and_listed_reasons_agree_with_the_routes_of_one_run() {
    let server = with_runs();
    let mut waiting = job();
    waiting["description"] = "from https://ann:hunter2@example.com".into();
    waiting["tidegate"] = json!({"after": ["a"], "priority": 70});
    assert_eq!(server.post("/runs", &json!({"name": "e", "job": waiting})).status, 201);

    let records = server.get("/runs:records?names=e,none,d,a");
    assert!(!records.text.contains("hunter2"), "{records:?}");
    let shown = ["e", "d", "a"].map(|name| {
        let mut run = server.get(&format!("/runs/{name}")).json();
        run.as_object_mut().unwrap().retain(|key, _| key != "save_count" && key != "outputs_removed_after");
        run
    });
    assert_eq!(records.json()["items"], json!(shown));
    assert_eq!(shown[0]["after"][0]["run"], "a");
    assert_eq!(server.get(&format!("/runs:records?names={}", ",".repeat(1000))).problem(), "bad-request");

    let mut cursor = String::new();
    for name in ["e", "b", "a"] {
        let page = server.get(&format!("/runs?reasons=true&state=Queued&limit=1{cursor}")).json();
        let explained = server.get(&format!("/runs/{name}/explain?reasons_only=true")).json();
        let mut details: Value =
            explained["reasons"].as_array().unwrap().iter().map(|reason| reason["details"].clone()).collect();
        // On a later page, the position follows from ranks: all three elements of `c` come before `a`.
        if name == "a" {
            details[0]["ahead"] = 3.into();
        }
        assert_eq!(page["items"][0]["wait_details"], details, "{name}");
        cursor = format!("&cursor={}", page["next_cursor"].as_str().unwrap());
    }
}

#[test]
fn records_of_large_jobs_end_early() {
    let server = TestGateway::with_pool();
    let names: Vec<String> = (0..80).map(|number| format!("r{number}")).collect();
    let mut large = job();
    large["command"] = format!("echo {}", "x".repeat(60_000)).into();
    for name in &names {
        assert_eq!(server.post("/runs", &json!({"name": name, "job": large})).status, 201);
    }
    let records = server.get(&format!("/runs:records?names={}", names.join(","))).json();
    assert_eq!(records["items"].as_array().unwrap().len(), 70);
}
