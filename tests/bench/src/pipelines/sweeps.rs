//! The rate of a sweep of empty trials, against that of an array.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    job,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
    throughput::RUNS,
};

pub(crate) fn grid(report: &mut BenchReport) -> Result<()> {
    report.title("A grid of 10,000 trials of /bin/true, and an array of as many, on one node with 64 vCPUs");
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let connection = server.connect();
    let rate = |name: &str, request: Value| {
        let started = Instant::now();
        connection.post("/runs", &request)?;
        let ended = connection.wait_for_end(name)?;
        ensure!(ended["state"] == "Completed", "{ended}");
        Ok(RUNS as f64 / started.elapsed().as_secs_f64())
    };
    let mut sweep = job::smallest("/bin/true");
    sweep["trial"] = json!({"command": sweep.as_object_mut().and_then(|job| job.remove("command"))});
    sweep["search_space"] = json!({"n": {"type": "randint", "upper": RUNS}});
    sweep["sampling_algorithm"] = "grid".into();
    sweep["type"] = "sweep".into();
    let ((array, trials), machine) = MachineSpeed::around(|| {
        let array =
            rate("array", json!({"name": "array", "job": job::smallest("/bin/true"), "count": RUNS}))?;
        Ok((array, rate("sweep", json!({"name": "sweep", "job": sweep}))?))
    })?;
    let figures = vec![
        BenchFigure::new("sweep_10000", trials, "trials/s"),
        BenchFigure::new("sweep_10000_vs_array", trials / array, "ratio").target(FigureBound::AtLeast(0.5)),
    ];
    report.add("sweep_10000", figures, Some(&machine))
}
