//! Forecasts, work that can never start, and deadlocks of nested work.

use crate::support::*;
use std::sync::{Arc, OnceLock};
use tidegate_embedded::tidegate_scheduler::time::Millis;
use tidegate_embedded::{Allowance, BoxError, Scheduler, SchedulerBuilder, Work, WorkPool};

#[tokio::test]
async fn work_that_can_never_start_is_refused_or_fails_its_waiters() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory())
        .limit(2)
        .total_vcpu(3)
        .pool(WorkPool::new("closed", 0))
        .pool(WorkPool::new("large", 2).vcpu(4))
        .start()
        .await?;
    assert_error(scheduler.submit(echo(1).gang(3)).await, "whose limit is 2");
    assert_error(scheduler.submit(echo(1).pool("closed")).await, "whose limit is 0");
    assert_error(scheduler.submit(echo(1).pool("large")).await, "beyond the quota of pool large");
    let id = scheduler.submit(echo(1).gang(2).held()).await?;
    scheduler.set_quota(None, Some(Allowance::limited(1))).await?;
    scheduler.release(&id).await?;
    assert_error(scheduler.wait_all::<u64>(&id).await, "beyond the quota");
    until_explained(&scheduler, &id, "it cannot start").await;
    Ok(())
}

#[tokio::test]
async fn forecast_estimates_a_start_time_but_explain_does_not() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).limit(1).start().await?;
    let timed =
        |work: Work| work.scheduling(|scheduling| scheduling.expected_time = Some(Millis::seconds(600)));
    let first = submit_hanging(&scheduler, timed).await?;
    let id = scheduler.submit(echo(1)).await?;
    let why = scheduler.explain(&id).await?.to_string();
    assert!(why.contains("its limit of 1") && !why.contains("should start"), "{why}");
    assert!(scheduler.forecast(&id).await?.start().is_some_and(|start| start.contains("should start")));
    assert_eq!(scheduler.explain(&first).await?.to_string(), "it runs");
    Ok(())
}

/// Adds `nests` and `blocks`, which wait for as many levels of work below them as their argument says, in the pool that it names.
pub(crate) async fn start_with_nesting(builder: SchedulerBuilder) -> Result<Scheduler, BoxError> {
    let own = Arc::new(OnceLock::<Scheduler>::new());
    let shared = own.clone();
    let nests = move |(levels, pool): (u32, String)| {
        let scheduler = shared.get().expect("it has started").clone();
        async move {
            let Some(below) = levels.checked_sub(1) else { return Ok(0) };
            Ok(run::<u32>(&scheduler, Work::new("nests", (below, &pool)).pool(pool)).await? + 1)
        }
    };
    let blocks = nests.clone();
    let scheduler = builder
        .function("nests", move |argument, _| nests(argument))
        .blocking_function("blocks", move |argument, _| {
            tokio::runtime::Handle::current().block_on(blocks(argument))
        })
        .start()
        .await?;
    Ok(own.get_or_init(|| scheduler).clone())
}

#[tokio::test]
async fn waiting_for_nested_work_that_can_never_be_placed_is_an_error() -> Tested {
    let scheduler = start_with_nesting(Scheduler::in_memory().limit(2)).await?;
    assert_eq!(run::<u32>(&scheduler, Work::new("nests", (1, "default"))).await?, 1);
    assert_error(run::<u32>(&scheduler, Work::new("nests", (2, "default"))).await, "can never end");

    let scheduler =
        start_with_nesting(Scheduler::in_memory().limit(1).pool(WorkPool::new("other", 1))).await?;
    assert_error(run::<u32>(&scheduler, Work::new("blocks", (1, "default"))).await, "can never end");
    assert_eq!(run::<u32>(&scheduler, Work::new("blocks", (1, "other"))).await?, 1);

    let scheduler =
        start_with_nesting(Scheduler::in_memory().limit(1).pool(WorkPool::new("other", 1)).total_vcpu(1))
            .await?;
    assert_error(run::<u32>(&scheduler, Work::new("nests", (1, "other"))).await, "can never end");
    Ok(())
}
