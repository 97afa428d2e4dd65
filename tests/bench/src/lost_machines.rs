//! From the loss of a machine until its run has started on another one, while other programs keep the processors busy.
//! Every second machine loses its power, and the others are cut off.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidegate_tests::{
    failover::DurationPercentiles,
    hosts::TestMachine,
    lab::{Lab, LabPlan},
};

use crate::{
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
};

const LOST_AFTER: u64 = 5;
/// Their machines are never lost, so a second attempt would show that one was given up although it works.
const KEPT: [&str; 2] = ["kept-0", "kept-1"];
/// Enough for the runs that stay, those of lost machines, and their next attempts.
const WORKERS: [&str; 8] = ["w1", "w2", "w3", "w4", "w5", "w6", "w7", "w8"];
const AT_ONCE: usize = 3;
const TIMES: usize = 50;
/// Target for the 99th percentile, in milliseconds.
const TARGET: f64 = 8_000.0;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("The loss of a machine, 50 times, with `lost_after` 5 s and busy processors");
    let plan =
        LabPlan { controllers: &["c1"], workers: &WORKERS, lost_after: LOST_AFTER, ..LabPlan::default() };
    let Some(lab) = Lab::start("lost_machines", plan)? else {
        report.skipped("lost_machines", "machines cannot be made here");
        return Ok(());
    };
    let lasting = lab.journal().until_released("kept");
    for run in KEPT {
        lab.submit(run, &lasting, json!({}))?;
        lab.wait_for_attempt(run, 0, 1)?;
    }
    let client = lab.client()?;
    let cpus = std::thread::available_parallelism()?.get();
    for _ in 0..cpus {
        client.spawn("while :; do :; done")?;
    }
    let (took, machine) = MachineSpeed::around(|| {
        let mut took = Vec::new();
        while took.len() < TIMES {
            took.extend(lose_some(&lab, took.len())?);
        }
        Ok(took)
    })?;
    let mut falsely_lost = 0;
    for run in KEPT {
        falsely_lost += lab.journal().attempts(run, 0)?.len() - 1;
    }
    lab.journal().release("kept")?;
    lab.check_all_runs()?;
    lab.finish();

    let DurationPercentiles { p50, p99, max } = DurationPercentiles::of(took.iter().copied());
    let figure = |part: &str, value: Duration| {
        BenchFigure::new(format!("lost_machine_{part}"), value.as_secs_f64() * 1e3, "ms")
            .with("samples", took.len())
    };
    let figures = vec![
        figure("p50", p50),
        figure("p99", p99).target(FigureBound::Below(TARGET)),
        figure("max", max),
        BenchFigure::new("machines_falsely_lost", falsely_lost as f64, "machines")
            .target(FigureBound::Below(1.0)),
    ];
    report.add("lost_machines", figures, Some(&machine))
}

/// Loses the machines of a few new runs, and brings them back once all runs have started elsewhere. Returns how long each
/// start took.
fn lose_some(lab: &Lab, first: usize) -> Result<Vec<Duration>> {
    let names: Vec<String> = (first..first + AT_ONCE).map(|number| format!("lost-{number}")).collect();
    let body = lab.journal().until_released(&format!("after-{first}"));
    for name in &names {
        lab.submit(name, &body, json!({}))?;
    }
    let machines: Vec<&TestMachine> =
        names.iter().map(|name| lab.wait_for_attempt(name, 0, 1)).collect::<Result<_>>()?;
    let mut lost: Vec<(&TestMachine, f64)> = Vec::new();
    for (at, machine) in machines.into_iter().enumerate() {
        let now = uptime()?;
        match at % 2 {
            0 => machine.lose_power()?,
            _ => lab.machines().cut_off(machine.name())?,
        }
        lost.push((machine, now));
    }
    let mut took = Vec::new();
    for (name, (machine, lost_at)) in names.iter().zip(&lost) {
        let next = lab.wait_for_attempt(name, 0, 2)?;
        ensure!(next.name() != machine.name(), "{name} started again on the lost machine");
        let attempts = lab.journal().attempts(name, 0)?;
        let second = attempts.iter().find(|attempt| attempt.attempt == 2).context("it has begun")?;
        took.push(Duration::from_secs_f64((second.started_at - lost_at).max(0.0)));
    }
    lab.journal().release(&format!("after-{first}"))?;
    for (machine, _) in lost {
        lab.bring_back(machine.name())?;
    }
    lab.wait_until_ready(&WORKERS)?;
    Ok(took)
}

/// Seconds since this machine has booted, as in the journal of the attempts.
fn uptime() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    text.split(' ').next().and_then(|first| first.parse().ok()).context("unexpected content of /proc/uptime")
}
