//! Runs that name no pool: the pools that are created for them, their offers, and their moves to cheaper VMs.

mod choosing;
mod savings;
mod sharing;
mod support;

use crate::manual_cluster::{ManualCluster, limit, pool, run, select, vcpu};
use tidegate_scheduler::command::{AccountTerms, ClientCommand, RentalCommand, Scheduling, Submit};
use tidegate_scheduler::policy::{Scarcity, Serverless};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, Limits, ProviderEvent};

/// A run of 1 vCPU that names no pool. Its VM size is one with this many vCPU, the cheapest first.
fn without_pool(name: &str, sizes: &[u32]) -> Submit {
    let sizes = sizes.iter().map(|vcpu| pool("", *vcpu, 0, 1).size).collect();
    let serverless = Serverless::new(Tier::Dedicated, "local", sizes);
    let scheduling = Scheduling::default().with_serverless(Some(Box::new(serverless)));
    Submit { scheduling, ..run(name, 1, vcpu(1)) }
}

#[test]
fn a_drained_pool_is_chosen_only_if_there_is_no_other() {
    let mut cluster = ManualCluster::new();
    cluster.submit(without_pool("first", &[2]));
    let workspace = "default".to_owned();
    let pool = "serverless-Test_D2".to_owned();
    let drain =
        ClientCommand::DrainPool { workspace: workspace.clone(), pool: pool.clone(), reason: String::new() };
    cluster.execute(drain).expect("the pool can be drained");
    cluster.submit(without_pool("second", &[2, 4]));
    cluster.submit(without_pool("third", &[2]));
    insta::assert_snapshot!(cluster.layout(), @r#"
    n1 Cordoned { with_pool: true, reason: "" } free 1: first
    n2 Ready free 3: second
    waits: third x1
    "#);
    cluster.execute(ClientCommand::ResumePool { workspace, pool }).expect("the pool can be resumed");
    insta::assert_snapshot!(cluster.layout(), @r"
    n1 Ready free 0: first third
    n2 Ready free 3: second
    ");
    cluster.check();
}

/// The run never started, and 300 other runs have ended since it was cancelled.
#[test]
fn a_pool_stays_while_a_run_that_never_started_can_be_retried() {
    let retention = Millis::seconds(24 * 3600);
    let mut cluster = ManualCluster::with(Limits { retention, ..Limits::default() });
    cluster.apply_pool(pool("main", 4, 0, 0));
    cluster.execute(limit(Some(0))).expect("the quota is accepted");
    cluster.advance(retention.after(Millis::seconds(1)));
    let cancel = |cluster: &mut ManualCluster, name: &str| {
        let cancel = ClientCommand::Cancel(select(name, None));
        cluster.execute(cancel).expect("a waiting run can be cancelled");
    };
    cluster.submit(without_pool("first", &[2]));
    cancel(&mut cluster, "first");
    for number in 0..300 {
        let name = format!("other-{number}");
        cluster.submit(run(&name, 1, vcpu(1)));
        cancel(&mut cluster, &name);
    }
    cluster.execute(ClientCommand::Retry(select("first", None))).expect("its pool is still there");
    cluster.check();
}

#[test]
fn a_run_moves_to_another_account_but_not_to_a_size_that_only_suits_other_runs() {
    let mut cluster = ManualCluster::new();
    for account in ["east", "west"] {
        let config = AccountTerms { max_vms: 4, ..AccountTerms::default() };
        let set = RentalCommand::SetAccount {
            account: account.into(),
            terms: config,
            cluster: "c".into(),
            key: vec![1],
        };
        cluster.execute(ClientCommand::Rental(Box::new(set))).unwrap();
    }
    cluster.automatic = false;
    let sizes_of =
        |account: &str, vcpu| Serverless::new(Tier::Dedicated, account, vec![pool("", vcpu, 0, 1).size]);
    // The first run creates the pool without fallbacks, and stays at the head of its queue.
    for (name, other_accounts) in [("fixed", vec![]), ("flexible", vec![sizes_of("west", 4)])] {
        let mut job = run(name, 1, vcpu(1));
        job.scheduling.serverless = Some(Box::new(sizes_of("east", 2)));
        job.settings.other_accounts = other_accounts;
        cluster.send(ClientCommand::Submit(Box::new(job)));
        cluster.sync_all();
    }
    let (node, _) = cluster.core.state().nodes().next().unwrap();
    let event = ProviderEvent::Refused { scarce: Scarcity::Stock, reason: "sold out".into() };
    cluster.step(Input::Provider { node, event });
    cluster.sync_all();
    let state = cluster.core.state();
    let account_of = |name| {
        let (_, run) = state.find_run("default", name).unwrap();
        state.pool(run.pool).unwrap().settings.region.as_str()
    };
    assert_eq!(["fixed", "flexible"].map(account_of), ["east", "west"]);
    cluster.check();
}
