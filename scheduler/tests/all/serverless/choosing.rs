//! Which offer a serverless run gets.

use super::support::{OfferCloud, job, size, spot_job};
use tidegate_scheduler::command::{AccountTerms, ServerlessTerms, Submit};
use tidegate_scheduler::message::End;
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::Tier::{Dedicated, LowPriority};
use tidegate_scheduler::time::Millis;

#[test]
fn a_run_waits_for_quota_rather_than_pay_over_twice_the_price() {
    let sizes = [size("a4", 4, 50), size("b4", 4, 100), size("c96", 96, 3277)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 4);
    sky.limit("b", None, 4);
    for name in ["first", "second", "third"] {
        sky.submit(job(name, 4, Dedicated, &sizes));
    }
    assert_eq!(sky.layout(), "a4[first] b4[second] third?");
    let reasons = sky.explain("third");
    assert!(reasons.contains("it may cost $1.00 an hour; with `tidegate.max_price: 32.77`"), "{reasons}");
    assert!(reasons.contains("beyond a quota or a spending limit (b4)"), "{reasons}");

    // The price that the explanation names is enough, although an equal run is ahead.
    let mut generous = job("generous", 4, Dedicated, &sizes);
    (generous.settings.price_bound.max, generous.settings.price_bound.is_stated) = (Some(32_770_000), true);
    sky.submit(generous);
    assert_eq!(sky.layout(), "a4[first] b4[second] c96[generous] third?");

    sky.finish("second");
    assert_eq!(sky.find_offer("third"), "b4");
}

#[test]
fn a_price_below_the_default_bound_holds() {
    let sizes = [size("a4", 4, 50), size("b4", 4, 60)];
    let mut sky = OfferCloud::new();
    sky.sold_out.insert("a4".into());
    let mut frugal = job("frugal", 4, Dedicated, &sizes);
    frugal.settings.price_bound.max = Some(550_000);
    sky.submit(frugal);
    sky.wait(10);
    assert_eq!(sky.layout(), "frugal?");

    sky.sold_out.clear();
    sky.wait(20);
    assert_eq!(sky.layout(), "a4[frugal]");
}

#[test]
fn a_run_chooses_again_until_a_size_is_in_stock() {
    let sizes =
        ["a4", "b4", "c4", "d4", "e4"].into_iter().zip(40..).map(|(name, cents)| size(name, 4, cents));
    let sizes = Vec::from_iter(sizes);
    let mut sky = OfferCloud::new();
    sky.sold_out.extend(["a4-spot", "b4-spot", "c4-spot"].map(String::from));
    sky.submit(job("first", 4, LowPriority, &sizes));
    assert_eq!(sky.layout(), "d4-spot[first]");
}

#[test]
fn low_priority_vms_are_spread_over_sizes_of_nearly_equal_price() {
    let sizes = [size("a4", 4, 40), size("b4", 4, 41), size("c4", 4, 43), size("d4", 4, 50)];
    for (tier, wanted) in [(LowPriority, [2, 2, 2, 0]), (Dedicated, [6, 0, 0, 0])] {
        for is_array in [false, true] {
            let mut sky = OfferCloud::new();
            let counts = if is_array { vec![6] } else { vec![1; 6] };
            for (number, count) in counts.into_iter().enumerate() {
                sky.submit(Submit { count, ..job(&format!("r{number}"), 4, tier, &sizes) });
            }
            let counts = ["a4", "b4", "c4", "d4"]
                .map(|name| sky.created.iter().filter(|it| it.starts_with(name)).count());
            assert_eq!(counts, wanted, "{tier} {is_array}: {}", sky.layout());
        }
    }
}

#[test]
fn a_size_that_keeps_being_evicted_loses_to_a_dearer_one() {
    let sizes = [size("a4", 4, 40), size("b4", 4, 48)];
    let mut sky = OfferCloud::new();
    sky.submit(job("train", 4, LowPriority, &sizes));
    assert_eq!(sky.find_offer("train"), "a4-spot");
    sky.wait(12);
    sky.evict("train");
    assert_eq!(sky.layout(), "b4-spot[train]");
}

#[test]
fn a_spot_run_takes_a_dedicated_vm_only_if_that_is_cheaper() {
    for (factor, wanted) in [(0.8, "a4[train]"), (3.0, "train?")] {
        let mut sky = OfferCloud::new();
        sky.sold_out.extend((factor > 1.0).then(|| "a4-spot".to_owned()));
        sky.submit(spot_job("train", 4, &[size("a4", 4, 25)], factor));
        sky.wait(100);
        assert_eq!(sky.layout(), wanted);
    }
}

#[test]
fn a_spot_run_goes_to_a_dedicated_vm_after_its_time_or_for_its_deadline() {
    let sizes = [size("a4", 4, 10)];
    let mut sky = OfferCloud::new();
    sky.sold_out.insert("a4-spot".into());
    sky.submit(spot_job("patient", 4, &sizes, 4.0));
    let mut waits = spot_job("waits", 4, &sizes, 4.0);
    waits.settings.dedicated_after_time = Some(Millis::seconds(90));
    sky.submit(waits);
    let mut timed = spot_job("timed", 4, &sizes, 4.0);
    (timed.scheduling.deadline, timed.scheduling.expected_time) =
        (Some(Millis::seconds(900)), Some(Millis::seconds(600)));
    sky.submit(timed);

    sky.wait(85);
    assert_eq!(sky.layout(), "a4[timed] patient? waits?");
    sky.wait(10);
    assert_eq!(sky.layout(), "a4[timed] a4[waits] patient?");
}

#[test]
fn an_evicted_run_tries_spot_again_until_its_number_of_evictions() {
    let mut sky = OfferCloud::new();
    let mut train = spot_job("train", 4, &[size("a4", 4, 10)], 4.0);
    train.scheduling.dedicated_after = Some(2);
    sky.submit(train);
    sky.evict("train");
    sky.evict("train");
    assert_eq!(sky.created, ["a4-spot", "a4-spot", "a4"]);
}

#[test]
fn an_array_spans_sizes() {
    let sizes = [size("a4", 4, 40), size("b4", 4, 41), size("c4", 4, 42)];
    let mut sky = OfferCloud::new();
    sky.boot_time = Millis::seconds(5);
    for family in ["a", "b", "c"] {
        sky.limit(family, None, 4);
    }
    sky.submit(Submit { count: 9, ..job("array", 4, Dedicated, &sizes) });
    sky.wait(6);
    for _ in 0..6 {
        assert_eq!(sky.layout(), "a4[array] b4[array] c4[array] array?");
        let (node, fence) = sky.cluster.running().into_iter().min_by_key(|(_, fence)| *fence).unwrap();
        sky.cluster.end(node, fence, End::Succeeded);
        sky.settle();
    }
    assert_eq!(sky.layout(), "a4[array] b4[array] c4[array]");
    assert_eq!(sky.created.len(), 3);
}

#[test]
fn runs_use_a_paid_vm_unless_they_could_keep_a_dear_one_alive() {
    let sizes = [size("a2", 2, 10), size("a4", 4, 20), size("a8", 8, 40), size("a64", 64, 320)];
    let mut sky = OfferCloud::new();
    for (name, cpus) in [("eight", 8), ("huge", 64)] {
        sky.submit(job(name, cpus, Dedicated, &sizes));
    }
    sky.finish("eight");
    sky.finish("huge");

    for (name, cpus) in [("four", 4), ("two", 2), ("long", 4)] {
        sky.submit(job(name, cpus, Dedicated, &sizes));
    }
    assert_eq!(sky.layout(), "a8[four two] a64[] a4[long]");

    let mut short = job("short", 4, Dedicated, &sizes);
    short.scheduling.expected_time = Some(Millis::seconds(5));
    sky.submit(short);
    assert_eq!(sky.find_offer("short"), "a64");
}

#[test]
fn a_vm_that_becomes_free_goes_to_the_first_run_although_one_is_booting_for_it() {
    let sizes = [size("a2", 2, 10), size("a4", 4, 20)];
    let mut sky = OfferCloud::new();
    sky.submit(job("four", 4, Dedicated, &sizes));
    sky.boot_time = Millis::seconds(60);
    sky.submit(job("first", 2, Dedicated, &sizes));
    assert_eq!(sky.layout(), "a4[four] a2[] first?");

    sky.finish("four");
    assert_eq!(sky.layout(), "a4[first] a2[]");
}

#[test]
fn at_the_limit_of_vms_idle_ones_go_and_large_ones_are_rented() {
    let sizes = [size("a2", 2, 10), size("a16", 16, 80)];
    let mut sky = OfferCloud::with(AccountTerms { max_vms: 2, ..AccountTerms::default() });
    for name in ["one", "two"] {
        sky.submit(job(name, 2, Dedicated, &sizes));
    }
    sky.finish("one");
    sky.submit(job("large", 16, Dedicated, &sizes));
    assert_eq!(sky.layout(), "a2[two] a16[large]");

    let mut sky = OfferCloud::with(AccountTerms { max_vms: 2, ..AccountTerms::default() });
    sky.submit(Submit { count: 32, ..job("array", 2, Dedicated, &sizes) });
    assert_eq!(sky.created, ["a16", "a16"]);
    assert_eq!(sky.cluster.running().len(), 16);
}

#[test]
fn a_gang_gets_the_size_that_has_quota_for_all_its_members() {
    let sizes = [size("a4", 4, 40), size("b4", 4, 44)];
    let mut sky = OfferCloud::new();
    sky.limit("a", None, 12);
    sky.submit(job("single", 4, Dedicated, &sizes));
    let mut gang = Submit { count: 3, ..job("gang", 4, Dedicated, &sizes) };
    gang.scheduling.gang = Some(Gang::default());
    sky.submit(gang);
    assert_eq!(sky.layout(), "a4[single] b4[gang] b4[gang] b4[gang]");
}

#[test]
fn an_account_sets_the_idle_time_the_warm_vms_and_the_price_of_all_sizes() {
    let sizes = [size("a2", 2, 10), size("b8", 8, 40), size("c8", 8, 50)];
    let mut sky = OfferCloud::new();
    sky.submit(job("small", 2, Dedicated, &sizes));
    let serverless =
        ServerlessTerms { idle_time: Some(Millis::seconds(10)), warm_vms: 1, max_price: Some(450_000) };
    sky.set_terms(AccountTerms { max_vms: 9, serverless, ..AccountTerms::default() });
    sky.limit("b", None, 8);
    sky.submit(job("large", 8, Dedicated, &sizes));
    sky.submit(job("next", 8, Dedicated, &sizes));
    assert_eq!(sky.layout(), "a2[small] b8[large] next?");

    sky.finish("small");
    sky.wait(30);
    assert_eq!(sky.layout(), "a2[] b8[large] next?");
    sky.finish("large");
    sky.finish("next");
    sky.wait(30);
    assert_eq!(sky.layout(), "b8[]");
}
