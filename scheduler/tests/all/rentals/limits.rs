//! Spending limits and budgets, which limit the bill.

use super::*;
use tidegate_scheduler::allowance::{Budget, Period};
use tidegate_scheduler::policy::PoolPolicy;

fn monthly(limit: u64) -> SpendingLimits {
    SpendingLimits { monthly: Some(limit), ..SpendingLimits::default() }
}

/// Runs `hangs` until it has spent the six cents of its pool or account.
fn reach_limit(cluster: &mut ManualCluster) {
    cluster.submit(Submit { pool: Some("spot".into()), ..run("hangs", 1, Need::WholeNode) });
    report_created(cluster, 1);
    for (seconds, stopping) in [(59, 0), (2, 1)] {
        wait(cluster, seconds);
        assert_eq!(cluster.workers[&NodeId(1)].stopping.len(), stopping);
    }
}

#[test]
fn at_a_monthly_limit_the_vms_go_and_runs_resume_when_it_is_raised() {
    for obeys in [true, false] {
        let mut cluster = with_account(SpendingLimits::default());
        let terms = |limit| RentalTerms { limits: monthly(limit), ..RentalTerms::default() };
        apply(&mut cluster, "spot", PRICE, terms(60_000)).unwrap();
        reach_limit(&mut cluster);
        if obeys {
            cluster.end_stopped();
        } else {
            wait(&mut cluster, 131);
        }
        assert_eq!((node_count(&cluster), cluster.executions.len()), (0, 1));

        apply(&mut cluster, "spot", PRICE, terms(1_000_000)).unwrap();
        assert_eq!(cluster.executions.len(), 2);
        cluster.check();
    }
}

#[test]
fn runs_that_an_account_has_stopped_resume_in_the_next_month() {
    let mut cluster = with_account(monthly(60_000));
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    reach_limit(&mut cluster);
    cluster.end_stopped();

    let left = Period::Month.remaining(cluster.moment.wall);
    cluster.advance(left.since(Millis::seconds(5)));
    assert_eq!(node_count(&cluster), 0);
    cluster.advance(Millis::seconds(10));
    assert_eq!(cluster.running().len(), 1);
}

#[test]
fn a_stopped_run_uses_a_fallback_that_has_money_left() {
    let mut cluster = with_account(monthly(60_000));
    cluster.apply_pool(pool("own", 4, 0, 1));
    apply(&mut cluster, "same-account", PRICE, RentalTerms::default()).unwrap();
    let policy = PoolPolicy::default().with_fallbacks(vec!["same-account".into(), "own".into()]);
    let mut settings = pool("spot", 4, 0, 1).with_region("sky".into()).with_policy(policy);
    settings.size.hourly_price_micros = PRICE;
    rent(&mut cluster, RentalCommand::ApplyPool { settings, terms: RentalTerms::default() }).unwrap();
    reach_limit(&mut cluster);
    cluster.end_stopped();
    wait(&mut cluster, 5);

    let state = cluster.core.state();
    let pools = state.nodes().map(|(_, node)| state.pool(node.pool).unwrap().settings.name.as_str());
    assert_eq!((Vec::from_iter(pools), cluster.running().len()), (vec!["own"], 1));
}

#[test]
fn at_a_used_up_budget_no_further_run_starts_and_the_vms_go() {
    let mut cluster = ManualCluster::new();
    let allowance = Some(Allowance { budget: Some(Budget::new(1, Period::Day)), ..Allowance::default() });
    cluster.execute(ClientCommand::SetQuota { key: crate::manual_cluster::quota(None), allowance }).unwrap();
    cluster.apply_pool(pool("main", 4, 2, 2));
    cluster.submit(run("first", 1, vcpu(1)));

    // Eight vCPUs use up the hour in 450 seconds. The idle VM goes then, although the pool has a minimum.
    for (seconds, nodes) in [(449, 2), (2, 1)] {
        wait(&mut cluster, seconds);
        assert_eq!(node_count(&cluster), nodes);
    }
    cluster.submit(run("next", 1, vcpu(1)));
    assert_eq!(cluster.executions.len(), 1, "the VM has room, but no budget");
    let (node, fence) = cluster.attempt_of("first");
    cluster.end(node, fence, End::Succeeded);
    assert_eq!((node_count(&cluster), cluster.executions.len()), (0, 1));
    cluster.check();
}

#[test]
fn a_risen_price_sheds_the_vms_above_the_hourly_limit() {
    let mut cluster = with_account(SpendingLimits { hourly: Some(3 * PRICE), ..SpendingLimits::default() });
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    cluster.submit(run("queue", 20, Need::WholeNode));
    set_spot_price(&mut cluster, 3 * PRICE / 2);
    assert_eq!(cluster.running().len(), 3, "no run is stopped");

    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Succeeded);
    }
    let hourly = cluster.core.state().rentals().account("sky").unwrap().meter.hourly;
    assert_eq!((cluster.running().len(), hourly), (2, 3 * PRICE));
}
