//! Results, errors, keys and cancellation of function calls.

use crate::support::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidegate_embedded::{CallContext, Ending, Scheduler, Work, WorkEvent, WorkFailure};
use tokio::sync::{Barrier, Notify};

#[tokio::test]
async fn errors_panics_and_time_limits_are_retried_and_reach_the_caller() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory())
        .function("fails", |until: u32, call: CallContext| async move {
            if call.attempt < until {
                Err(format!("attempt {}", call.attempt).into())
            } else {
                Ok(call.attempt)
            }
        })
        .function("panics", |list: Vec<u32>, _| async move { Ok(*list.first().expect("no first")) })
        .blocking_function("large", |size: usize, _| Ok("x".repeat(size)))
        .start()
        .await?;
    assert_eq!(
        run::<u32>(&scheduler, Work::new("fails", 3).retries(2).retry_pause(Duration::from_millis(1)))
            .await?,
        3
    );
    let id = scheduler.submit(Work::new("fails", 3).retries(1).retry_pause(Duration::ZERO)).await?;
    assert_eq!(failure(&scheduler, &id).await, WorkFailure::Error("attempt 2".into()));
    let id = scheduler.submit(Work::new("panics", Vec::<u32>::new())).await?;
    assert_eq!(failure(&scheduler, &id).await, WorkFailure::Panicked("no first".into()));
    let id = scheduler.submit(Work::new("first-hangs", ()).time_limit(Duration::from_millis(1))).await?;
    assert_eq!(failure(&scheduler, &id).await, WorkFailure::TimedOut);
    assert_error(run::<String>(&scheduler, Work::new("large", 2 << 20)).await, "return its address");
    Ok(scheduler.health()?)
}

#[tokio::test]
async fn api_misuse_is_refused_with_an_actionable_message() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).start().await?;
    assert_error(scheduler.submit(Work::new("ecoh", 1)).await, "no function `ecoh`");
    assert_error(
        scheduler.submit(Work::new("echo", "one")).await,
        "cannot take the argument: it is no `u64`",
    );
    assert_error(scheduler.submit(Work::new("echo", "x".repeat(70_000))).await, "pass its address");
    assert_error(scheduler.submit(echo(1).gpus(1)).await, "needs 1 GPU");
    assert_error(scheduler.submit(echo(1).pool("other")).await, "add one with `pool`");
    assert_error(scheduler.wait::<u64>(&"nothing".into()).await, "there is no work nothing");
    assert_error(run::<String>(&scheduler, echo(1)).await, "String");
    assert_error(run::<u64>(&scheduler, echo(1).array(2)).await, "wait_all");
    assert_error(scheduler.submit(echo(1).array(0)).await, "0 calls");
    assert_error(scheduler.submit(echo(1).key("a/b")).await, "not a usable key");
    assert_error(scheduler.submit(echo(1).after(&"nothing".into())).await, "there is no work nothing");
    assert_error(scheduler.retry(&scheduler.submit(echo(1)).await?).await, "no call of work");
    assert_error(scheduler.replace_replica(9).await, "no replica 9");
    assert_error(scheduler.replace_replica(1).await, "still runs");
    assert_error(with_functions(with_functions(Scheduler::in_memory())).start().await, "twice");
    assert_error(Scheduler::in_memory().quota("a b", Default::default()).start().await, "not a usable team");
    scheduler.shutdown().await?;
    assert_error(scheduler.submit(echo(1)).await, "shut down");
    assert_error(scheduler.health(), "shut down");
    Ok(())
}

#[tokio::test]
async fn held_work_waits_for_release_and_its_key_prevents_duplicates() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).start().await?;
    let mut events = scheduler.events();
    let id = scheduler.submit(echo(7).key("order-7").held()).await?;
    assert_eq!(scheduler.submit(echo(7).key("order-7").held()).await?, id);
    assert_error(scheduler.submit(echo(8).key("order-7")).await, "choose another key");
    assert_eq!(scheduler.explain(&id).await?.to_string(), "it is held; `release` lets it start");
    assert!(scheduler.release(&id).await?);
    assert_eq!(scheduler.wait::<u64>(&id).await?, 7);
    assert!(!scheduler.release(&id).await?, "it has ended");
    scheduler.shutdown().await?;
    let mut seen = Vec::new();
    while let Some(event) = events.next().await {
        if !matches!(event, WorkEvent::Node { .. }) {
            seen.push(event);
        }
    }
    use WorkEvent::{Ended, Started, Submitted};
    assert!(
        matches!(seen[..], [Submitted { .. }, Started { .. }, Ended { ending: Ending::Completed, .. }]),
        "{seen:?}"
    );
    Ok(())
}

#[tokio::test]
async fn ended_work_is_not_silently_skipped_and_can_be_resubmitted_or_retried() -> Tested {
    let scheduler = with_functions(Scheduler::in_memory()).start().await?;
    let invoice = || scheduler.submit(echo(7).key("invoice").held());
    let id = invoice().await?;
    scheduler.cancel(&id).await?;
    invoice().await?;
    assert_error(scheduler.release(&id).await, "was cancelled");
    scheduler.forget(&id).await?;
    invoice().await?;
    assert!(scheduler.release(&id).await?);
    assert_eq!(scheduler.wait::<u64>(&id).await?, 7);

    let id = scheduler.submit(Work::new("first-fails", ())).await?;
    assert_eq!(failure(&scheduler, &id).await, WorkFailure::Error("first".into()));
    scheduler.retry(&id).await?;
    assert_eq!(scheduler.wait::<u32>(&id).await?, 2);
    Ok(())
}

#[tokio::test]
async fn cancellation_completes_only_after_the_function_has_ended() -> Tested {
    let started = Arc::new(Notify::new());
    let has_ended = Arc::new(AtomicBool::new(false));
    let start_signal = started.clone();
    let end_flag = has_ended.clone();
    let blocks = move |(): (), call: CallContext| {
        start_signal.notify_one();
        tokio::runtime::Handle::current().block_on(call.stopping());
        end_flag.store(call.is_stopping(), Ordering::SeqCst);
        Ok(7)
    };
    let scheduler =
        with_functions(Scheduler::in_memory()).blocking_function("blocks", blocks).limit(2).start().await?;
    let blocking = scheduler.submit(Work::new("blocks", ())).await?;
    let running = submit_hanging(&scheduler, |work| work).await?;
    let dependent = scheduler.submit(echo(1).after(&running)).await?;
    started.notified().await;
    assert!(scheduler.cancel(&blocking).await? && scheduler.cancel(&running).await?);
    for id in [&blocking, &running] {
        assert_eq!(failure(&scheduler, id).await, WorkFailure::Canceled);
        assert!(has_ended.load(Ordering::SeqCst));
    }
    assert_error(scheduler.submit(echo(1).after(&running)).await, "`retry` that first");
    assert_eq!(failure(&scheduler, &dependent).await, WorkFailure::Dependency(running));
    let late = scheduler.submit(Work::new("blocks", ()).time_limit(Duration::from_millis(1))).await?;
    assert_eq!(failure(&scheduler, &late).await, WorkFailure::TimedOut);
    Ok(())
}

#[tokio::test]
async fn arrays_report_errors_per_element_and_gangs_restart_as_a_whole() -> Tested {
    let all = Arc::new(Barrier::new(3));
    let scheduler = Scheduler::in_memory()
        .function("even", |(): (), call: CallContext| async move {
            if call.index.is_multiple_of(2) { Ok(call.index) } else { Err("odd".into()) }
        })
        .function("meets", move |(): (), call: CallContext| {
            let all = all.clone();
            async move {
                all.wait().await;
                if (call.index, call.attempt) == (1, 1) { Err("once".into()) } else { Ok(call.attempt) }
            }
        })
        .function("one-fails", |(): (), call: CallContext| async move {
            if call.index == 0 {
                std::future::pending::<()>().await;
            }
            Err::<(), _>("no".into())
        })
        .limit(3)
        .start()
        .await?;
    let values = async |work| -> Result<Vec<Option<u32>>, tidegate_embedded::BoxError> {
        let id = scheduler.submit(work).await?;
        Ok(scheduler.wait_all(&id).await?.into_iter().map(Result::ok).collect())
    };
    assert_eq!(
        values(Work::new("meets", ()).gang(3).retries(1).retry_pause(Duration::from_millis(1))).await?,
        [Some(2); 3]
    );
    assert_eq!(values(Work::new("even", ()).array(4)).await?, [Some(0), None, Some(2), None]);
    assert_eq!(values(Work::new("even", ()).gang(2).array(5)).await?.len(), 5, "`array` overrides `gang`");

    let id = scheduler.submit(Work::new("one-fails", ()).key("pair").gang(2)).await?;
    let errors =
        scheduler.wait_all::<()>(&id).await?.into_iter().map(|result| result.unwrap_err().to_string());
    assert_eq!(
        errors.collect::<Vec<_>>(),
        [
            "call 0 of work pair was stopped, because call 1 of its gang has failed",
            "call 1 of work pair failed: no"
        ]
    );
    Ok(())
}

#[test]
fn a_missing_or_shut_down_tokio_runtime_is_an_error() -> Tested {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let outside = std::pin::pin!(Scheduler::in_memory().start()).poll(&mut context);
    assert!(matches!(outside, std::task::Poll::Ready(Err(_))), "{outside:?}");

    let first = tokio::runtime::Runtime::new()?;
    let second = tokio::runtime::Runtime::new()?;
    let scheduler = first.block_on(with_functions(Scheduler::in_memory()).start())?;
    assert_eq!(second.block_on(run::<u64>(&scheduler, echo(1)))?, 1);
    drop(first);
    assert_error(scheduler.health(), "tokio runtime");
    assert_error(second.block_on(scheduler.stopped()), "tokio runtime");
    assert_error(second.block_on(scheduler.submit(echo(1))), "tokio runtime");
    Ok(())
}
