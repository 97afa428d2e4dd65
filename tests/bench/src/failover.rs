//! Fail-over times: from a fault of the leader until the next leader has started a command, while 100,000 runs are
//! queued and others are started. The leader is killed, paused and cut off.

use std::time::Duration;

use anyhow::Result;
use tidegate_tests::{
    Replicas,
    failover::{Backlog, DurationPercentiles, FailoverTimes, LeaderFault, fail_over},
    faults::NetworkHosts,
};

use crate::{
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
};

const CONTROLLERS: usize = 3;
const NODES: usize = 5;
/// Large enough that 100,000 runs are still queued at the end, although some are executed all the time.
const RUNS: usize = 150_000;
/// Number of faults of each kind.
const TIMES: usize = 100;
/// At the end, the record of one in this many completed runs is checked.
const ONE_IN: usize = 50;
/// Target for the 99th percentile, in milliseconds.
const TARGET: f64 = 1_500.0;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Fail-over of three controllers with 100,000 runs queued, 100 times for each kind of fault");
    let hosts = NetworkHosts::new("failover", CONTROLLERS + NODES)?;
    let (mut replicas, faults) = match hosts {
        Some(hosts) => (
            Replicas::in_hosts(hosts, CONTROLLERS)?,
            &[LeaderFault::Kill, LeaderFault::Stop, LeaderFault::Cut][..],
        ),
        None => (Replicas::create(CONTROLLERS)?, &[LeaderFault::Kill, LeaderFault::Stop][..]),
    };
    replicas.start_all()?;
    let mut backlog = Backlog::queue(&replicas, RUNS, u32::try_from(NODES)?)?;
    let mut all = Vec::new();
    let mut last = None;
    for fault in faults {
        let (took, machine) = MachineSpeed::around(|| {
            let took = (0..TIMES).map(|_| fail_over(&mut replicas, &mut backlog, *fault));
            took.collect::<Result<Vec<_>>>()
        })?;
        let queued = replicas.status(replicas.leader()?.at)?["queued_elements"].clone();
        all.extend(
            figures(*fault, &took)
                .into_iter()
                .map(|figure| figure.with("still_queued", queued.clone()).with("machine", machine.context())),
        );
        last = Some(machine);
    }
    // A fast fail-over that loses or repeats runs would be worthless.
    let complete = backlog.demand(&replicas.caller(replicas.leader()?.at), ONE_IN)?;
    println!("  {complete} runs were executed, each once; none of {RUNS} was lost");
    replicas.finish()?;
    report.add("failover", all, last.as_ref())
}

fn figures(fault: LeaderFault, took: &[FailoverTimes]) -> Vec<BenchFigure> {
    let name = match fault {
        LeaderFault::Kill => "sigkill",
        LeaderFault::Stop => "sigstop",
        LeaderFault::Cut => "cut",
    };
    let figure = |part: &str, value: Duration| {
        BenchFigure::new(format!("failover_{name}_{part}"), value.as_secs_f64() * 1e3, "ms")
            .with("samples", took.len())
    };
    let started = DurationPercentiles::of(took.iter().map(|one| one.started));
    let leads = DurationPercentiles::of(took.iter().map(|one| one.leads));
    vec![
        figure("p50", started.p50),
        figure("p99", started.p99).target(FigureBound::Below(TARGET)),
        figure("max", started.max),
        figure("leads_p50", leads.p50),
        figure("leads_p99", leads.p99),
        figure("leads_max", leads.max),
    ]
}
