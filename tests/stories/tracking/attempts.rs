//! What several attempts of one job log: one after the other, as elements of an array, and as instances of a gang.

use std::{
    io::{self, Write},
    net::TcpStream,
};

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, wait};

use super::{GatedRun, RUNS, values};

fn submit(cluster: &TestCluster, name: &str, job: &Value) -> Result<()> {
    cluster
        .tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name, "--stream"])?
        .succeeded()
        .map(drop)
}

#[test]
fn a_later_attempt_replaces_logged_metrics_and_parameters() -> Result<()> {
    let cluster = TestCluster::up()?;
    let command = "set -e; n=$TIDEGATE_ATTEMPT
        if [ $n = 1 ]; then steps='0 1 2 3'; else steps=2; fi
        for step in $steps; do tidegate metric loss $n --step $step --param seed=$n; done
        tidegate metric --param seed=9 2>&1 | grep -q 'Changing param values'
        [ $n = 2 ]";
    submit(&cluster, "again", &json!({"command": command, "tidegate": {"retries": 1}}))?;
    let caller = cluster.caller()?;
    assert_eq!(values(&caller, "again")?, json!({"loss": [1.0, 1.0, 2.0]}));
    let run = &caller.list("/tracked-runs?runs=again")?[0];
    assert_eq!(
        json!([run["params"]["seed"], run["metrics"]["loss"]["last"], run["status"]]),
        json!(["2", 2.0, "FINISHED"])
    );
    Ok(())
}

#[test]
fn a_superseded_attempt_cannot_log_metrics() -> Result<()> {
    let cluster = TestCluster::up()?;
    let first = GatedRun::start(&cluster, "train", json!({"tidegate": {"retries": 1}}))?;
    // The agent checks this request's token while the attempt is current, but the body arrives after the attempt was
    // superseded. So the controller must reject the write.
    let body = json!({"run_id": first.id, "key": "loss", "value": 9, "timestamp": 1}).to_string();
    let mut late = TcpStream::connect(first.port.address())?;
    let headers = format!("Authorization: Bearer {}\r\nContent-Length: {}", first.token, body.len());
    write!(
        late,
        "POST {RUNS}/log-metric HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n\r\n"
    )?;
    assert_eq!(first.log(&first.id, "loss", 1.0, 0)?, 200);
    first.end_with("false")?;
    let caller = cluster.caller()?;
    wait::until_value("the next attempt", || caller.attempts("train", 0), |attempts| attempts.len() == 2)?;

    late.write_all(body.as_bytes())?;
    let response = io::read_to_string(late)?;
    assert!(
        response.starts_with("HTTP/1.1 401") && response.contains("replaced by a later one"),
        "{response}"
    );
    assert_eq!(first.log(&first.id, "loss", 9.0, 1)?, 401);
    assert_eq!(values(&caller, "train")?, json!({"loss": [1.0]}));
    Ok(())
}

#[test]
fn sixteen_array_elements_create_one_experiment_with_a_run_for_each() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script = r#"import json, os, urllib.request
def post(route, **body):
    headers = {"Authorization": "Bearer " + os.environ["MLFLOW_TRACKING_TOKEN"], "Content-Type": "application/json"}
    url = os.environ["MLFLOW_TRACKING_URI"] + "/api/2.0/mlflow/" + route
    return json.load(urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers)))
post("runs/create", **post("experiments/create", name="new"))"#;
    let job = json!({
        "command": "python3 -c \"$SCRIPT\" && tidegate metric index $TIDEGATE_ARRAY_INDEX",
        "environment_variables": {"SCRIPT": script}, "resources": {"cpus": 1},
    });
    cluster
        .tidegate(["submit", &cluster.job(&job.to_string())?, "--name", "all", "--count", "16", "--wait"])?
        .succeeded()?;
    let runs = cluster.caller()?.list("/tracked-runs?job=all")?;
    assert_eq!(runs.len(), 16);
    for run in runs {
        assert!(
            run["experiment"] == "new" && run["metrics"]["index"]["last"].as_f64() == run["element"].as_f64(),
            "{run}"
        );
    }
    Ok(())
}

#[test]
fn the_ranks_of_a_gang_log_to_one_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: two, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}")?;
    let job = json!({
        "command": "tidegate metric rank $RANK --step $RANK --param lr=0.1", "compute": "two",
        "resources": {"instance_count": 2}, "distribution": {"type": "pytorch", "process_count_per_instance": 2},
    });
    submit(&cluster, "gang", &job)?;
    let caller = cluster.caller()?;
    assert_eq!(values(&caller, "gang")?, json!({"rank": [0.0, 1.0, 2.0, 3.0]}));
    assert_eq!(caller.list("/tracked-runs?job=gang")?.len(), 1);
    Ok(())
}
