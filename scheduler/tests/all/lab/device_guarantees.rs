//! Guarantees and limits that stand for devices, with their share of the node.

use super::support::list_places;
use super::{A100, build_job, complete, count_running, create_lab, list_attempts, set_quota, settle, submit};
use crate::manual_cluster::{ManualCluster, pool, run};
use std::collections::BTreeSet;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::{ClientCommand, RunLimits};
use tidegate_scheduler::forecast::{Fork, IndexedFork, reasons};
use tidegate_scheduler::job::{Scheduling, Submit};
use tidegate_scheduler::policy::{Gang, Topology};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};

/// Returns a server with 32 CPUs and eight GPUs, of which nlp and vision each own four.
fn create_divided_lab() -> ManualCluster {
    let mut cluster = create_lab(&[(8, A100)]);
    for team in ["nlp", "vision"] {
        let allowance = Allowance { nominal: 4, ..Allowance::default() };
        set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Team(team.into()), allowance);
    }
    cluster
}

fn build_sized(name: &str, owner: &str, vcpu: u32, gpu_milli: u32) -> Submit {
    let mut job = build_job(name, owner, 0);
    job.need = Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli });
    job
}

fn explain(cluster: &ManualCluster, name: &str) -> String {
    let (id, _) = cluster.core.state().find_run("default", name).unwrap();
    let found = reasons(&mut IndexedFork::around(Fork::of(&cluster.core), id), id);
    Vec::from_iter(found.iter().map(ToString::to_string)).join("\n")
}

#[test]
fn an_owner_reclaims_the_cpus_of_its_gpus() {
    for (guest_milli, owner_vcpu, winner) in [
        (0, 16, "owner"),
        // The other team's GPU is its own, but the CPUs of the other seven are not.
        (1000, 16, "owner"),
        // Four GPUs come with 16 CPUs.
        (0, 17, "guest"),
    ] {
        let mut cluster = create_divided_lab();
        let mut guest = build_sized("guest", "ben@vision", 32, guest_milli);
        guest.scheduling.protected = true;
        submit(&mut cluster, guest);
        submit(&mut cluster, build_sized("owner", "ann@nlp", owner_vcpu, 4000));
        settle(&mut cluster);

        assert_eq!(list_attempts(&cluster, false), [winner], "{guest_milli} {owner_vcpu}");
        assert!(cluster.executions.len() <= 2, "the runs stop each other in turn");
        if winner == "guest" {
            assert!(explain(&cluster, "owner").contains("the guarantee of team nlp covers only that share"));
        }
    }
}

#[test]
fn an_owner_reclaims_a_whole_server_from_a_run_with_one_cpu() {
    let mut cluster = create_lab(&[(4, A100)]);
    let allowance = Allowance { nominal: 4, ..Allowance::default() };
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Team("nlp".into()), allowance);
    submit(&mut cluster, build_sized("guest", "ben", 1, 0));

    let mut owner = build_job("owner", "ann@nlp", 0);
    owner.need = Need::WholeNode;
    submit(&mut cluster, owner);
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["owner"]);
}

#[test]
fn fractions_count_as_the_devices_that_they_occupy() {
    for (gpu_milli, count, left) in [(600, 6, 4), (350, 10, 8), (500, 8, 8)] {
        let mut cluster = create_divided_lab();
        let mut parts = build_sized("parts", "ann@nlp", 0, gpu_milli);
        parts.count = count;
        parts.scheduling.protected = true;
        submit(&mut cluster, parts);
        submit(&mut cluster, build_job("owner", "cem@vision", 4));
        settle(&mut cluster);

        assert_eq!(count_running(&cluster, "parts"), left, "{gpu_milli}");
        assert_eq!(count_running(&cluster, "owner"), 1);
        assert!(
            cluster.executions.len() <= count as usize + 3,
            "two parts at most restart beside their own team"
        );
    }
}

#[test]
fn an_owner_reclaims_a_slot_of_its_workspace_from_a_borrower() {
    let mut cluster = create_divided_lab();
    let limits = RunLimits::default().with_max_running(Some(2));
    cluster.execute(ClientCommand::SetWorkspace { workspace: "default".into(), limits }).unwrap();
    submit(&mut cluster, build_job("other-owner", "cem@vision", 1));
    submit(&mut cluster, build_job("guest", "ben", 1));

    for name in ["first", "second"] {
        submit(&mut cluster, build_job(name, "ann@nlp", 1));
    }
    settle(&mut cluster);
    assert_eq!(list_attempts(&cluster, false), ["first", "other-owner"]);
    assert_eq!(cluster.executions.len(), 3);
}

fn submit_fractions(cluster: &mut ManualCluster, name: &str, owner: &str, gpu_milli: u32, count: u32) {
    submit(cluster, Submit { count, ..build_sized(name, owner, 0, gpu_milli) });
}

#[test]
fn fractions_occupy_no_more_gpus_than_any_limit_allows() {
    let nlp = || QuotaHolder::Team("nlp".into());
    let unlent = Allowance { nominal: 4, lending_limit: Some(0), ..Allowance::default() };
    for (holder, allowance) in [
        (QuotaHolder::EachUser, Allowance::capped(4)),
        (nlp(), Allowance::capped(4)),
        (QuotaHolder::Everyone, Allowance::capped(4)),
        (QuotaHolder::Team("vision".into()), unlent),
    ] {
        for (gpu_milli, running) in [(510, 4), (500, 8), (340, 8), (260, 12)] {
            let mut cluster = create_lab(&[(4, A100), (4, A100)]);
            set_quota(&mut cluster, QuotaUnit::Gpus, holder.clone(), allowance);
            submit_fractions(&mut cluster, "parts", "ann@nlp", gpu_milli, 20);
            settle(&mut cluster);

            let places = list_places(&cluster, "parts");
            assert_eq!(places.len(), running, "{holder:?} {gpu_milli}");
            assert_eq!(BTreeSet::from_iter(places).len(), 4, "{holder:?} {gpu_milli}");
        }
    }
}

#[test]
fn a_gang_of_fractions_that_need_a_vm_each_rents_none_beyond_its_limit() {
    let mut cluster = ManualCluster::new();
    let mut settings = pool("main", 4, 0, 3);
    settings.size.capacity.gpu_milli = 1000;
    cluster.apply_pool(settings);
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::Everyone, Allowance::capped(2));

    let need = Need::Part(Resources { vcpu: 3, memory_mib: 0, gpu_milli: 250 });
    let scheduling = Scheduling::default().with_gang(Some(Gang::new(Topology::Any)));
    cluster.send(ClientCommand::Submit(Box::new(Submit { scheduling, ..run("parts", 3, need) })));
    settle(&mut cluster);

    assert!(cluster.provisioned.is_empty());
    let text = explain(&cluster, "parts");
    assert!(text.contains("needs 3") && text.contains("fractions count as"), "{text}");
}

#[test]
fn at_its_limit_a_user_fills_only_the_gpus_that_it_occupies() {
    let mut cluster = create_lab(&[(4, A100), (4, A100)]);
    set_quota(&mut cluster, QuotaUnit::Gpus, QuotaHolder::EachUser, Allowance::capped(2));
    submit_fractions(&mut cluster, "large", "ann", 510, 3);
    let text = explain(&cluster, "large");
    assert!(
        text.contains("with 2 in use, and it needs 1 more") && text.contains("fractions count as"),
        "{text}"
    );
    let state = cluster.core.state();
    assert!(state.list_occupied_accounts(state.moment()).iter().any(|account| account.used == 2000));

    submit_fractions(&mut cluster, "other", "ben", 490, 2);
    assert_eq!(list_places(&cluster, "other"), list_places(&cluster, "large"));
    submit_fractions(&mut cluster, "small", "ann", 200, 1);
    assert_eq!(count_running(&cluster, "small"), 0);
    assert!(explain(&cluster, "small").contains("waits for room on one that is counted already"));

    complete(&mut cluster, "other");
    assert!(list_places(&cluster, "large").contains(&list_places(&cluster, "small")[0]));
}

#[test]
fn explain_says_that_fractions_have_filled_a_guarantee() {
    let mut cluster = create_divided_lab();
    submit_fractions(&mut cluster, "parts", "ann@nlp", 600, 4);
    submit(&mut cluster, build_job("guest", "ben", 4));
    submit(&mut cluster, build_job("more", "ann@nlp", 1));
    settle(&mut cluster);
    assert!(explain(&cluster, "more").contains("the guarantee of team nlp has too few left"));
}
