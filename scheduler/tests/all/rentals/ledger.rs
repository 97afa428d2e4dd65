//! What the ledger records beyond work, boots and idle time: prices that change, savings, and VMs rented in vain.

use super::*;
use tidegate_scheduler::policy::Scarcity;

/// A tenth of a cent, which a VM costs in a second, in the ledger's unit.
const SECOND: u64 = 1_000_000;

fn sum_ledger(cluster: &ManualCluster) -> CostParts {
    let mut all = CostParts::default();
    cluster.core.state().ledger_at(cluster.moment.wall).days().for_each(|(_, _, parts)| all += parts);
    all
}

fn find_month_cost(cluster: &ManualCluster) -> u64 {
    cluster.core.state().rentals().account("sky").unwrap().meter.month(cluster.moment.wall) * 1000
}

fn with_spot_pool() -> ManualCluster {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    cluster
}

#[test]
fn a_spot_vm_counts_at_its_present_price_and_saves_against_the_dedicated_one() {
    let mut cluster = with_spot_pool();
    rent(&mut cluster, RentalCommand::SetDedicatedPrice { pool: PoolId(1), price: 4 * PRICE }).unwrap();
    cluster.submit(run("half", 1, vcpu(2)));
    report_created(&mut cluster, 1);
    wait(&mut cluster, 10);
    set_spot_price(&mut cluster, 3 * PRICE);
    wait(&mut cluster, 10);

    let all = sum_ledger(&cluster);
    assert_eq!([all.work + all.idle, find_month_cost(&cluster)], [40 * SECOND; 2]);
    let (_, of_run) = cluster.core.state().ledger_at(cluster.moment.wall).runs().next().unwrap();
    assert_eq!([all, of_run].map(|parts| parts.spot_saving as u64), [40 * SECOND, 20 * SECOND]);
}

#[test]
fn a_vm_costs_nothing_after_the_end_that_its_cloud_reports() {
    let mut cluster = with_spot_pool();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    report_created(&mut cluster, 1);
    wait(&mut cluster, 30);

    let renting = RentingPool { zones: Vec::new(), boot_timeout: Millis::NEVER, is_one_zone: false };
    let pools = [(PoolId(1), renting)].into();
    let now = cluster.core.cluster_now();
    let mut reconciler = Reconciler::new(Pacing::every(Millis::seconds(5)));
    reconciler.step(now, cluster.core.state(), &pools);
    let evicted = ListedVm {
        state: VmState::Gone,
        end: Some(tidegate_scheduler::rental::VmEnd::Evicted),
        unbilled_for: Some(Millis::seconds(12)),
        ..one_zone::live_vm(1, "")
    };
    reconciler.answer(now, CloudAnswer::Listed(Ok(vec![evicted])));
    for (node, event) in reconciler.step(now, cluster.core.state(), &pools).events {
        provider_reports(&mut cluster, node.0, event);
    }
    wait(&mut cluster, 10);
    provider_reports(&mut cluster, 1, ProviderEvent::Gone);

    let all = sum_ledger(&cluster);
    assert_eq!([all.boot, all.failed_boots, find_month_cost(&cluster)], [18 * SECOND; 3]);
}

#[test]
fn the_vms_of_a_gang_that_does_not_start_are_marked() {
    let mut cluster = with_spot_pool();
    submit_gang(&mut cluster, 2);
    report_created(&mut cluster, 1);
    wait(&mut cluster, 20);
    provider_reports(
        &mut cluster,
        2,
        ProviderEvent::Refused { scarce: Scarcity::Stock, reason: "none".into() },
    );
    wait(&mut cluster, 5);
    provider_reports(&mut cluster, 1, ProviderEvent::Gone);

    let all = sum_ledger(&cluster);
    assert_eq!([all.boot, all.unstarted_gangs, all.failed_boots], [25 * SECOND, 25 * SECOND, 0]);
}

#[test]
fn a_merge_saves_the_price_of_the_emptied_vm_while_its_run_goes_on() {
    let mut cluster = with_spot_pool();
    let mut moves = run("moves", 1, vcpu(2));
    moves.settings.resumes = Some(true);
    for submit in [moves, run("ends", 1, vcpu(2)), run("stays", 1, vcpu(2))] {
        cluster.submit(submit);
    }
    (1..=2).for_each(|node| report_created(&mut cluster, node));
    let (node, fence) = cluster.attempt_of("ends");
    cluster.end(node, fence, End::Succeeded);

    let (node, fence) = cluster.attempt_of("moves");
    for save in 1..=10 {
        wait(&mut cluster, 300);
        let message = FromWorker::Checkpoint { fence, content: ContentId([save; 32]) };
        cluster.step(Input::Worker { node, message });
        if !cluster.workers[&node].stopping.is_empty() {
            break;
        }
    }
    wait(&mut cluster, 5);
    assert_eq!(sum_ledger(&cluster).merge_saving, 0, "the run has not left its VM");

    cluster.end_stopped();
    assert_eq!(cluster.attempt_of("moves").0, NodeId(2));
    wait(&mut cluster, 200);
    assert_eq!(sum_ledger(&cluster).merge_saving, 200 * SECOND);
}
