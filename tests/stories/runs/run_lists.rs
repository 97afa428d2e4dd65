//! Lists of runs have full pages, however many newer runs do not match.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::TestCluster;

use crate::runs::{job, send_authorized};

/// More than a server could look through one by one for each page.
const QUEUED: usize = 8000;

fn list(cluster: &TestCluster, query: &str) -> Result<(Vec<String>, Value)> {
    let response = send_authorized(cluster, &format!("GET /api/v1/runs?{query}"), &[], b"")?;
    let page: Value = response.json()?;
    let runs = page["items"].as_array().into_iter().flatten();
    Ok((runs.filter_map(|run| Some(run["name"].as_str()?.to_owned())).collect(), page["next_cursor"].clone()))
}

#[test]
fn old_running_runs_are_listed_before_many_newer_queued_runs() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}")?;
    let file = cluster.job(&job("while :; do sleep 1; done", "resources: {cpus: 1}\n"))?;
    for name in ["first", "second"] {
        cluster.tidegate(["submit", &file, "--name", name, "--set", "experiment_name=old"])?.succeeded()?;
        cluster.wait_for_state(name, "Running")?;
    }
    let job = json!({"command": "true", "compute": "small"});
    let runs: Vec<Value> =
        (0..QUEUED).map(|number| json!({"name": format!("queued-{number}"), "job": job})).collect();
    let batch = json!({ "runs": runs }).to_string();
    let response = send_authorized(&cluster, "POST /api/v1/runs:batch", &[], batch.as_bytes())?;
    ensure!(response.status == 200, "{response:?}");

    let both = vec!["second".to_owned(), "first".to_owned()];
    for query in ["state=Running", "state=Running&experiment=old&pool=small", "experiment=old"] {
        assert_eq!(list(&cluster, query)?, (both.clone(), Value::Null), "{query}");
    }
    assert_eq!(list(&cluster, "state=Running&experiment=Default")?, (Vec::new(), Value::Null));
    let (page, cursor) = list(&cluster, "state=Running&limit=1")?;
    assert_eq!(page, ["second"]);
    let next = format!("state=Running&limit=1&cursor={}", cursor.as_str().unwrap_or_default());
    assert_eq!(list(&cluster, &next)?, (vec!["first".to_owned()], Value::Null));

    let mut seen = 0;
    let mut cursor = Value::Null;
    loop {
        let from = cursor.as_str().map(|cursor| format!("&cursor={cursor}")).unwrap_or_default();
        let (page, next) = list(&cluster, &format!("state=Queued&limit=1000{from}"))?;
        seen += page.len();
        ensure!(page.len() == 1000 || next.is_null(), "a page of {} runs is not the last one", page.len());
        if next.is_null() {
            break;
        }
        cursor = next;
    }
    assert_eq!(seen, QUEUED);
    Ok(())
}
