//! A pool remembers the build tools that its VMs lack.

use super::{PRICE, apply, node_count, wait, with_account};
use crate::manual_cluster::{ManualCluster, pool, run};
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::command::{ClientCommand, RentalCommand, RentalTerms, SpendingLimits, Submit};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::job::{RunRepair, RunSetting};
use tidegate_scheduler::message::FromWorker;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::{Input, Outcome, Refusal};

fn send(cluster: &mut ManualCluster, command: ClientCommand) -> Result<Outcome, Refusal> {
    let token = cluster.send(command);
    cluster.sync_all();
    cluster.replies[&token].clone()
}

fn submit_with_image(cluster: &mut ManualCluster, name: &str) -> Result<Outcome, Refusal> {
    let mut job = Submit { pool: Some("spot".into()), ..run(name, 1, Need::WholeNode) };
    job.settings.build_tools = BuildTools::CONTAINERS;
    send(cluster, ClientCommand::Submit(Box::new(job)))
}

#[test]
fn a_pool_whose_vm_lacks_a_tool_refuses_without_renting_until_it_is_applied_again() {
    let mut cluster = with_account(SpendingLimits::default());
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    cluster.automatic = false;
    submit_with_image(&mut cluster, "first").unwrap();
    let join = RentalCommand::Join { node: NodeId(1), key: ContentId([1; 32]), labels: Default::default() };
    send(&mut cluster, ClientCommand::Rental(Box::new(join))).unwrap();
    cluster.boot(NodeId(1));
    cluster
        .step(Input::Worker { node: NodeId(1), message: FromWorker::MissingTools(BuildTools::CONTAINERS) });
    wait(&mut cluster, 2);
    assert_eq!(cluster.core.state().attempts().count(), 1, "the run learns of the lack on its VM");

    let refusal = submit_with_image(&mut cluster, "second").unwrap_err().to_string();
    assert!(refusal.contains("podman or docker, and the VMs of pool spot lack that"), "{refusal}");
    wait(&mut cluster, 2);
    assert_eq!(node_count(&cluster), 1);

    // Nor does a repair move a waiting run there.
    send(&mut cluster, ClientCommand::ApplyPool(Box::new(pool("other", 4, 0, 1)))).unwrap();
    let mut waiting = Submit { pool: Some("other".into()), ..run("waiting", 1, Need::WholeNode) };
    waiting.settings.build_tools = BuildTools::CONTAINERS;
    send(&mut cluster, ClientCommand::Submit(Box::new(waiting))).unwrap();
    let mut repair = RunRepair::default();
    repair.pool = Some("spot".into());
    let settings = vec![RunSetting::Repair(Box::new(repair))];
    let change = ClientCommand::SetRun { workspace: "default".into(), run: "waiting".into(), settings };
    let refusal = send(&mut cluster, change).unwrap_err().to_string();
    assert!(refusal.contains("the VMs of pool spot lack that"), "{refusal}");

    cluster.automatic = true;
    apply(&mut cluster, "spot", PRICE, RentalTerms::default()).unwrap();
    submit_with_image(&mut cluster, "second").unwrap();
}
