//! Upgrades three controllers of the last release to this build, one by one, while runs are submitted and executed.
//!
//! `TIDEGATE_RELEASED` is the path of the released program, which `make upgrade-test` builds.

use std::{
    env,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_scheduler::version::NEWEST;
use tidegate_tests::{
    ExecutionTally, Replicas,
    faults::{ClientModel, ExpectedExecutions},
    tidegate_binary, wait,
};

/// The machine version of the last commit in `RELEASES`.
const RELEASED_VERSION: u64 = 4;
/// The clients' timeout, after which they ask another controller.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Submissions that take longer than this are counted.
const LONG: Duration = Duration::from_millis(500);
/// Number of submissions that are acknowledged between two steps.
const BETWEEN: usize = 20;
/// Number of runs that last until all controllers are upgraded.
const LONG_RUNS: usize = 4;
const LASTS: &str = "while [ ! -e $TALLY/release ]; do sleep 0.1; done";

fn released_binary() -> Result<PathBuf> {
    let path = env::var_os("TIDEGATE_RELEASED")
        .context("TIDEGATE_RELEASED is not set: run `make upgrade-test`, which builds the last release and sets it to the program's path")?;
    Ok(PathBuf::from(path).canonicalize()?)
}

fn machine_version(replicas: &Replicas) -> Result<u64> {
    let status: Value = replicas.caller(replicas.leader()?.at).get("/status")?.json()?;
    Ok(status["machine_version"].as_u64().unwrap_or(1))
}

/// Restarts a controller with another program; returns how long that took.
fn exchange(replicas: &mut Replicas, at: usize, program: PathBuf) -> Result<Duration> {
    let started = Instant::now();
    let status = replicas.stop(at)?;
    ensure!(status.success(), "controller {at} ended with {status}:\n{}", replicas.log(at));
    replicas.install(program);
    replicas.start(at)?;
    replicas.wait_for_all()?;
    Ok(started.elapsed())
}

fn apply_pools(replicas: &Replicas) -> Result<()> {
    for (pool, instances) in [("busy", 2), ("lasting", 1)] {
        let size = json!({
            "type": "amlcompute", "size": "Standard_D4s_v3", "min_instances": instances, "max_instances": instances,
        });
        replicas.caller(0).apply_pool(pool, &size)?;
    }
    Ok(())
}

#[test]
fn controllers_are_upgraded_one_by_one_under_load() -> Result<()> {
    let old = released_binary()?;
    let new = tidegate_binary()?;
    let mut replicas = Replicas::create_with(old.clone(), 3)?;
    replicas.start_all()?;
    apply_pools(&replicas)?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let clients = |prefix: &str| {
        let callers = replicas.callers().into_iter().map(|caller| caller.timeout(TIMEOUT));
        ClientModel::new(callers.collect(), tally.clone(), prefix)
    };
    let lasting = clients("lasts").pool("lasting").body(LASTS);
    let model = clients("it").body("sleep 0.1").pause(Duration::from_millis(50));
    lasting.submit(LONG_RUNS, 1)?;
    let newest = u64::from(NEWEST);
    wait::until_value(
        "the released machine version",
        || machine_version(&replicas),
        |now| *now == RELEASED_VERSION,
    )?;

    model.submit_during(3, || {
        model.wait_for_more(BETWEEN)?;
        let away = exchange(&mut replicas, 0, new.clone())?;
        println!("upgraded controller 0 in {away:.3?}");
        a_new_follower_forwards_to_an_old_leader(&replicas)?;
        a_new_follower_refuses_what_an_old_leader_cannot_read(&replicas)?;
        model.wait_for_more(BETWEEN)?;
        let away = exchange(&mut replicas, 0, old.clone())?;
        println!("downgraded controller 0 in {away:.3?}");
        for at in 0..replicas.count() {
            model.wait_for_more(BETWEEN)?;
            ensure!(
                machine_version(&replicas)? == RELEASED_VERSION,
                "the machine version must not rise before all controllers support it"
            );
            let away = exchange(&mut replicas, at, new.clone())?;
            println!("upgraded controller {at} in {away:.3?}");
        }
        model.wait_for_more(BETWEEN)
    })?;
    wait::until_value("the new machine version", || machine_version(&replicas), |now| *now == newest)?;

    the_next_leader_knows_new_runs(&mut replicas)?;

    tally.release()?;
    let caller = replicas.caller(replicas.leader()?.at);
    for model in [&lasting, &model] {
        model.wait_for_all(&caller, wait::DEADLINE)?;
        model.verdict(&caller, ExpectedExecutions::Once)?.holds(wait::DEADLINE)?;
    }
    print_waits(&model);
    replicas.finish()
}

fn the_next_leader_knows_new_runs(replicas: &mut Replicas) -> Result<()> {
    let job = json!({
        "name": "owned",
        "job": {"command": "true", "environment": "azureml:any", "compute": "azureml:busy",
                "tidegate": {"keep_until": "2099-12-31"}},
    });
    let response = replicas.caller(0).post("/runs", &job)?;
    ensure!(response.status == 201, "{response:?}");
    let leader = replicas.leader()?;
    replicas.kill(leader.at)?;
    let next = replicas.wait_for_lead_after(leader.term)?;
    let run: Value = replicas.caller(next.at).get("/runs/owned")?.json()?;
    ensure!(run["owner"] == "admin", "the next leader must know the run's owner: {run}");
    ensure!(
        run["keep_until"] == "2100-01-01T00:00:00.000Z",
        "the next leader must know until when the run is kept: {run}"
    );
    replicas.start(leader.at)?;
    replicas.wait_for_all()?;
    Ok(())
}

fn a_new_follower_forwards_to_an_old_leader(replicas: &Replicas) -> Result<()> {
    let job = json!({"type": "pipeline", "jobs": {"step": {"command": "true", "compute": "busy"}}});
    let response = replicas.caller(0).post("/runs", &json!({"name": "early", "job": job}))?;
    ensure!(response.status == 201, "{response:?}");
    let file = replicas.home().write("environment.yml", "{name: known, image: python}")?;
    replicas.tidegate(0, &["environment", "apply", &file.display().to_string()])?.succeeded()?;
    Ok(())
}

fn a_new_follower_refuses_what_an_old_leader_cannot_read(replicas: &Replicas) -> Result<()> {
    let job = json!({"command": "false", "compute": "busy"});
    let response = replicas.caller(0).post("/runs", &json!({"name": "failing", "job": job}))?;
    ensure!(response.status == 201, "{response:?}");
    replicas.tidegate(0, &["run", "wait", "failing"])?.ended_with(1)?;
    let response = replicas.caller(0).post("/runs/failing/retry?checkpoint=none", &json!({}))?;
    ensure!(response.status == 409 && response.body.contains("not-upgraded"), "{response:?}");
    Ok(())
}

fn print_waits(model: &ClientModel) {
    let waits: Vec<Duration> = model.submissions().iter().map(|one| one.waited()).collect();
    let long = waits.iter().filter(|waited| **waited > LONG).count();
    println!(
        "{} submissions, none lost or repeated; {long} took longer than {LONG:.1?}, the slowest {:.3?}",
        waits.len(),
        waits.iter().max().copied().unwrap_or_default()
    );
}
