//! 5,000 agents of one controller: its memory and CPU time for each, and a restart with all of them.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_tests::{
    light_agents::{JoinedMachines, LightAgents},
    wait,
};

use crate::{
    cpu::{ProcessCpu, resident_bytes},
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
};

const AGENTS: usize = 5_000;
const POOL: &str = "lab";
/// How long the cost of heartbeats is measured.
const SPAN: Duration = Duration::from_secs(30);
/// Time limit for all agents to connect.
const CONNECTED: Duration = Duration::from_secs(300);

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("5,000 agents connected to one controller, each with a run");
    let mut server = MeasuredServer::start()?;
    let before = resident_bytes(server.pid()?)?;
    let (figures, machine) = MachineSpeed::around(|| {
        let machines = JoinedMachines::join(&server.cluster, POOL, AGENTS)?;
        let agents = LightAgents::start(machines)?;
        let started = Instant::now();
        wait_for_ready(&server, "idle")?;
        let connected = started.elapsed();
        let idle = heartbeats(&server)?;
        let resident = resident_bytes(server.pid()?)?;

        let job = json!({
            "command": "train", "compute": format!("azureml:{POOL}"),
            "resources": { "cpus": 1 },
        });
        server.connect().post("/runs", &json!({ "name": "all", "job": job, "count": AGENTS }))?;
        wait_for_ready(&server, "running")?;
        let busy = heartbeats(&server)?;

        server.cluster.kill_controller()?;
        let started = Instant::now();
        server.cluster.restart()?;
        server.enter()?;
        wait::until_within(CONNECTED, "all agents to connect again", || {
            Ok((agents.links() >= 2 * AGENTS).then_some(()))
        })?;
        wait_for_ready(&server, "running")?;
        let again = started.elapsed();
        // Waits long enough that, if the controller wrongly considered a machine lost, its run would be started a
        // second time.
        thread::sleep(SPAN);
        wait_for_ready(&server, "running")?;
        let repeated = agents.attempts() - AGENTS;

        let figure =
            |name: &str, value: f64, unit| BenchFigure::new(format!("agents_5000_{name}"), value, unit);
        let each = |bytes: u64| bytes as f64 / 1024.0 / AGENTS as f64;
        Ok(vec![
            figure("memory", each(resident - before.min(resident)), "KiB/agent")
                .target(FigureBound::Below(200.0)),
            figure("cpu", idle, "% of a core")
                .target(FigureBound::Below(100.0))
                .with("heartbeats_per_second", AGENTS),
            figure("cpu_with_runs", busy, "% of a core").target(FigureBound::Below(100.0)),
            figure("connected", connected.as_secs_f64() * 1e3, "ms"),
            figure("connected_after_restart", again.as_secs_f64() * 1e3, "ms"),
            figure("falsely_lost", repeated as f64, "agents").target(FigureBound::Below(1.0)),
        ])
    })?;
    report.add("agents_5000", figures, Some(&machine))
}

/// Waits until all nodes of the pool are in this state.
fn wait_for_ready(server: &MeasuredServer, state: &str) -> Result<()> {
    let connection = server.connect();
    let path = format!("/pools/{POOL}");
    wait::until_within(CONNECTED, &format!("all nodes to be {state}"), || {
        Ok((connection.get(&path)?["nodes"][state] == AGENTS).then_some(()))
    })
}

/// The CPU time of the controller while nothing happens but heartbeats, in percent of a core.
fn heartbeats(server: &MeasuredServer) -> Result<f64> {
    let started = Instant::now();
    let before = ProcessCpu::read(server.pid()?)?.own;
    thread::sleep(SPAN);
    let used = ProcessCpu::read(server.pid()?)?.own - before;
    ensure!(started.elapsed() >= SPAN, "the clock jumped");
    Ok(used as f64 / started.elapsed().as_micros() as f64 * 100.0)
}
