//! What runs measured is in history alone, so a crash and a backup must keep it.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{TestCaller, TestCluster, wait};

fn post(caller: &TestCaller, route: &str, body: &Value) -> Result<Value> {
    let line = format!("POST /api/2.0/mlflow/{route}");
    let json = [("Content-Type", "application/json")];
    let response = caller.send_with(&line, &json, body.to_string().as_bytes())?;
    ensure!(response.status == 200, "{response:?}");
    response.json()
}

#[test]
fn acknowledged_metrics_and_artifacts_survive_a_crash_and_a_restore() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let caller = cluster.caller()?;
    let completed = AtomicU64::new(0);
    let run = post(&caller, "runs/create", &json!({}))?;
    let run = run["run"]["info"]["run_id"].as_str().context("no id")?;
    let file = format!("/api/2.0/mlflow-artifacts/artifacts/0/{run}/artifacts/notes");
    ensure!(caller.send(&format!("PUT {file}"), b"kept")?.status == 200);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let point =
                |step| json!({"run_id": run, "key": "loss", "value": 1, "timestamp": 1, "step": step});
            while post(&caller, "runs/log-metric", &point(completed.load(Ordering::SeqCst))).is_ok() {
                completed.fetch_add(1, Ordering::SeqCst);
            }
        });
        let waited = wait::until("points", || Ok((completed.load(Ordering::SeqCst) > 100).then_some(())));
        cluster.kill_controller().and(waited)
    })?;
    cluster.restart()?;
    let folder = cluster.home().path().join("kept");
    std::fs::create_dir(&folder)?;
    cluster.tidegate(["backup", "create", "kept/nightly"])?.succeeded()?;
    for job in [
        json!({"command": "true", "code": folder.join("nightly")}),
        json!({"command": "ls ${{inputs.all}}", "inputs": {"all": {"type": "uri_folder", "path": folder}}}),
    ] {
        let refused = cluster.tidegate(["submit", &cluster.job(&job.to_string())?])?.ended_with(2)?;
        ensure!(refused.stderr.contains("nightly is a backup"), "{refused}");
    }
    cluster.tidegate(["backup", "restore", "kept/nightly", "--data", "restored"])?.succeeded()?;
    let restored = TestCluster::options().data(cluster.home().path().join("restored")).up()?;
    for caller in [cluster.caller()?, restored.caller()?] {
        let found: Value = caller.get(&format!("/tracked-runs/{run}/metrics"))?.json()?;
        let steps =
            found["metrics"]["loss"].as_array().context("no points")?.iter().map(|point| &point["step"]);
        let completed = completed.load(Ordering::SeqCst);
        ensure!(steps.zip(0..completed).filter(|(step, wanted)| *step == wanted).count() as u64 == completed);
        ensure!(caller.send(&format!("GET {file}"), b"")?.body == "kept");
    }
    Ok(())
}
