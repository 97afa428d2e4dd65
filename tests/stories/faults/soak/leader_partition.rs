//! The leader is cut off ten times while 100,000 runs are queued and others are started.

use std::time::Instant;

use anyhow::Result;
use tidegate_tests::failover::{Backlog, LeaderFault, fail_over, print_percentiles};

use crate::faults::{NODES, controllers};

const RUNS: usize = 100_000;
const TIMES: usize = 10;

#[test]
fn ten_leader_partitions_with_100_000_queued_runs_neither_lose_nor_repeat_runs() -> Result<()> {
    let Some(mut replicas) = controllers("cutting_off_the_leader_ten_times")? else { return Ok(()) };
    replicas.start_all()?;
    let started = Instant::now();
    let mut backlog = Backlog::queue(&replicas, RUNS, u32::try_from(NODES)?)?;
    println!("queued {RUNS} runs in {:.1?}", started.elapsed());
    let took = (0..TIMES).map(|_| fail_over(&mut replicas, &mut backlog, LeaderFault::Cut));
    print_percentiles(LeaderFault::Cut, &took.collect::<Result<Vec<_>>>()?);
    let complete = backlog.demand(&replicas.caller(replicas.leader()?.at), 10)?;
    println!("{complete} runs were executed, each once; all others are still queued");
    replicas.finish()
}
