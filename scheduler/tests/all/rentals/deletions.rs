//! Deletions that a cloud confirms falsely, or that take long.

use super::*;

/// A cluster whose only VM was released, with its reconciler.
struct ReleasedVm {
    cluster: ManualCluster,
    reconciler: Reconciler,
}

impl ReleasedVm {
    fn new() -> ReleasedVm {
        let mut cluster = with_account(SpendingLimits::default());
        apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
        submit(&mut cluster, "train", 1, Need::WholeNode);
        report_created(&mut cluster, 1);
        cluster.send(ClientCommand::DeletePool {
            workspace: "default".into(),
            pool: "spot".into(),
            force: true,
        });
        cluster.sync_all();
        ReleasedVm { cluster, reconciler: Reconciler::new(Pacing::every(Millis::seconds(5))) }
    }

    /// Plays a cloud that lists the VM in this state, and answers deletions with `reports_gone`. Returns their number.
    fn play(&mut self, seconds: u64, listed: Option<VmState>, reports_gone: bool) -> usize {
        let pools =
            [(PoolId(1), RentingPool { zones: Vec::new(), boot_timeout: Millis::NEVER, is_one_zone: false })]
                .into();
        let vm = |state| ListedVm {
            id: "i-1".into(),
            node: NodeId(1),
            state,
            zone: String::new(),
            address: String::new(),
            notice: None,
            end: None,
            unbilled_for: None,
        };
        let mut deletions = 0;
        for _ in 0..seconds {
            let now = self.cluster.core.cluster_now();
            let step = self.reconciler.step(now, self.cluster.core.state(), &pools);
            for call in step.calls {
                let response = match call {
                    CloudCall::Delete { vm } => {
                        deletions += 1;
                        CloudAnswer::Deleted { vm, result: Ok(reports_gone) }
                    }
                    CloudCall::Describe { vm: id } => {
                        CloudAnswer::Described { vm: id, result: Ok(listed.map(vm)) }
                    }
                    _ => CloudAnswer::Listed(Ok(listed.map(vm).into_iter().collect())),
                };
                self.reconciler.answer(now, response);
            }
            for (node, event) in step.events {
                provider_reports(&mut self.cluster, node.0, event);
            }
            wait(&mut self.cluster, 1);
        }
        deletions
    }

    fn counted_vms(&self) -> u32 {
        self.cluster.core.state().rentals().account("sky").unwrap().meter.vms
    }
}

#[test]
fn a_deleted_vm_that_is_listed_again_is_redeleted_counted_and_reported() {
    let mut released = ReleasedVm::new();
    assert_eq!(released.play(330, Some(VmState::Live), true), 33);
    assert_eq!(released.counted_vms(), 1);
    assert!(released.reconciler.problem().unwrap().starts_with("i-1 is still listed"));
    released.play(10, None, true);
    assert_eq!((released.counted_vms(), released.reconciler.problem()), (0, None));

    // Even a listing that confirmed the deletion may have been wrong.
    assert!(released.play(360, Some(VmState::Live), true) > 1);
    assert!(released.reconciler.problem().unwrap().starts_with("i-1 is still listed"));
}

#[test]
fn a_terminating_vm_is_not_counted_and_slow_deletions_are_reported() {
    for (state, counted) in [(VmState::Live, 1), (VmState::Ending, 0)] {
        let mut released = ReleasedVm::new();
        released.play(890, Some(state), false);
        assert_eq!((released.counted_vms(), released.reconciler.problem()), (counted, None));
        released.play(20, Some(state), false);
        let problem = released.reconciler.problem().unwrap();
        assert!(problem.starts_with("the deletion of i-1 has not finished within 15 min"), "{problem}");
    }
}
