//! What the table of situations cannot show: dry runs, arrays of which a part runs, and pools that are deleted.

use super::cases::{LONG, whole};
use super::cloud::{FAST, ForecastCloud, ProviderBehaviour, fast};
use crate::manual_cluster::{pool, run};
use tidegate_scheduler::command::{Scheduling, Submit};
use tidegate_scheduler::policy::{PoolPolicy, Serverless};
use tidegate_scheduler::resources::{Need, Tier};
use tidegate_scheduler::time::Millis;

#[test]
fn a_dry_run_predicts_the_fallback_when_an_out_of_stock_pool_retries() {
    let mut cloud = ForecastCloud::new();
    let policy = PoolPolicy::default().with_fallbacks(vec!["main".into()]);
    cloud.pool(fast("main", 4));
    let cheap = ProviderBehaviour { stock: 1, ..FAST }.of(pool("cheap", 4, 0, 4));
    cloud.pool(cheap.with_policy(policy).with_tier(Tier::LowPriority));
    let on_cheap = |name: &str| Submit { pool: Some("cheap".into()), ..whole(name) };
    cloud.submit(on_cheap("a"), 300);
    cloud.seconds(1);
    cloud.submit(on_cheap("b"), 300);
    for waited in [0, 3, 60] {
        cloud.seconds(waited);
        let preview = cloud.dry_run(&on_cheap("mine"));
        assert_eq!((preview.pool.as_str(), preview.price.tier), ("main", Tier::Dedicated), "{preview:?}");
        let latest = preview.advice.range.and_then(|range| range.latest_ms);
        assert!(latest.is_some_and(|latest| latest < 5000), "{:?}", preview.advice.estimate);
    }
    cloud.submit(on_cheap("mine"), LONG);
    cloud.seconds(2);
    let state = cloud.world.core.state();
    let (_, mine) = state.find_run("default", "mine").expect("it was submitted");
    assert_eq!(state.pool(mine.pool).expect("its pool").settings.name, "main");
    assert!(cloud.started.contains_key("mine"));
}

#[test]
fn a_dry_run_on_a_new_cluster_uses_the_providers_boot_time() {
    let mut cloud = ForecastCloud::new();
    cloud.pool(fast("main", 1));
    let preview = cloud.dry_run(&whole("mine"));
    assert_eq!(preview.advice.estimate.and_then(|estimate| estimate.p50_ms), Some(300));
    cloud.submit(whole("mine"), LONG);
    cloud.seconds(1);
    assert!(cloud.started.contains_key("mine"));
}

/// The suggested commands of a dry run end with the submission, or nothing would start.
#[test]
fn dry_run_suggestions_end_with_a_submit_command() {
    let mut cloud = ForecastCloud::new();
    cloud.pool(fast("main", 1));
    cloud.submit(whole("busy"), 300);
    cloud.seconds(1);
    let advice = cloud.dry_run(&whole("mine")).advice;
    assert!(!advice.suggestions.is_empty());
    for suggestion in advice.suggestions {
        assert!(suggestion.commands.last().is_some_and(|last| last.contains("submit")), "{suggestion:?}");
    }
}

#[test]
fn an_array_at_its_element_limit_is_not_reported_as_waiting_for_nodes() {
    let mut cloud = ForecastCloud::new();
    cloud.pool(fast("main", 4));
    let scheduling = Scheduling::default().with_max_concurrent(Some(1));
    cloud.submit(Submit { scheduling, ..run("array", 3, Need::WholeNode) }, 60);
    cloud.seconds(1);
    let reasons: Vec<String> = cloud.explain("array").reasons.iter().map(ToString::to_string).collect();
    assert_eq!(reasons, ["1 of its elements runs, and no more than 1 may at once (`max_concurrent`)"]);
}

#[test]
fn serverless_pools_are_deleted_once_their_runs_are_removed() {
    let mut cloud = ForecastCloud::new();
    let size = fast("main", 1).size;
    let serverless = |tier| Serverless::new(tier, "local", vec![size.clone()]);
    let submit = |name: &str, tier| {
        let scheduling = Scheduling::default()
            .with_serverless(Some(Box::new(serverless(tier))))
            .with_dedicated_after(Some(2));
        Submit { scheduling, ..whole(name) }
    };
    let pools = |cloud: &ForecastCloud| cloud.world.core.state().pools().count();
    cloud.submit(submit("first", Tier::LowPriority), 60);
    assert_eq!(pools(&cloud), 1, "an offer gets its pool when a VM of it is wanted");
    cloud.seconds(3600);
    cloud.submit(submit("second", Tier::Dedicated), 60);
    // Ended runs are kept for 30 days, and can be retried until then.
    cloud.pass(Millis::seconds((29 * 24 + 23) * 3600));
    assert_eq!(pools(&cloud), 2);
    cloud.seconds(3000);
    assert_eq!(pools(&cloud), 1, "the low-priority pool has been empty for 30 days");
    cloud.seconds(3600);
    assert_eq!(pools(&cloud), 0);
    // The next run recreates the pools.
    cloud.submit(submit("third", Tier::Dedicated), 60);
    cloud.seconds(2);
    assert!(cloud.started.contains_key("third"));
    cloud.world.check();
}
