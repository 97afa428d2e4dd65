//! Upgrades three controllers and then the joined machines from the last release to this build, one by one, while runs
//! are submitted and executed.
//!
//! `TIDEGATE_RELEASED` is the path of the released program, which `make upgrade-test` builds.

mod backups;
mod client;
mod lab;
mod late_machines;
mod new_commands;

use std::{
    env,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_scheduler::version::{NEWEST, OLDEST};
use tidegate_tests::{
    ExecutionTally, Replicas, TestHome,
    faults::{ClientModel, ExpectedExecutions},
    tidegate_binary, wait,
};

use client::ReleaseClient;
use lab::{UpgradedLab, check_waits};
use late_machines::{choose_new_option, replace_rented_nodes, run_ordinary_jobs, upgrade_while_runs_wait};
use new_commands::{VersionedCommand, expect_refusals, list_new_commands};

/// The pause between two submissions of a client.
const PAUSE: Duration = Duration::from_millis(200);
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

/// Waits until a new cluster has risen to the machine version that its program supports, and returns that.
fn await_released_version(replicas: &Replicas) -> Result<u64> {
    wait::until("the released machine version", || {
        let controllers =
            replicas.tidegate(0, &["controller", "list", "-o", "json"])?.succeeded()?.json::<Value>()?;
        let version = machine_version(replicas)?;
        Ok((controllers["items"][0]["supports"] == version).then_some(version))
    })
}

/// Waits until each controller has a snapshot. The logs are far too short to cause one, so the rise of the version has.
fn await_snapshots(replicas: &Replicas) -> Result<()> {
    for at in 0..replicas.count() {
        let count = || Ok(replicas.data(at).join("snapshots").read_dir()?.count());
        wait::until_value(&format!("a snapshot on controller {at}"), count, |count| *count > 0)?;
    }
    Ok(())
}

/// Restarts a controller with another program.
fn exchange(replicas: &mut Replicas, at: usize, program: &Path) -> Result<()> {
    let started = Instant::now();
    let status = replicas.stop(at)?;
    ensure!(status.success(), "controller {at} ended with {status}:\n{}", replicas.log(at));
    replicas.install(program.to_owned());
    replicas.start(at)?;
    replicas.wait_for_all()?;
    println!("restarted controller {at} with {} in {:.3?}", program.display(), started.elapsed());
    Ok(())
}

fn lead_from(replicas: &mut Replicas, at: usize) -> Result<()> {
    replicas.tidegate(at, &["controller", "lead", &replicas.id(at).to_string()])?.succeeded()?;
    wait::until_value(
        "the upgraded controller to lead",
        || Ok(replicas.leader()?.at),
        |leader| *leader == at,
    )?;
    replicas.wait_for_all().map(drop)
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
fn a_cluster_is_upgraded_one_machine_at_a_time_under_load() -> Result<()> {
    let programs = (released_binary()?, tidegate_binary()?);
    let mut replicas = Replicas::create_with(programs.0.clone(), 3)?;
    replicas.start_all()?;
    apply_pools(&replicas)?;
    let released = await_released_version(&replicas)?;
    ensure!(released == u64::from(OLDEST), "the release has machine version {released}, and not {OLDEST}");
    let new_commands = list_new_commands(released)?;
    let new_option = choose_new_option(&replicas.caller(0).send("GET /openapi.json", b"")?.json()?)?;
    let home = TestHome::new()?;
    let old = ReleaseClient::new(&home, &programs.0, &replicas)?;
    let new = ReleaseClient::new(&home, &programs.1, &replicas)?;
    let lab = UpgradedLab::set_up(&old)?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let clients = |prefix: &str| {
        let callers = replicas.callers().into_iter().map(|caller| caller.timeout(TIMEOUT));
        ClientModel::new(callers.collect(), tally.clone(), prefix)
    };
    let lasting = clients("lasts").pool("lasting").body(LASTS);
    let model = clients("it").body("sleep 0.1").pause(PAUSE);
    lasting.submit(LONG_RUNS, 1)?;

    model.submit_during(3, || {
        model.wait_for_more(BETWEEN)?;
        exchange(&mut replicas, 0, &programs.1)?;
        a_new_follower_forwards_to_an_old_leader(&replicas)?;
        expect_refusals(&new.through(0), &new_commands)?;
        lead_from(&mut replicas, 0)?;
        expect_refusals(&new.through(0), &new_commands)?;
        check_waits(&old)?;
        model.wait_for_more(BETWEEN)?;
        exchange(&mut replicas, 0, &programs.0)?;
        for at in 0..replicas.count() {
            model.wait_for_more(BETWEEN)?;
            let version = machine_version(&replicas)?;
            ensure!(
                version == released,
                "the machine version is {version} before all controllers support it"
            );
            exchange(&mut replicas, at, &programs.1)?;
        }
        model.wait_for_more(BETWEEN)
    })?;
    wait::until_value(
        "the new machine version",
        || machine_version(&replicas),
        |now| *now == u64::from(NEWEST),
    )?;
    await_snapshots(&replicas)?;
    new_commands.iter().try_for_each(|command| new.run(command.line).map(drop))?;
    println!("machine version {released} refused {} commands that {NEWEST} accepts", new_commands.len());

    the_next_leader_knows_new_runs(&mut replicas)?;
    check_waits(&old)?;
    upgrade_machines(lab, &new, new_option.as_deref(), &new_commands)?;

    tally.release()?;
    let caller = replicas.caller(replicas.leader()?.at);
    for model in [&lasting, &model] {
        model.wait_for_all(&caller, wait::DEADLINE)?;
        model.verdict(&caller, ExpectedExecutions::Once)?.holds(wait::DEADLINE)?;
    }
    print_waits(&model);
    replicas.finish()
}

fn upgrade_machines(
    mut lab: UpgradedLab,
    new: &ReleaseClient<'_>,
    new_option: Option<&str>,
    new_commands: &[VersionedCommand],
) -> Result<()> {
    run_ordinary_jobs(new)?;
    lab.grow_elastic_run(new)?;
    match new_option {
        Some(option) => upgrade_while_runs_wait(&mut lab, new, option)?,
        None => println!("the release knows all job keys"),
    }
    lab.upgrade_all(new)?;
    replace_rented_nodes(new)?;
    for run in new_commands.iter().filter_map(|command| command.run) {
        new.wait_for_state(run, "Completed")?;
    }
    lab.finish(new)
}

fn the_next_leader_knows_new_runs(replicas: &mut Replicas) -> Result<()> {
    let job = json!({
        "name": "owned",
        "job": {"command": "true", "compute": "azureml:busy",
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

fn print_waits(model: &ClientModel) {
    let waits: Vec<Duration> = model.submissions().iter().map(|one| one.waited()).collect();
    let long = waits.iter().filter(|waited| **waited > LONG).count();
    println!(
        "{} submissions, none lost or repeated; {long} took longer than {LONG:.1?}, the slowest {:.3?}",
        waits.len(),
        waits.iter().max().copied().unwrap_or_default()
    );
}
