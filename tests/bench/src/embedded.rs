//! Empty Rust functions in an embedded scheduler, from their submission to their result: in memory, and on disk.

use std::time::Instant;

use anyhow::{Result, ensure};
use tidegate_embedded::{Scheduler, SchedulerBuilder, Work};
use tokio::task::JoinSet;

use crate::{
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport},
};

/// How many calls run at once.
const LIMIT: u32 = 64;
/// Tasks that each submit a call, wait for its result, and submit the next.
const CALLERS: u32 = 256;
const CALLS_OF_EACH: u32 = 200;
/// Calls whose time is measured on an idle scheduler.
const LONE_CALLS: usize = 500;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Empty Rust functions in an embedded scheduler");
    let runtime = tokio::runtime::Runtime::new()?;
    let folder = tempfile::tempdir()?;
    let (figures, machine) = MachineSpeed::around(|| {
        let mut all = runtime.block_on(figures("embedded_memory", Scheduler::in_memory()))?;
        all.extend(runtime.block_on(figures("embedded_disk", Scheduler::at(folder.path())))?);
        Ok(all)
    })?;
    report.add("embedded", figures, Some(&machine))
}

async fn call(scheduler: &Scheduler) -> Result<()> {
    Ok(scheduler.wait(&scheduler.submit(Work::new("empty", ())).await?).await?)
}

async fn figures(name: &str, builder: SchedulerBuilder) -> Result<Vec<BenchFigure>> {
    let scheduler = builder.function("empty", |(): (), _| async { Ok(()) }).limit(LIMIT).start().await?;
    let calls = CALLERS * CALLS_OF_EACH;
    let started = Instant::now();
    let mut callers = JoinSet::new();
    for scheduler in std::iter::repeat_n(scheduler.clone(), CALLERS as usize) {
        callers.spawn(async move {
            for _ in 0..CALLS_OF_EACH {
                call(&scheduler).await?;
            }
            anyhow::Ok(())
        });
    }
    callers.join_all().await.into_iter().collect::<Result<()>>()?;
    let singles = f64::from(calls) / started.elapsed().as_secs_f64();

    let started = Instant::now();
    let results =
        scheduler.wait_all::<()>(&scheduler.submit(Work::new("empty", ()).array(calls)).await?).await?;
    let array = f64::from(calls) / started.elapsed().as_secs_f64();
    ensure!(results.iter().all(Result::is_ok), "an empty function has failed");

    let mut times = Vec::new();
    for _ in 0..LONE_CALLS {
        let started = Instant::now();
        call(&scheduler).await?;
        times.push(started.elapsed());
    }
    times.sort();
    scheduler.shutdown().await?;
    Ok(vec![
        BenchFigure::new(name, singles, "calls/s").with("callers", CALLERS).with("limit", LIMIT),
        BenchFigure::new(format!("{name}_array"), array, "calls/s").with("limit", LIMIT),
        BenchFigure::new(format!("{name}_one_call_p50"), times[LONE_CALLS / 2].as_secs_f64() * 1e3, "ms"),
    ])
}
