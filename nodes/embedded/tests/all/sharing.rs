//! Priorities, quota, preemption and custom sources of nodes.

use crate::support::*;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_embedded::{
    Allowance, BoxError, CallContext, NodeSource, Preemption, Scheduler, WantedNode, Work, WorkPool,
};
use tokio::sync::Notify;

#[tokio::test]
async fn queued_work_starts_by_priority_and_then_by_lowest_team_usage() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).limit(2).start().await?;
    submit_hanging(&scheduler, |work| work.team("busy")).await?;
    let second = submit_hanging(&scheduler, |work| work.team("busy")).await?;
    let mut events = scheduler.events();
    let busy = scheduler.submit(echo(1).team("busy")).await?;
    let quiet = scheduler.submit(echo(2).team("quiet")).await?;
    let urgent = scheduler.submit(echo(3).team("busy").priority(90)).await?;
    assert_eq!(scheduler.status(&urgent).await?.counts.waiting, 1);
    assert!(!scheduler.explain(&urgent).await?.reasons.is_empty());
    scheduler.cancel(&second).await?;
    for id in [urgent, quiet, busy] {
        assert_eq!(next_start(&mut events).await, id);
    }
    Ok(())
}

#[tokio::test]
async fn preempted_work_starts_again() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).start().await?;
    scheduler.apply_pool(WorkPool::new("one", 1).preemption(Preemption::Bands)).await?;
    let low = submit_hanging(&scheduler, |work| work.pool("one").priority(10)).await?;
    assert_eq!(run::<u64>(&scheduler, echo(1).pool("one").priority(90)).await?, 1);
    assert_eq!(scheduler.wait::<u32>(&low).await?, 2);
    Ok(())
}

#[tokio::test]
async fn a_team_borrows_quota_until_its_owner_needs_it() -> Tested {
    let owns_one = Allowance { nominal: 1, ..Allowance::default() };
    let scheduler = with_functions(Scheduler::in_memory())
        .total_vcpu(2)
        .quota("a", owns_one)
        .quota("b", owns_one)
        .pool(WorkPool::new("a", 5).team("a"))
        .pool(WorkPool::new("b", 5).team("b"))
        .start()
        .await?;
    submit_hanging(&scheduler, |work| work.pool("a")).await?;
    submit_hanging(&scheduler, |work| work.pool("a")).await?;
    let third = scheduler.submit(echo(3).pool("a")).await?;
    until_explained(&scheduler, &third, "quota").await;
    assert_eq!(run::<u64>(&scheduler, echo(1).team("b")).await?, 1);
    Ok(())
}

#[derive(Clone, Default)]
struct ListedMachines {
    existing: Arc<Mutex<Vec<String>>>,
    breaks: Arc<Notify>,
}

impl NodeSource for ListedMachines {
    async fn create(&self, node: &WantedNode) -> Result<String, BoxError> {
        assert_ne!(node.pool, "broken", "the image is missing");
        self.existing.lock().unwrap().push(node.id.to_string());
        Ok(format!("host-{}", node.id))
    }

    async fn delete(&self, node: &WantedNode) -> Result<(), BoxError> {
        self.existing.lock().unwrap().retain(|id| *id != node.id.to_string());
        Ok(())
    }

    async fn lost(&self, _: &WantedNode) -> String {
        self.breaks.notified().await;
        "it burns".into()
    }
}

#[tokio::test]
async fn a_node_source_creates_replaces_and_deletes_machines() -> Tested {
    let machines = ListedMachines::default();
    let pool = || WorkPool::new("default", 1).source(machines.clone());
    let scheduler = with_functions(Scheduler::in_memory())
        .function("where", |(): (), call: CallContext| async move { Ok(call.address) })
        .pool(pool())
        .start()
        .await?;
    let id = submit_hanging(&scheduler, |work| work).await?;
    machines.breaks.notify_one();
    assert_eq!(scheduler.wait::<u32>(&id).await?, 2);
    assert_eq!(run::<String>(&scheduler, Work::new("where", ())).await?, "host-n2");
    assert_eq!(*machines.existing.lock().unwrap(), ["n2"]);

    scheduler.apply_pool(pool().idle_time(Duration::ZERO)).await?;
    until(async || machines.existing.lock().unwrap().is_empty()).await;
    submit_hanging(&scheduler, |work| work).await?;
    scheduler.shutdown().await?;
    assert!(machines.existing.lock().unwrap().is_empty());
    Ok(())
}

#[tokio::test]
async fn an_error_of_a_node_source_reaches_the_caller() -> Tested {
    let pool = WorkPool::new("broken", 3).source(ListedMachines::default());
    let scheduler = with_functions(Scheduler::in_memory()).pool(pool).start().await?;
    let id = scheduler.submit(echo(1).array(3)).await?;
    assert_error(scheduler.wait_all::<u64>(&id).await, "the image is missing");
    until_explained(&scheduler, &id, "the image is missing").await;
    Ok(())
}
