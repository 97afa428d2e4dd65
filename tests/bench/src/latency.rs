//! Start latency: from just before a submission to the first instruction of its command, on an idle node.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use tidegate_tests::percentile;

use crate::{
    connection::Connection,
    job,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
};

/// Number of submissions.
const SAMPLES: u64 = 200;
/// Idle time before and after each submission. Asking for the end at once would disturb the measurement.
const PAUSE: Duration = Duration::from_millis(30);

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("From the submission to the command's first instruction, on an idle node, 200 times");
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let stamp = stamp_program(&server)?;
    let stamps = server.file("stamps");
    let command = format!("{} {}", stamp.display(), stamps.display());
    let connection = server.connect();

    let (floor, machine) = MachineSpeed::around(|| samples(&stamps, |_| spawn(&stamp, &stamps)))?;
    report.add("spawn_to_start", figures("spawn_to_start", floor, None), Some(&machine))?;

    let (over_connection, machine) = MachineSpeed::around(|| {
        samples(&stamps, |number| {
            let name = format!("connection-{number}");
            let run = json!({ "name": name, "job": distinct(&command, number) });
            let started = now();
            connection.post("/runs", &run)?;
            thread::sleep(PAUSE);
            ensure_completed(&connection, &name)?;
            Ok(started)
        })
    })?;
    let name = "submit_to_start_connection";
    report.add(name, figures(name, over_connection, Some(2.0)), Some(&machine))?;

    let (by_cli, machine) = MachineSpeed::around(|| {
        samples(&stamps, |number| {
            let name = format!("cli-{number}");
            let file = server.file("job.json");
            fs::write(&file, distinct(&command, number).to_string())?;
            let mut submit = server.cluster.command();
            submit.args(["submit", "--name", &name]).arg(&file);
            let started = now();
            let output = submit.output().context("cannot start tidegate")?;
            ensure!(
                output.status.success(),
                "the submission failed: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            thread::sleep(PAUSE);
            ensure_completed(&connection, &name)?;
            Ok(started)
        })
    })?;
    report.add("submit_to_start_cli", figures("submit_to_start_cli", by_cli, Some(5.0)), Some(&machine))
}

/// A job with a unique body, so that the node cannot have cached it.
fn distinct(command: &str, number: u64) -> Value {
    let mut job = job::smallest(command);
    job["tags"] = json!({ "sample": number.to_string() });
    job
}

pub(crate) fn ensure_completed(connection: &Connection, name: &str) -> Result<()> {
    let ended = connection.wait_for_end(name)?;
    ensure!(ended["state"] == "Completed", "the run did not complete: {ended}");
    Ok(())
}

/// Milliseconds from the time that `submit` returns, just before the submission, until the time that
/// the command writes.
fn samples(stamps: &Path, mut submit: impl FnMut(u64) -> Result<u64>) -> Result<Vec<f64>> {
    let known = || fs::read(stamps).map_or(0, |bytes| bytes.len());
    let mut all = Vec::new();
    for number in 0..SAMPLES {
        thread::sleep(PAUSE);
        let before = known();
        let started = submit(number)?;
        let bytes = fs::read(stamps).context("the command has written no start time")?;
        let [stamp] = bytes[before..].as_chunks::<8>().0 else {
            anyhow::bail!("expected one start time of eight bytes, got {:?}", &bytes[before..])
        };
        all.push((u64::from_le_bytes(*stamp) - started) as f64 / 1e6);
    }
    Ok(all)
}

/// The lower limit: spawns the same command directly.
fn spawn(stamp: &Path, stamps: &Path) -> Result<u64> {
    let mut command = Command::new(stamp);
    command.arg(stamps);
    let started = now();
    ensure!(command.status()?.success(), "the command that writes its start time failed");
    Ok(started)
}

fn figures(name: &str, mut samples: Vec<f64>, target: Option<f64>) -> Vec<BenchFigure> {
    let figure = |share: usize, samples: &mut [f64]| {
        BenchFigure::new(format!("{name}_p{share}"), percentile(samples, share), "ms")
            .with("samples", samples.len())
    };
    let median = figure(50, &mut samples);
    let tail = figure(99, &mut samples);
    let median = match target {
        Some(max) => median.target(FigureBound::Below(max)),
        None => median,
    };
    vec![median, tail]
}

/// The machine's monotonic clock in nanoseconds, which the measured command also reads.
fn now() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}

/// Writes the command, which was compiled with this program, to the server's temporary folder.
pub(crate) fn stamp_program(server: &MeasuredServer) -> Result<PathBuf> {
    const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/stamp"));
    let path = server.file("stamp");
    fs::write(&path, PROGRAM)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
