//! Priority, fair share and the quota of teams hold across sizes.

use super::support::{OfferCloud, job, size};
use crate::manual_cluster::select;
use tidegate_scheduler::command::{ClientCommand, QuotaKey, Submit};
use tidegate_scheduler::message::End;
use tidegate_scheduler::resources::Tier::Dedicated;
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::time::Millis;

fn of_team(team: &str, mut job: Submit) -> Submit {
    job.scheduling.team = Some(team.into());
    job
}

#[test]
fn small_vms_give_way_to_a_run_of_a_higher_band() {
    let sizes = [size("a4", 4, 19), size("a8", 8, 38)];
    let mut sky = OfferCloud::new();
    sky.boot_time = Millis::seconds(5);
    sky.limit("a", None, 8);
    sky.submit(Submit { count: 100, priority: 25, ..job("small", 4, Dedicated, &sizes) });
    sky.wait(6);
    sky.submit(Submit { priority: 75, ..job("large", 8, Dedicated, &sizes) });
    let reasons = sky.explain("small");
    assert!(reasons.contains("the next VM is rented for run large"), "{reasons}");

    // No run is stopped, and the quota of the first VM that goes stays free.
    assert_eq!(sky.layout(), "a4[small] a4[small] small? large?");
    sky.finish("small");
    sky.wait(20);
    assert_eq!(sky.layout(), "a4[small] small? large?");
    sky.finish("small");
    sky.wait(6);
    assert_eq!(sky.layout(), "a8[large] small?");

    sky.finish("large");
    assert_eq!(sky.layout(), "a8[small small] small?");
}

#[test]
fn a_run_that_waits_for_the_quota_of_its_family_holds_up_no_other_family() {
    let sizes = [size("a4", 4, 19), size("a8", 8, 38)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 8);
    let all_families = QuotaKey::new("sky", Dedicated);
    sky.send(ClientCommand::SetQuota { key: all_families, allowance: Some(Allowance::limited(100)) });
    sky.submit(Submit { count: 100, priority: 25, ..job("small", 4, Dedicated, &sizes) });
    sky.submit(Submit { priority: 75, ..job("large", 8, Dedicated, &sizes) });

    sky.submit(job("other", 4, Dedicated, &[size("b4", 4, 19)]));
    assert_eq!(sky.layout(), "a4[small] a4[small] b4[other] small? large?");
}

#[test]
fn vms_stay_if_the_run_that_they_give_way_to_is_cancelled() {
    let sizes = [size("a4", 4, 19), size("a8", 8, 38)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 8);
    sky.submit(Submit { count: 100, priority: 25, ..job("small", 4, Dedicated, &sizes) });
    sky.submit(Submit { priority: 75, ..job("large", 8, Dedicated, &sizes) });
    sky.send(ClientCommand::Cancel(select("large", None)));
    sky.finish("small");
    assert_eq!(sky.layout(), "a4[small] a4[small] small?");
    assert_eq!(sky.created.len(), 2);
}

#[test]
fn teams_with_different_sizes_share_a_quota_by_what_they_spend() {
    let sizes = [size("a4", 4, 20), size("a8", 8, 40)];
    let mut sky = OfferCloud::new();
    sky.boot_time = Millis::seconds(2);
    sky.limit("a", None, 16);
    sky.submit(of_team("early", Submit { count: 1000, ..job("small", 4, Dedicated, &sizes[..1]) }));
    sky.wait(3);
    sky.submit(of_team("late", Submit { count: 1000, ..job("large", 8, Dedicated, &sizes) }));

    // Each element takes five seconds.
    let mut used = [0, 0];
    for _ in 0..120 {
        sky.wait(5);
        for (node, fence) in sky.cluster.running() {
            let is_large = sky.cluster.workers[&node].running[&fence].run == "large";
            used[usize::from(is_large)] += if is_large { 8 } else { 4 };
            sky.cluster.end(node, fence, End::Succeeded);
        }
        sky.settle();
    }
    let [small, large] = used;
    assert!(small < 2 * large && large < 2 * small, "vCPUs in use: {used:?}");
    assert!(small + large > 120 * 16 * 8 / 10, "boots take too much of the quota: {used:?}");
}

#[test]
fn the_quota_of_a_team_limits_its_serverless_runs() {
    let sizes = [size("a4", 4, 19)];
    let mut sky = OfferCloud::new();
    sky.limit("a", Some("nlp"), 4);
    sky.submit(job("other", 4, Dedicated, &sizes));
    sky.finish("other");
    for name in ["one", "two"] {
        sky.submit(of_team("nlp", job(name, 4, Dedicated, &sizes)));
    }
    assert_eq!(sky.layout(), "a4[] a4[one] two?");
    let reasons = sky.explain("two");
    assert!(reasons.contains("team nlp"), "{reasons}");
}

#[test]
fn a_quota_that_is_set_later_limits_the_runs_that_wait() {
    let sizes = [size("a4", 4, 19)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 0);
    for name in ["one", "two", "three"] {
        sky.submit(of_team("nlp", job(name, 4, Dedicated, &sizes)));
    }
    sky.limit("a", Some("nlp"), 4);
    sky.limit("a", None, 100);
    assert_eq!(sky.layout(), "a4[one] two? three?");
}

#[test]
fn a_team_reclaims_its_quota_from_serverless_runs_of_others() {
    let sizes = [size("a4", 4, 19)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 8);
    sky.limit("a", Some("nlp"), 4);
    sky.submit(Submit { count: 5, ..job("other", 4, Dedicated, &sizes) });
    assert_eq!(sky.layout(), "a4[other] a4[other] other?");
    sky.submit(of_team("nlp", job("owner", 4, Dedicated, &sizes)));
    sky.wait(1);
    assert_eq!(sky.layout(), "a4[other] a4[owner] other?");
}
