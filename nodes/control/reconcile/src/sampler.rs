//! Takes samples of queues, nodes and attempts. Each controller does so for itself, outside the log.

use crate::error::ReconcileResult;
use crate::services::{Services, run_blocking};
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_controller::{Controller, wall};
use tidegate_history::SampleValues;
use tidegate_scheduler::ids::{Fence, PoolId};
use tidegate_scheduler::{Core, State};
use tidegate_wire::usage::{AttemptUsage, GpuUsage};
use tokio::time::sleep;

pub const OF_POOLS: [&str; 4] = ["queued", "running", "nodes", "vcpu"];
pub const OF_ATTEMPTS: [&str; 4] = ["vcpu", "memory_mib", "gpu_percent", "gpu_memory_mib"];
/// The maximum time between two samples of a pool, in seconds. `ATTEMPT_PAUSE` is the same for an attempt.
pub const POOL_PAUSE: u64 = 60;
pub const ATTEMPT_PAUSE: u64 = 300;

const TICK: Duration = Duration::from_secs(2);
/// The time between two samples of a pool that is changing, in seconds.
const BUSY_POOL_PAUSE: u64 = 10;
/// The target for the number of rows written per second. With many attempts, each is sampled less often to stay at this
/// rate.
const ROWS_A_SECOND: u64 = 200;
const KEPT_SECONDS: u64 = 30 * 86_400;

pub fn pool_series(workspace: Option<&str>, pool: Option<&str>) -> String {
    format!("pools/{}/{}", workspace.unwrap_or_default(), pool.unwrap_or_default().to_ascii_lowercase())
}

pub fn attempt_series(fence: Fence) -> String {
    format!("attempt/{}", fence.0)
}

/// Takes samples periodically until the future is dropped.
pub(crate) async fn keep_sampling(app: &Services, monitor: &LoopMonitor) {
    let mut last = LastSamples::default();
    let mut reconciliation = Reconciliation::new(monitor, None);
    loop {
        sleep(TICK).await;
        reconciliation.attempt(Box::pin(sample(app, &mut last))).await;
    }
}

/// The time of the last sample of each series.
#[derive(Default)]
struct LastSamples {
    pools: BTreeMap<String, (u64, SampleValues)>,
    attempts: BTreeMap<Fence, u64>,
    /// The day on which old samples were last removed.
    cleared: u64,
}

async fn sample(app: &Services, kept: &mut LastSamples) -> ReconcileResult<()> {
    let (state, queues) = app.read(|core| (core.state().fork(), queues(core))).await?;
    let controller = app.controller.clone();
    let store = app.series.clone();
    let mut last = std::mem::take(kept);
    let work = move || {
        let now = wall().0 / 1_000_000;
        let mut samples = last.sample_pools(&state, &queues, now);
        samples.extend(last.sample_attempts(&state, &controller, now));
        if !samples.is_empty() {
            store.add(now, &samples)?;
        }
        let today = now / 86_400;
        if last.cleared != today {
            last.cleared = today;
            store.forget_before(now.saturating_sub(KEPT_SECONDS))?;
        }
        ReconcileResult::Ok(last)
    };
    *kept = run_blocking(work).await?;
    Ok(())
}

fn queues(core: &Core) -> BTreeMap<PoolId, u64> {
    core.state()
        .pools()
        .map(|(id, _)| (id, core.index().queue(id).map_or(0, |queue| queue.waiting())))
        .collect()
}

impl LastSamples {
    /// Returns the samples that are due for each pool, each workspace and the whole cluster.
    fn sample_pools(
        &mut self,
        state: &State,
        queues: &BTreeMap<PoolId, u64>,
        now: u64,
    ) -> Vec<(String, SampleValues)> {
        let mut pools: BTreeMap<PoolId, [u64; 4]> =
            queues.iter().map(|(id, queued)| (*id, [*queued, 0, 0, 0])).collect();
        for (_, node) in state.nodes() {
            if let Some(([_, running, nodes, vcpu], pool)) =
                pools.get_mut(&node.pool).zip(state.pool(node.pool))
            {
                *running += node.attempts.len() as u64;
                *nodes += 1;
                *vcpu += u64::from(node.capacity(pool).vcpu);
            }
        }
        let mut sums: BTreeMap<String, [u64; 4]> = BTreeMap::new();
        for (pool, counts) in
            pools.iter().filter_map(|(id, counts)| Some((&state.pool(*id)?.settings, counts)))
        {
            let workspace = Some(pool.workspace.as_str());
            let name = Some(pool.name.as_str());
            for series in
                [pool_series(workspace, name), pool_series(workspace, None), pool_series(None, None)]
            {
                for (sum, count) in sums.entry(series).or_default().iter_mut().zip(counts) {
                    *sum += count;
                }
            }
        }
        self.pools.retain(|series, _| sums.contains_key(series));
        let mut samples: Vec<_> =
            sums.into_iter().map(|(series, sums)| (series, sums.map(|sum| Some(sum as f64)))).collect();
        samples.retain(|(series, values)| {
            self.pools.get(series).is_none_or(|(at, before)| {
                now.abs_diff(*at) >= if before == values { POOL_PAUSE } else { BUSY_POOL_PAUSE }
            })
        });
        self.pools.extend(samples.iter().map(|(series, values)| (series.clone(), (now, *values))));
        samples
    }

    /// Returns the samples that are due for running attempts. The interval grows with an attempt's age, so that short
    /// and long attempts both have a few hundred samples.
    fn sample_attempts(
        &mut self,
        state: &State,
        controller: &Controller,
        now: u64,
    ) -> Vec<(String, SampleValues)> {
        self.attempts.retain(|fence, _| state.attempt(*fence).is_some());
        let min = self.attempts.len() as u64 / ROWS_A_SECOND;
        let mut samples = Vec::new();
        for (id, node) in state.nodes().filter(|(_, node)| !node.attempts.is_empty()) {
            let Some(sample) = controller.node_sample(id) else { continue };
            for fence in &node.attempts {
                let Some(usage) = sample.attempts.get(&fence.0) else { continue };
                let pause = (usage.cpu_milli.millis / 200_000).max(min).min(ATTEMPT_PAUSE);
                if self.attempts.get(fence).is_none_or(|at| now.abs_diff(*at) >= pause) {
                    self.attempts.insert(*fence, now);
                    samples.push((attempt_series(*fence), readings(usage)));
                }
            }
        }
        samples
    }
}

fn readings(usage: &AttemptUsage) -> SampleValues {
    let of_gpus = |reading: fn(&GpuUsage) -> Option<u64>| {
        let readings: Vec<u64> = usage.gpus.iter().filter_map(reading).collect();
        (!readings.is_empty())
            .then(|| (readings.iter().map(|reading| *reading as f64).sum::<f64>(), readings.len() as f64))
    };
    [
        usage.cpu_milli.latest.map(|milli| milli as f64 / 1000.0),
        usage.memory_mib.latest.map(|mib| mib as f64),
        of_gpus(|gpu| gpu.load_percent.latest).map(|(sum, count)| sum / count),
        of_gpus(|gpu| gpu.memory_mib.latest).map(|(sum, _)| sum),
    ]
}
