//! Jobs a second of a reference policy of the capacity planner on one core, beside AccaSim on the same jobs.

use std::fmt::Write;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use tidegate_planner::Micros;
use tidegate_planner::policies::{Policy, PolicyOptions, replay};
use tidegate_planner::workload::{TraceOptions, Workload, WorkloadJob, read};
use tidegate_tests::find_shared_folder;

use crate::cpu::own_micros;
use crate::python;
use crate::report::{BenchFigure, BenchReport, FigureBound};

const PACKAGE: &str = "accasim==1.1.3";
const CPUS: u32 = 100;
/// How often the log is read and replayed; once is too short to measure.
const TIMES: usize = 20;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("KTH-SP2, a log of 28,481 jobs on 100 processors, replayed on one core");
    let name = "policy_easy";
    let Some(log) = find_shared_folder(name, "data/swf/kth_sp2_raw.swf.gz") else { return Ok(()) };
    let workload = read_log(&log)?;
    let jobs = &workload.jobs;
    let whole = rate(jobs.len(), || {
        simulate(&read_log(&log)?.jobs, Policy::Easy);
        Ok(())
    })?;
    let mut figures = vec![
        BenchFigure::new(name, whole, "jobs/s").with("of", "reading the log, the replay and its figures"),
    ];
    for (name, policy) in [
        ("policy_easy_replay", Policy::Easy),
        ("policy_easy_by_shortest_replay", Policy::EasyByShortest),
        ("policy_conservative_replay", Policy::Conservative),
    ] {
        let rate = rate(jobs.len(), || {
            simulate(jobs, policy);
            Ok(())
        })?;
        figures.push(BenchFigure::new(name, rate, "jobs/s"));
    }
    match accasim(jobs) {
        Ok(other) => {
            figures.push(BenchFigure::new("accasim_easy", other, "jobs/s").with("version", PACKAGE));
            let ratio = BenchFigure::new("policy_easy_vs_accasim", whole / other, "ratio");
            figures.push(ratio.target(FigureBound::AtLeast(100.0)));
        }
        Err(error) => report.skipped("accasim_easy", &format!("{error:#}")),
    }
    report.add(name, figures, None)
}

fn read_log(path: &Path) -> Result<Workload> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok(read(BufReader::new(file), &TraceOptions::default())?)
}

fn simulate(jobs: &[WorkloadJob], policy: Policy) {
    let options = PolicyOptions { cpus: CPUS, warm_up: Micros(0), until: None };
    std::hint::black_box(replay(jobs, policy, &options).figures(jobs));
}

/// Jobs per second of CPU time.
fn rate(jobs: usize, work: impl Fn() -> Result<()>) -> Result<f64> {
    let before = own_micros();
    for _ in 0..TIMES {
        work()?;
    }
    Ok((jobs * TIMES) as f64 * 1e6 / (own_micros() - before) as f64)
}

/// The same for AccaSim, which writes no results here. Its own reader is part of the time.
fn accasim(jobs: &[WorkloadJob]) -> Result<f64> {
    let python = python::install(&[PACKAGE], "accasim")?;
    let folder = tempfile::Builder::new().prefix("tidegate-bench-").tempdir()?;
    let mut text = String::new();
    for (at, job) in jobs.iter().enumerate() {
        let seconds = |time: Micros| time.0 / 1_000_000;
        let submitted = seconds(job.submitted);
        let runs = seconds(job.runs);
        let cpus = job.cpus();
        let limit = job.requested.map_or(-1, |limit| seconds(limit) as i64);
        writeln!(text, "{} {submitted} -1 {runs} {cpus} -1 -1 {cpus} {limit} -1 1 1 1 1 1 -1 -1 -1", at + 1)?;
    }
    let log = folder.path().join("log.swf");
    fs::write(&log, text)?;
    let numbers = python::run(&python, include_str!("accasim_replay.py"), &[&log, folder.path()])?;
    let [seconds, simulated] = numbers[..] else { bail!("unexpected result of AccaSim: {numbers:?}") };
    ensure!(simulated == jobs.len() as f64, "AccaSim simulated {simulated} of {} jobs", jobs.len());
    Ok(simulated / seconds)
}
