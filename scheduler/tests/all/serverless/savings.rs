//! Runs that resume return to low-priority VMs, and leave half-empty VMs, at their saves.

use super::support::{OfferCloud, job, size, spot_job};
use crate::manual_cluster::{pool, run, vcpu};
use tidegate_scheduler::command::{ClientCommand, RentalCommand, RentalTerms, Submit};
use tidegate_scheduler::policy::PoolPolicy;
use tidegate_scheduler::resources::{Tier, VmSize};
use tidegate_scheduler::time::Millis;

fn resuming(mut job: Submit) -> Submit {
    job.settings.resumes = Some(true);
    job
}

fn apply_pool(sky: &mut OfferCloud, name: &str, size: VmSize, tier: Tier, max: u32, fallback: Option<&str>) {
    let policy = PoolPolicy::default().with_fallbacks(fallback.into_iter().map(str::to_owned).collect());
    let settings =
        pool(name, 4, 0, max).with_region("sky".into()).with_size(size).with_tier(tier).with_policy(policy);
    sky.send(ClientCommand::Rental(Box::new(RentalCommand::ApplyPool {
        settings,
        terms: RentalTerms::default(),
    })));
}

/// A pool of one spot VM with a dedicated fallback.
fn with_named_pools() -> OfferCloud {
    let mut sky = OfferCloud::new();
    sky.boot_time = Millis::seconds(20);
    apply_pool(&mut sky, "spot", size("a4", 4, 10), Tier::LowPriority, 1, Some("dedicated"));
    apply_pool(&mut sky, "dedicated", size("a4", 4, 40), Tier::Dedicated, 1, None);
    sky
}

fn in_pool(name: &str, pool: &str, cpus: u32) -> Submit {
    Submit { pool: Some(pool.into()), ..run(name, 1, vcpu(cpus)) }
}

/// Lets the runs work for `seconds`, and then save.
fn work(sky: &mut OfferCloud, seconds: u64, runs: &[&str]) {
    sky.wait(seconds);
    runs.iter().for_each(|run| sky.save(run));
}

#[test]
fn an_evicted_run_gets_a_new_spot_vm_although_its_pool_was_full() {
    let mut sky = with_named_pools();
    sky.submit(in_pool("train", "spot", 4));
    sky.wait(21);
    sky.evict("train");
    sky.wait(21);
    assert_eq!(sky.created, ["a4-spot", "a4-spot"]);
}

#[test]
fn a_run_returns_to_spot_at_a_save_and_not_while_there_is_none() {
    let mut serverless = spot_job("train", 4, &[size("a4", 4, 10)], 4.0);
    serverless.settings.dedicated_after_time = Some(Millis::seconds(1));
    for job in [in_pool("train", "spot", 4), serverless] {
        let mut sky = with_named_pools();
        sky.sold_out.insert("a4-spot".into());
        sky.submit(resuming(job));
        sky.wait(25);
        for _ in 0..3 {
            work(&mut sky, 600, &["train"]);
        }
        assert_eq!((sky.find_offer("train").as_str(), sky.count_starts("train")), ("a4", 1));

        // The VM is not rented long before it is needed, and the run stays until it saves.
        sky.sold_out.clear();
        sky.wait(400);
        assert_eq!(sky.layout(), "a4[train]");
        sky.wait(200);
        assert_eq!(sky.layout(), "a4[train] a4-spot[]");
        sky.save("train");
        assert_eq!(sky.layout(), "a4[] a4-spot[train]");
        assert_eq!(sky.created, ["a4", "a4-spot"]);
    }
}

#[test]
fn a_run_returns_only_once_it_is_known_to_resume() {
    let mut sky = with_named_pools();
    sky.sold_out.insert("a4-spot".into());
    sky.submit(in_pool("train", "spot", 4));
    sky.wait(25);
    sky.sold_out.clear();
    for _ in 0..20 {
        work(&mut sky, 10, &["train"]);
    }
    assert_eq!(sky.created, ["a4"]);

    let (_, fence) = sky.cluster.attempt_of("train");
    sky.send(ClientCommand::ConfirmProgress { fence });
    for _ in 0..4 {
        work(&mut sky, 10, &["train"]);
    }
    assert_eq!(sky.find_offer("train"), "a4-spot");
}

#[test]
fn a_run_that_stops_saving_costs_one_spot_vm() {
    let mut sky = with_named_pools();
    sky.sold_out.insert("a4-spot".into());
    sky.submit(resuming(in_pool("train", "spot", 4)));
    work(&mut sky, 300, &["train"]);
    sky.sold_out.clear();
    sky.wait(2000);
    assert_eq!(sky.created, ["a4", "a4-spot"]);
    assert_eq!(sky.layout(), "a4[train]");
}

#[test]
fn half_empty_vms_of_a_named_pool_are_merged_if_their_runs_resume() {
    for resumes in [true, false] {
        let mut sky = OfferCloud::new();
        apply_pool(&mut sky, "main", size("a8", 8, 40), Tier::Dedicated, 9, None);
        for name in ["one", "short", "two"] {
            let mut job = in_pool(name, "main", 4);
            job.settings.resumes = Some(resumes);
            sky.submit(job);
        }
        sky.finish("short");
        sky.wait(900);
        assert_eq!(sky.layout(), "a8[one] a8[two]", "no run moves without a save");

        for _ in 0..3 {
            work(&mut sky, 300, &["one", "two"]);
        }
        let wanted = if resumes { ("a8[two one]", 3) } else { ("a8[one] a8[two]", 2) };
        assert_eq!((sky.layout().as_str(), sky.count_starts("one") + sky.count_starts("two")), wanted);
    }
}

#[test]
fn a_serverless_run_that_is_left_alone_moves_to_a_smaller_vm() {
    let sizes = [size("a2", 2, 10), size("a32", 32, 160)];
    let mut sky = OfferCloud::new();
    sky.boot_time = Millis::seconds(20);
    sky.submit(resuming(job("large", 30, Tier::Dedicated, &sizes)));
    sky.wait(21);
    sky.submit(resuming(job("small", 2, Tier::Dedicated, &sizes)));
    assert_eq!(sky.layout(), "a32[large small]");

    sky.finish("large");
    for _ in 0..3 {
        work(&mut sky, 600, &["small"]);
    }
    assert_eq!((sky.layout().as_str(), sky.count_starts("small")), ("a2[small]", 2));
}
