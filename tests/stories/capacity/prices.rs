//! What serverless runs pay: the bound on their price, their return to spot VMs, and the merge of half-empty VMs.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, wait};

use crate::usage::prints;

const SIZE: &str = "Standard_D2s_v5";

/// Counts steps, and saves each. `REPORT` is replaced by what it does after a save.
const TRAINING: &str = r#"cd "$TIDEGATE_CHECKPOINT_DIR"; step=$(cat step || echo 0); echo "from $step"
while true; do
  step=$((step + 1)); echo $step > .step && mv .step step; REPORT; sleep 1
done"#;

fn run_line(cluster: &TestCluster, line: &str) -> Result<String> {
    Ok(cluster.tidegate(line.split(' '))?.succeeded()?.stdout)
}

fn submit(cluster: &TestCluster, name: &str, job: &Value) -> Result<()> {
    cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name])?.succeeded().map(drop)
}

fn apply(cluster: &TestCluster, file: &Value) -> Result<()> {
    let path = cluster.home().write("applied.yml", file.to_string())?;
    run_line(cluster, &format!("apply {}", path.display())).map(drop)
}

fn wait_for(cluster: &TestCluster, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until_value(&format!("{what} of run {name}"), || cluster.run(name), holds)
}

#[test]
fn a_run_waits_rather_than_pay_more_than_its_bound() -> Result<()> {
    let cluster = TestCluster::up()?;
    let sizes = format!("{SIZE},Standard_E16s_v5");
    run_line(&cluster, &format!("team set nlp --vm-sizes {sizes}"))?;
    run_line(&cluster, "quota set standardDSv5Family 0")?;

    run_line(&cluster, "submit --name thrifty --team nlp --cpus 2 --set compute=serverless -- true")?;
    let explanation = run_line(&cluster, "run explain thrifty")?;
    ensure!(explanation.contains("with `tidegate.max_price: 1.01` it could start"), "{explanation}");

    run_line(&cluster, "submit --name eager --team nlp --cpus 2 --max-price 1.01 --wait -- true")?;
    ensure!(cluster.run("eager")?["pool"] == "serverless-Standard_E16s_v5");
    let explanation = run_line(&cluster, "run explain thrifty")?;
    ensure!(
        explanation.contains("thrifty is queued") && !explanation.contains("=serverless"),
        "{explanation}"
    );
    Ok(())
}

#[test]
fn steps_trials_and_scheduled_runs_keep_their_bound() -> Result<()> {
    let cluster = TestCluster::up()?;
    let keys = json!({"max_price": 0.1, "vm_sizes": [SIZE]});
    let step = json!({"command": "true", "tidegate": keys});
    submit(&cluster, "line", &json!({"type": "pipeline", "jobs": {"step": step}}))?;
    let sweep = json!({"type": "sweep", "trial": {"command": "echo ${{search_space.x}}"}, "tidegate": keys,
        "sampling_algorithm": "grid", "search_space": {"x": {"type": "choice", "values": [1]}},
        "objective": {"goal": "minimize", "primary_metric": "loss"}});
    submit(&cluster, "tune", &sweep)?;
    let trigger = json!({"type": "cron", "expression": "0 0 1 1 *"});
    apply(&cluster, &json!({"name": "yearly", "trigger": trigger, "create_job": step}))?;
    run_line(&cluster, "schedule run yearly")?;

    let list_placed = || {
        let page = cluster.json(["run", "list", "--children", "--pool", &format!("serverless-{SIZE}")]);
        Ok(page?["items"].as_array().cloned().unwrap_or_default())
    };
    for run in wait::until_value("three runs", list_placed, |runs| runs.len() == 3)? {
        ensure!(cluster.run(run["name"].as_str().unwrap_or_default())?["max_price"] == 0.1, "{run}");
    }
    Ok(())
}

#[test]
fn a_policy_sets_and_removes_the_bounds_of_a_team() -> Result<()> {
    let cluster = TestCluster::up()?;
    apply(&cluster, &json!({"type": "policy", "teams": {"nlp": {"max_price": 1.5, "vm_sizes": [SIZE]}}}))?;
    prints(&cluster, &["team", "list"], &["$1.50", SIZE])?;
    prints(&cluster, &["policy", "export"], &["max_price: 1.5", SIZE])?;

    apply(&cluster, &json!({"type": "policy", "teams": {"nlp": {}}}))?;
    ensure!(!run_line(&cluster, "team list")?.contains("MAX PRICE"));
    Ok(())
}

#[test]
fn a_run_that_has_resumed_on_a_dedicated_vm_returns_to_spot() -> Result<()> {
    let cluster = TestCluster::up()?;
    let command = TRAINING.replace("REPORT", "tidegate metric --step $step loss 1");
    let keys = json!({"vm_sizes": [SIZE], "dedicated_after": "1s"});
    submit(
        &cluster,
        "train",
        &json!({"command": command, "queue_settings": {"job_tier": "spot"}, "tidegate": keys}),
    )?;
    let first = wait_for(&cluster, "train", "three saves", |run| run["save_count"].as_u64() >= Some(3))?;
    ensure!(first["vm"]["tier"] == "low_priority" && first.get("resumes").is_none(), "{first}");

    run_line(&cluster, "quota set all 0 --tier low_priority")?;
    let pool = format!("serverless-{SIZE}-low-priority");
    run_line(&cluster, &format!("drill evict --pool {pool} --rate 300%/s --notice 1s --at-most 1"))?;
    let away = wait_for(&cluster, "train", "the resumption", |run| run["resumes"] == true)?;
    ensure!(away["vm"]["tier"] == "dedicated", "{away}");

    run_line(&cluster, "quota set all none --tier low_priority")?;
    let back = wait_for(&cluster, "train", "the return", |run| run["vm"]["tier"] == "low_priority")?;
    ensure!(back["vm"]["hourly_part"].as_f64() < away["vm"]["hourly_part"].as_f64(), "{back}");
    ensure!(back["preemptions"] == away["preemptions"], "{back}");
    prints(
        &cluster,
        &["run", "show", "train"],
        &["returns to low-priority VMs", "once by a move to a cheaper VM"],
    )
}

#[test]
fn runs_that_declare_their_saves_are_merged_onto_one_vm() -> Result<()> {
    let cluster = TestCluster::up()?;
    let job = |command: &str| json!({"command": command, "resources": {"cpus": 1, "instance_type": SIZE}});
    let training = job(&TRAINING.replace("REPORT", "tidegate checkpoint"));
    for (name, job) in [("one", &training), ("between", &job("sleep 600")), ("two", &training)] {
        submit(&cluster, name, job)?;
        cluster.wait_for_state(name, "Running")?;
    }

    // A merge must save more than the idle time of the emptied VM costs.
    let pool = format!("serverless-{SIZE}");
    run_line(&cluster, &format!("pool apply --name {pool} --set idle_time_before_scale_down=1s"))?;
    ensure!(cluster.nodes(&pool, None)?.len() == 2);
    run_line(&cluster, "run cancel between")?;

    wait::until_value("one VM", || cluster.nodes(&pool, None), |nodes| nodes.len() == 1)?;
    let is_sharing = |run: &Value| run["vm"]["hourly_part"] == 0.048;
    let [one, two] =
        [wait_for(&cluster, "one", "a half", is_sharing)?, wait_for(&cluster, "two", "a half", is_sharing)?];
    let moved = if one["attempts"][1].is_object() { "one" } else { "two" };
    ensure!(one["preemptions"] == 0 && two["preemptions"] == 0, "{one} {two}");
    prints(
        &cluster,
        &["run", "show", moved],
        &["moved at a save, so that node", "of the VM's $0.0960 an hour"],
    )
}
