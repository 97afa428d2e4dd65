//! Pipelines of empty steps: the time of a chain, and a wide one whose leader is killed.

pub(crate) mod sweeps;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{ExecutionTally, Replicas, wait};

use crate::{
    job,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::{MeasuredServer, POOL},
};

const CHAIN: usize = 40;
/// The chain and the single runs take turns this often.
const ROUNDS: usize = 5;
const STEPS: usize = 1000;
const WIDTH: usize = 100;
const KILLS: usize = 3;

/// Each step reads the output of the one `width` before it. `salt` keeps all from being reused, but not from the search.
fn pipeline(steps: usize, width: usize, salt: &str, step: &Value) -> Value {
    let mut pipeline = json!({"type": "pipeline"});
    for number in 0..steps {
        let mut step = step.clone();
        step["environment_variables"]["STEP"] = format!("{salt} {number}").into();
        step["outputs"] = json!({"out": {"type": "uri_folder"}});
        if let Some(earlier) = number.checked_sub(width) {
            step["inputs"] = json!({"in": format!("${{{{parent.jobs.s{earlier}.outputs.out}}}}")});
        }
        pipeline["jobs"][format!("s{number}")] = step;
    }
    pipeline
}

pub(crate) fn chain(report: &mut BenchReport) -> Result<()> {
    report.title("A chain of 40 steps of /bin/true, and 40 such runs submitted one after another");
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let connection = server.connect();
    let seconds = |name: String, job: Value| {
        let started = Instant::now();
        connection.post("/runs", &json!({"name": name, "job": job}))?;
        let ended = connection.wait_for_end(&name)?;
        ensure!(ended["state"] == "Completed", "{ended}");
        Ok(started.elapsed())
    };
    let ((mut chains, mut singles), machine) = MachineSpeed::around(|| {
        let mut chains = Vec::new();
        let mut singles = Vec::new();
        let empty = job::smallest("/bin/true");
        for round in 0..ROUNDS {
            let name = format!("chain{round}");
            chains.push(seconds(name.clone(), pipeline(CHAIN, 1, &name, &empty))?);
            let each = (0..CHAIN).map(|number| seconds(format!("single{round}-{number}"), empty.clone()));
            singles.push(each.sum::<Result<Duration>>()?);
        }
        Ok((chains, singles))
    })?;
    let [step, run] = [&mut chains, &mut singles].map(|times| {
        times.sort();
        times[ROUNDS / 2].as_secs_f64() * 1e3 / CHAIN as f64
    });
    let figures = vec![
        BenchFigure::new("pipeline_chain_step", step, "ms"),
        BenchFigure::new("pipeline_chain_single_run", run, "ms"),
        BenchFigure::new("pipeline_chain_vs_single_runs", step / run, "ratio")
            .target(FigureBound::Below(2.0)),
    ];
    report.add("pipeline_chain", figures, Some(&machine))
}

pub(crate) fn failover(report: &mut BenchReport) -> Result<()> {
    report.title("1,000 steps of width 100 on three controllers, whose leader is killed three times");
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    let pool = json!({"type": "amlcompute", "size": "Standard_F64s_v2", "max_instances": 2});
    replicas.caller(0).apply_pool(POOL, &pool)?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let mut step = job::smallest(&ExecutionTally::counted("true"));
    step["environment_variables"] = json!({"TALLY": tally.folder()});
    let (took, machine) = MachineSpeed::around(|| {
        let started = Instant::now();
        let response = replicas
            .caller(0)
            .post("/runs", &json!({"name": "p", "job": pipeline(STEPS, WIDTH, "", &step)}))?;
        ensure!(response.status == 201, "{response:?}");
        for kill in 0..KILLS {
            let step = format!("p-s{}", WIDTH / 2 + kill * STEPS / KILLS);
            wait::until_within(wait::DEADLINE * 5, "a step to begin", || {
                Ok(tally.of(&step, 0)?.started.first().copied())
            })?;
            let leader = replicas.leader()?.at;
            replicas.kill(leader)?;
            replicas.start(leader)?;
            replicas.wait_until_ready(leader)?;
        }
        let ended: Value =
            replicas.caller(replicas.leader()?.at).get("/runs/p/wait?timeout_s=300")?.json()?;
        ensure!(ended["state"] == "Completed", "{ended}");
        Ok(started.elapsed())
    })?;
    let caller = replicas.caller(replicas.leader()?.at);
    ensure!(
        caller.list("/runs?children=true")?.len() == STEPS + 1,
        "a step is missing, or was submitted twice"
    );
    for run in (0..STEPS).map(|number| format!("p-s{number}")) {
        let accepted =
            caller.attempts(&run, 0)?.iter().filter(|attempt| attempt["state"] == "Completed").count();
        let ended = tally.of(&run, 0)?.ended;
        ensure!(
            accepted == 1 && ended.len() == 1,
            "{run} has {accepted} results, and these attempts ended: {ended:?}"
        );
    }
    println!("  each of {STEPS} steps was executed once, and has one accepted result");
    replicas.finish()?;
    report.add(
        "pipeline_failover",
        vec![BenchFigure::new("pipeline_failover", took.as_secs_f64(), "s")],
        Some(&machine),
    )
}
