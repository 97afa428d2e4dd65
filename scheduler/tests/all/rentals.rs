//! Pools of rented VMs: what they cost, their limits in money, and VMs that do not join.

mod announcements;
mod build_tools;
mod clocks;
mod deletions;
mod kept_quota;
mod ledger;
mod limits;
mod lookups;
mod one_zone;
mod overuse;
mod zones;

use crate::manual_cluster::{ManualCluster, pool, run, vcpu};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::{
    AccountTerms, ClientCommand, CloudLimit, QuotaKey, RentalCommand, RentalTerms, Scheduling,
    SpendingLimits, Submit,
};
use tidegate_scheduler::ids::{ContentId, NodeId, PoolId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::rental::{
    CallFailure, CloudAnswer, CloudCall, FailureKind, ListedVm, Pacing, Reconciler, RentingPool, VmState,
};
use tidegate_scheduler::resources::{Need, Tier};
use tidegate_scheduler::state::costs::CostParts;
use tidegate_scheduler::state::rentals::SpendingKind;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, Outcome, ProviderEvent, Refusal};

/// $3.60 an hour is a tenth of a cent a second.
const PRICE: u64 = 3_600_000;

fn rent(cluster: &mut ManualCluster, command: RentalCommand) -> Result<Outcome, Refusal> {
    cluster.execute(ClientCommand::Rental(Box::new(command)))
}

fn with_account(limits: SpendingLimits) -> ManualCluster {
    let mut cluster = ManualCluster::new();
    let config = AccountTerms { location: "here".into(), limits, max_vms: 4, ..AccountTerms::default() };
    let account =
        RentalCommand::SetAccount { account: "sky".into(), terms: config, cluster: "c".into(), key: vec![1] };
    rent(&mut cluster, account).unwrap();
    cluster
}

fn apply(
    cluster: &mut ManualCluster,
    name: &str,
    price: u64,
    config: RentalTerms,
) -> Result<Outcome, Refusal> {
    let mut settings = pool(name, 4, 0, 9).with_region("sky".into()).with_tier(Tier::LowPriority);
    settings.size.hourly_price_micros = price;
    rent(cluster, RentalCommand::ApplyPool { settings, terms: config })
}

fn provider_reports(cluster: &mut ManualCluster, node: u64, event: ProviderEvent) {
    cluster.step(Input::Provider { node: NodeId(node), event });
    cluster.sync_all();
}

fn report_created(cluster: &mut ManualCluster, node: u64) {
    provider_reports(cluster, node, ProviderEvent::Created { vm: format!("i-{node}"), ago: Millis::NEVER });
}

/// Submits without booting a node.
fn submit(cluster: &mut ManualCluster, name: &str, count: u32, need: Need) {
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(run(name, count, need))));
    cluster.sync_all();
}

fn submit_gang(cluster: &mut ManualCluster, members: u32) {
    let scheduling = Scheduling::default().with_gang(Some(Gang::default()));
    cluster.automatic = false;
    cluster.send(ClientCommand::Submit(Box::new(Submit {
        scheduling,
        ..run("gang", members, Need::WholeNode)
    })));
    cluster.sync_all();
}

fn set_spot_price(cluster: &mut ManualCluster, price: u64) {
    rent(cluster, RentalCommand::SetPrice { pool: PoolId(1), price }).unwrap();
}

fn wait(cluster: &mut ManualCluster, seconds: u64) {
    for _ in 0..seconds {
        cluster.advance(Millis::seconds(1));
        cluster.sync_all();
    }
}

fn node_count(cluster: &ManualCluster) -> usize {
    cluster.core.state().nodes().count()
}

#[test]
fn cost_categories_add_up_to_the_vms_billed_time() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "half", 1, vcpu(2));
    report_created(&mut cluster, 1);
    wait(&mut cluster, 100);
    cluster.boot(NodeId(1));
    cluster.run_effects();
    cluster.sync_all();
    wait(&mut cluster, 200);
    let (node, fence) = cluster.attempt_of("half");
    cluster
        .step(Input::Worker { node, message: FromWorker::Checkpoint { fence, content: ContentId([1; 32]) } });
    cluster.sync_all();
    wait(&mut cluster, 40);
    provider_reports(&mut cluster, 1, ProviderEvent::Evicted { notice: Millis(0) });
    wait(&mut cluster, 10);
    provider_reports(&mut cluster, 1, ProviderEvent::Gone);
    wait(&mut cluster, 50);

    let ledger = cluster.core.state().ledger_at(cluster.moment.wall);
    let mut all = CostParts::default();
    ledger.days().for_each(|(_, _, parts)| all += parts);
    // In tenths of a cent: boot is 100 s, work is half of 200 s, lost work is half of 40 s, and idle is the other
    // halves plus 10 s until the VM was gone.
    let tenths =
        |parts: CostParts| [parts.boot, parts.work, parts.lost, parts.idle].map(|nanos| nanos / 1_000_000);
    assert_eq!((tenths(all), all.vm_micros), ([100, 100, 20, 130], 350_000_000));
    assert_eq!(ledger.runs().map(|(_, parts)| tenths(parts)).collect::<Vec<_>>(), [[0, 100, 20, 0]]);
    let account = cluster.core.state().rentals().account("sky").unwrap();
    assert_eq!(account.meter.month(cluster.moment.wall), 350_000);
}

#[test]
fn pool_and_account_spending_limits_cap_the_number_of_vms() {
    let hourly = |vms: u64| SpendingLimits { hourly: Some(vms * PRICE + 1), ..SpendingLimits::default() };
    for (of_account, of_pool, vms, kind) in
        [(3, 2, 2, SpendingKind::Hourly), (3, 9, 3, SpendingKind::Hourly), (9, 9, 4, SpendingKind::Vms)]
    {
        let mut cluster = with_account(hourly(of_account));
        let config = RentalTerms { limits: hourly(of_pool), ..RentalTerms::default() };
        assert!(
            apply(&mut cluster, "free", 0, config.clone())
                .unwrap_err()
                .to_string()
                .contains("has no low_priority price")
        );
        apply(&mut cluster, "spot", PRICE, config).unwrap();
        cluster.submit(run("many", 9, Need::WholeNode));
        let headroom = cluster.core.state().spending_room(PoolId(1), cluster.moment.wall).unwrap();
        assert_eq!((node_count(&cluster), headroom.vms, headroom.kind), (vms, 0, kind));
    }
}

#[test]
fn a_vm_token_is_bound_to_one_key_and_a_silent_spot_vm_counts_as_evicted() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    let join = |cluster: &mut ManualCluster, key: u8| {
        let join =
            RentalCommand::Join { node: NodeId(1), key: ContentId([key; 32]), labels: Default::default() };
        let token = cluster.send(ClientCommand::Rental(Box::new(join)));
        cluster.sync_all();
        cluster.replies[&token].is_ok()
    };
    assert_eq!([1, 2, 1].map(|key| join(&mut cluster, key)), [true, false, true]);
    cluster.boot(NodeId(1));
    cluster.sync_all();
    cluster.workers.clear();
    wait(&mut cluster, 62);
    let state = cluster.core.state();
    assert_eq!(state.pool(PoolId(1)).unwrap().evictions, 1);
    assert!(cluster.releasing.contains(&NodeId(1)), "unlike a machine it does not return");
}

#[test]
fn a_new_image_is_probed_with_one_vm_and_failed_boots_back_off() {
    let mut cluster = with_account(SpendingLimits::default());
    let image = |image: &str| RentalTerms { image: image.into(), ..RentalTerms::default() };
    apply(&mut cluster, "spot", PRICE, image("old")).unwrap();
    cluster.submit(run("first", 1, Need::WholeNode));
    apply(&mut cluster, "spot", PRICE, image("new")).unwrap();
    submit(&mut cluster, "more", 3, Need::WholeNode);
    let mut seen = Vec::new();
    for node in 2..7 {
        let state = cluster.core.state();
        assert_eq!(node_count(&cluster), 2);
        let image = state.rentals().vm(NodeId(node)).unwrap().image.clone();
        report_created(&mut cluster, node);
        provider_reports(&mut cluster, node, ProviderEvent::Failed { reason: "no network".into() });
        provider_reports(&mut cluster, node, ProviderEvent::Gone);
        let state = cluster.core.state();
        let pause = state.pool(PoolId(1)).unwrap().retry_at.since(state.now()).0 / 1000;
        seen.push(format!("{image} {pause}"));
        wait(&mut cluster, pause + 1);
    }
    assert_eq!(seen, ["new 1", "old 2", "old 4", "old 60", "old 120"]);
}

#[test]
fn the_lower_of_the_cloud_and_operator_quotas_applies() {
    let mut cluster = with_account(SpendingLimits::default());
    let key = QuotaKey::new("sky", Tier::Dedicated);
    let import = |cluster: &mut ManualCluster, vcpu| {
        let limits = vec![CloudLimit { family: None, tier: Tier::Dedicated, vcpu }];
        rent(cluster, RentalCommand::ImportQuota { account: "sky".into(), limits, is_refresh: vcpu != 64 })
            .unwrap();
        cluster.core.state().quota().allowance(&key).unwrap().most().unwrap()
    };
    assert_eq!([64, 128].map(|vcpu| import(&mut cluster, vcpu)), [64, 128]);
    cluster
        .execute(ClientCommand::SetQuota { key: key.clone(), allowance: Some(Allowance::limited(8)) })
        .unwrap();
    assert_eq!([256, 64, 8, 4, 2, 48].map(|vcpu| import(&mut cluster, vcpu)), [8, 8, 8, 4, 2, 8]);
}

#[test]
fn a_recreated_pool_keeps_its_spending() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    report_created(&mut cluster, 1);
    wait(&mut cluster, 10);
    cluster.automatic = true;
    cluster
        .execute(ClientCommand::DeletePool { workspace: "default".into(), pool: "spot".into(), force: true })
        .unwrap();
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    assert_eq!(
        cluster.core.state().rentals().pool(PoolId(2)).unwrap().meter.month(cluster.moment.wall),
        10_000
    );
}

#[test]
fn orphaned_vms_are_deleted_but_a_later_leaders_vms_are_kept() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    cluster.automatic = true;
    let delete = ClientCommand::DeletePool { workspace: "default".into(), pool: "spot".into(), force: true };
    cluster.execute(delete).unwrap();
    assert_eq!(node_count(&cluster), 0);
    let mut reconciler = Reconciler::new(Pacing::every(Millis::seconds(5)));
    let step = |reconciler: &mut Reconciler| {
        reconciler.step(Millis(0), cluster.core.state(), &Default::default()).calls
    };
    assert_eq!(step(&mut reconciler), [CloudCall::List { with_leftovers: true }]);
    let vm = |node| ListedVm {
        id: format!("i-{node}"),
        node: NodeId(node),
        state: VmState::Live,
        zone: String::new(),
        address: String::new(),
        notice: None,
        end: None,
        unbilled_for: None,
    };
    reconciler.answer(Millis(0), CloudAnswer::Listed(Ok(vec![vm(1), vm(2)])));
    assert_eq!(step(&mut reconciler), [CloudCall::Delete { vm: "i-1".into() }]);
}

#[test]
fn a_stale_listing_does_not_prevent_a_retry_in_the_next_zone() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    let renting = RentingPool {
        zones: vec!["a".into(), "b".into()],
        boot_timeout: Millis::seconds(600),
        is_one_zone: false,
    };
    let pools = [(PoolId(1), renting)].into();
    let node = NodeId(1);
    let later = Millis::seconds(5);
    let mut reconciler = Reconciler::new(Pacing::every(later));
    let step = |reconciler: &mut Reconciler, now| reconciler.step(now, cluster.core.state(), &pools);
    let create = |zone: &str| CloudCall::Create { node, zone: zone.into() };
    step(&mut reconciler, Millis(0));
    reconciler.answer(Millis(0), CloudAnswer::Listed(Ok(Vec::new())));
    assert_eq!(step(&mut reconciler, Millis(0)).calls, [create("a")]);
    assert_eq!(step(&mut reconciler, later).calls, [CloudCall::List { with_leftovers: false }]);
    // The list call and both responses have the same timestamp.
    let result = Err(CallFailure { kind: FailureKind::StockOut, message: "no host".into() });
    reconciler.answer(later, CloudAnswer::Created { node, result });
    let failed = ListedVm {
        id: "i-1".into(),
        node,
        state: VmState::Live,
        zone: "a".into(),
        address: String::new(),
        notice: None,
        end: None,
        unbilled_for: None,
    };
    reconciler.answer(later, CloudAnswer::Listed(Ok(vec![failed])));
    let next = step(&mut reconciler, later);
    assert_eq!((next.calls, next.events), (vec![create("b")], Vec::new()));
}

#[test]
fn a_not_found_response_for_a_new_vm_is_ignored_even_after_a_listing() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    let renting =
        RentingPool { zones: vec!["a".into()], boot_timeout: Millis::seconds(600), is_one_zone: false };
    let pools = [(PoolId(1), renting)].into();
    let node = NodeId(1);
    let poll = Millis::seconds(5);
    let mut reconciler = Reconciler::new(Pacing::every(poll));
    reconciler.step(Millis(0), cluster.core.state(), &pools);
    reconciler.answer(Millis(0), CloudAnswer::Listed(Ok(Vec::new())));
    reconciler.step(Millis(0), cluster.core.state(), &pools);
    let vm = ListedVm {
        id: "i-1".into(),
        node,
        state: VmState::Live,
        zone: "a".into(),
        address: String::new(),
        notice: None,
        end: None,
        unbilled_for: None,
    };
    reconciler.answer(Millis(0), CloudAnswer::Created { node, result: Ok(vm.clone()) });
    let delete = ClientCommand::DeletePool { workspace: "default".into(), pool: "spot".into(), force: true };
    cluster.send(delete);
    cluster.sync_all();

    let step = |reconciler: &mut Reconciler, now| reconciler.step(now, cluster.core.state(), &pools);
    let delete = CloudCall::Delete { vm: vm.id.clone() };
    assert_eq!(
        step(&mut reconciler, poll).calls,
        [CloudCall::List { with_leftovers: false }, delete.clone()]
    );
    reconciler.answer(poll, CloudAnswer::Listed(Ok(vec![vm.clone()])));
    reconciler.answer(poll, CloudAnswer::Deleted { vm: vm.id.clone(), result: Ok(true) });
    let later = Millis::seconds(15);
    let next = step(&mut reconciler, later);
    assert!(next.calls.contains(&delete) && !next.events.contains(&(node, ProviderEvent::Gone)), "{next:?}");
    reconciler.answer(later, CloudAnswer::Deleted { vm: vm.id, result: Ok(true) });
    reconciler.answer(later, CloudAnswer::Listed(Ok(Vec::new())));
    assert_eq!(step(&mut reconciler, later).events, [(node, ProviderEvent::Gone)]);
}
