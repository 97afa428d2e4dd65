//! The leader is killed or paused repeatedly while 100,000 runs are queued and others are started. Prints how long
//! each fail-over took.

use std::time::{Duration, Instant};

use anyhow::Result;
use tidegate_tests::{
    ExecutionTally, Replicas,
    failover::{Backlog, LeaderFault, fail_over, print_percentiles},
    faults::{ClientModel, ExpectedExecutions},
    wait,
};

const CONTROLLERS: usize = 3;
const RUNS: usize = 100_000;
const NODES: u32 = 2;
/// Number of faults of each kind.
const TIMES: usize = 10;
/// The pool for runs that are submitted during the fail-overs.
const FRONT: &str =
    "{\"type\": \"amlcompute\", \"size\": \"Standard_D2s_v3\", \"min_instances\": 1, \"max_instances\": 1}";

#[test]
fn ten_leader_kills_or_pauses_with_100_000_queued_runs_neither_lose_nor_repeat_runs() -> Result<()> {
    let mut replicas = Replicas::create(CONTROLLERS)?;
    replicas.start_all()?;
    replicas.caller(1).apply_pool("front", &serde_json::from_str(FRONT)?)?;
    let started = Instant::now();
    let mut backlog = Backlog::queue(&replicas, RUNS, NODES)?;
    println!("queued {RUNS} runs in {:.1?}", started.elapsed());

    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let callers = replicas.callers().into_iter().map(|caller| caller.timeout(Duration::from_secs(2)));
    let model =
        ClientModel::new(callers.collect(), tally, "front").pool("front").pause(Duration::from_millis(100));
    model.submit_during(2, || {
        for fault in [LeaderFault::Kill, LeaderFault::Stop] {
            let took = (0..TIMES).map(|_| fail_over(&mut replicas, &mut backlog, fault));
            print_percentiles(fault, &took.collect::<Result<Vec<_>>>()?);
        }
        Ok(())
    })?;

    let caller = replicas.caller(replicas.leader()?.at);
    model.wait_for_all(&caller, wait::DEADLINE)?;
    let verdict = model.verdict(&caller, ExpectedExecutions::Once)?;
    verdict.holds(wait::DEADLINE)?;
    println!(
        "{} submissions were acknowledged during the fail-overs, the slowest after {:.3?}",
        verdict.acknowledged, verdict.longest_wait
    );
    let complete = backlog.demand(&caller, 10)?;
    println!("{complete} runs were executed, each once; all others are still queued");
    replicas.finish()
}
