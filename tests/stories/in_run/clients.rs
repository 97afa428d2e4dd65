//! Unchanged scripts with MLflow's clients 2.17 and 3 inside runs, and the real TensorBoard on a live run.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tidegate_tests::{Replicas, TestCaller, TestCluster, python_tool, wait};

use super::{WaitingRun, scalar, values};

const OWN_EXPERIMENT: &str = "mlflow.set_experiment('mine')
with mlflow.start_run(): mlflow.log_metric('a', 1)";
const NESTED: &str = "with mlflow.start_run():
    mlflow.log_metric('a', 1)
    with mlflow.start_run(nested=True): mlflow.log_metric('a', 2)
with mlflow.start_run(): mlflow.log_metric('a', 3)";
const OWN_STORE: &str = "mlflow.set_tracking_uri('file:outputs/mlruns')
with mlflow.start_run(): mlflow.log_metric('a', 1)";
const READS_ID: &str = "given = os.environ['MLFLOW_RUN_ID']
mlflow.MlflowClient().log_metric(given, 'a', 1)
with mlflow.start_run() as run: assert run.info.run_id == given";
/// Its first attempt stops in the middle until the file `go` exists.
const AUTOLOG: &str = "from sklearn import datasets, linear_model
mlflow.autolog()
with mlflow.start_run():
    open(os.environ['GATE'] + '/begun', 'w').close()
    while os.environ['TIDEGATE_ATTEMPT'] == '1' and not os.path.exists(os.environ['GATE'] + '/go'): time.sleep(0.05)
    linear_model.LogisticRegression(max_iter=500).fit(*datasets.load_iris(return_X_y=True))";

/// A program of the environment with this major version of MLflow, which lies beside that of the other tools.
fn tool(test: &str, version: u8, program: &str) -> Result<Option<PathBuf>> {
    python_tool(test, &format!("../../mlflow{version}/bin/{program}"))
}

/// Writes a job file into `folder`, and returns its path.
fn job(folder: &Path, python: &Path, script: &str) -> Result<String> {
    let variables = json!({
        "SCRIPT": format!("import mlflow, os, time\n{script}"), "GATE": folder,
        "MLFLOW_DISABLE_TELEMETRY": "true", "MLFLOW_ALLOW_FILE_STORE": "true",
    });
    let job = json!({"command": format!("{} -c \"$SCRIPT\"", python.display()), "environment_variables": variables});
    fs::write(folder.join("job.json"), job.to_string())?;
    Ok(folder.join("job.json").display().to_string())
}

#[test]
fn scripts_with_an_experiment_nested_runs_a_store_or_the_id_work() -> Result<()> {
    for version in [2, 3] {
        let Some(python) = tool("scripts_with_an_experiment", version, "python")? else { return Ok(()) };
        let cluster = TestCluster::up()?;
        let caller = cluster.caller()?;
        let scripts =
            [("experiment", OWN_EXPERIMENT), ("nested", NESTED), ("store", OWN_STORE), ("id", READS_ID)];
        for (name, script) in scripts {
            let file = job(cluster.home().path(), &python, script)?;
            cluster.tidegate(["submit", &file, "--name", name, "--stream"])?.succeeded()?;
            let logged = if name == "store" { json!({}) } else { json!({"a": [1.0]}) };
            assert_eq!(values(&caller, name)?, logged, "{name} with client {version}");
        }
        assert_eq!(caller.list("/tracked-runs?job=experiment")?[0]["experiment"], "mine");
        assert_eq!(caller.list("/tracked-runs?job=nested")?.len(), 3);
    }
    Ok(())
}

fn check_autolog(caller: &TestCaller) -> Result<()> {
    let state = || Ok(caller.get("/runs/fit")?.json::<Value>()?["state"].clone());
    wait::until_value("the end of the run", state, |state| state == "Completed")?;
    let runs = caller.list("/tracked-runs?job=fit")?;
    assert_eq!((runs.len(), &runs[0]["params"]["max_iter"]), (1, &json!("500")), "{runs:?}");
    assert!(runs[0]["metrics"]["training_score"]["last"].as_f64() > Some(0.9), "{runs:?}");
    let id = runs[0]["id"].as_str().context("a run has an id")?;
    let get = |path: String| anyhow::Ok(caller.send(&format!("GET /api/2.0/mlflow/{path}"), b"")?.body);
    let (files, run) = (get(format!("artifacts/list?run_id={id}"))?, get(format!("runs/get?run_id={id}"))?);
    assert!(files.contains("training_confusion_matrix.png"), "{files}");
    // Client 3 keeps a model beside its run.
    assert!(files.contains("\"model\"") || run.contains("model_outputs"), "{files} {run}");
    Ok(())
}

#[test]
fn autolog_is_complete_although_the_leader_is_killed() -> Result<()> {
    let Some(python) = tool("autolog_is_complete_although_the_leader_is_killed", 3, "python")? else {
        return Ok(());
    };
    let mut replicas = Replicas::found(3)?;
    replicas.start_all()?;
    let pool = json!({"type": "amlcompute", "size": "Standard_D2s_v3", "max_instances": 1});
    replicas.caller(0).apply_pool("one", &pool)?;
    let home = replicas.home().path().to_owned();
    replicas
        .tidegate(0, &["submit", &job(&home, &python, AUTOLOG)?, "--name", "fit", "--pool", "one"])?
        .succeeded()?;
    wait::until("the script to begin", || Ok(home.join("begun").exists().then_some(())))?;
    let leader = replicas.leader()?.at;
    replicas.kill(leader)?;
    fs::write(home.join("go"), "")?;
    check_autolog(&replicas.caller((leader + 1) % 3))
}

#[test]
fn autolog_is_complete_although_the_node_is_evicted() -> Result<()> {
    let Some(python) = tool("autolog_is_complete_although_the_node_is_evicted", 2, "python")? else {
        return Ok(());
    };
    let cluster = TestCluster::up()?;
    let home = cluster.home().path();
    cluster.tidegate(["submit", &job(home, &python, AUTOLOG)?, "--name", "fit"])?.succeeded()?;
    wait::until("the script to begin", || Ok(home.join("begun").exists().then_some(())))?;
    let drill = ["drill", "evict", "--pool", "default", "--rate", "100%/s", "--for", "20s", "--at-most", "1"];
    cluster.tidegate(drill)?.succeeded()?;
    check_autolog(&cluster.caller()?)
}

#[test]
fn tensorboard_shows_every_point_and_the_histograms_of_a_live_run() -> Result<()> {
    let Some(program) = tool("tensorboard_shows_every_point", 3, "tensorboard")? else { return Ok(()) };
    let cluster = TestCluster::up()?;
    let run = WaitingRun::start(&cluster, "train", json!({}))?;
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let mut command = cluster.command();
    command.args([
        "tensorboard",
        "train",
        "--port",
        &address.port().to_string(),
        "--",
        "--host",
        "127.0.0.1",
    ]);
    let programs = program.parent().context("a program is in a folder")?;
    let mut board = command.env("PATH", programs).stdout(Stdio::null()).spawn()?;

    let real = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds/event_file/file");
    let points: Vec<u8> = (0..1400).flat_map(|step| scalar("loss", step, 0.5)).collect();
    let get = |path: &str| TestCaller::new(address, "").send(&format!("GET /data/plugin/{path}"), b"");
    let count = || Ok(get("scalars/scalars?run=train&tag=loss")?.json::<Vec<Value>>()?.len());
    let seen = (|| {
        run.append("logs/events.out.tfevents.1", &[fs::read(real)?, points].concat())?;
        wait::until_value("all points", count, |count| *count == 1400)?;
        wait::until_value(
            "the histogram",
            || Ok(get("histograms/tags")?.body),
            |tags| tags.contains("weights"),
        )
    })();
    kill_process(Pid::from_child(&board), Signal::TERM)?;
    assert!(board.wait()?.success());
    seen.map(drop)
}
