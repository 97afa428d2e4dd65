//! VMs that their cloud ends because of what their runs use.

use super::*;
use tidegate_scheduler::event::What;
use tidegate_scheduler::rental::VmEnd;
use tidegate_scheduler::resources::Resources;

/// Ends the VM of a running run, and returns why the run was given up, if it was.
fn end_vm(overuse: Option<&str>) -> Option<String> {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit(&mut cluster, "train", 1, Need::WholeNode);
    report_created(&mut cluster, 1);
    cluster.boot(NodeId(1));
    cluster.run_effects();
    cluster.sync_all();
    assert_eq!(cluster.running().len(), 1);
    let pool = RentingPool { zones: Vec::new(), boot_timeout: Millis::NEVER, is_one_zone: false };
    let pools = [(PoolId(1), pool)].into();
    let mut reconciler = Reconciler::new(Pacing::every(Millis::seconds(5)));
    reconciler.step(Millis(0), cluster.core.state(), &pools);
    let vm = ListedVm {
        id: "i-1".into(),
        node: NodeId(1),
        state: VmState::Stopped,
        zone: String::new(),
        address: String::new(),
        notice: None,
        end: overuse.map(|message| VmEnd::Storage(message.to_owned())),
        unbilled_for: None,
    };
    reconciler.answer(Millis(0), CloudAnswer::Listed(Ok(vec![vm])));
    for (node, event) in reconciler.step(Millis(0), cluster.core.state(), &pools).events {
        provider_reports(&mut cluster, node.0, event);
    }
    cluster.check();
    cluster.events.drain(..).find_map(|event| match event.what {
        What::Abandoned { reason, .. } => Some(reason),
        _ => None,
    })
}

#[test]
fn a_run_that_exceeds_its_vms_resources_fails_with_the_clouds_message() {
    assert_eq!(end_vm(None), None);
    let reason = end_vm(Some("the volume exceeds 1Gi")).unwrap();
    assert_eq!(reason, "VM i-1 was ended for what its runs used: the volume exceeds 1Gi");
}

/// Lets a VM with `runs` run out of memory, while its agent suspects the first `suspects` of them. Returns the reasons of
/// those that have failed.
fn exhaust_vm(runs: usize, suspects: usize) -> Vec<String> {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    for number in 0..runs {
        submit(
            &mut cluster,
            &format!("train{number}"),
            1,
            Need::Part(Resources { vcpu: 1, memory_mib: 100, gpu_milli: 0 }),
        );
    }
    report_created(&mut cluster, 1);
    cluster.boot(NodeId(1));
    cluster.run_effects();
    cluster.sync_all();
    assert_eq!(cluster.running().len(), runs);

    let suspects = cluster.core.state().attempts().map(|(fence, _)| fence).take(suspects).collect();
    provider_reports(
        &mut cluster,
        1,
        ProviderEvent::OutOfMemory { reason: "VM i-1 ran out of memory".into(), suspects },
    );
    cluster.check();
    assert_eq!(cluster.core.state().attempts().count(), 0);
    let to_reason = |what| if let What::Abandoned { reason, .. } = what { Some(reason) } else { None };
    cluster.events.drain(..).filter_map(|event| to_reason(event.what)).collect()
}

#[test]
fn a_vm_that_runs_out_of_memory_fails_only_the_runs_that_took_it() {
    let reason = "out of memory: it may use 100 MiB, and VM i-1 ran out of memory";
    assert_eq!(exhaust_vm(1, 0), [reason]);
    assert_eq!(exhaust_vm(2, 1), [reason]);
    assert!(exhaust_vm(2, 0).is_empty());
}
