//! Minimal cases that must satisfy all properties. The explorer prints new ones in this form.

use crate::exploration::{describe, list_short_cases, play_text};

fn assert_properties_hold(text: &str) {
    assert!(play_text(text).breaches.is_empty(), "\n{}", describe(text));
}

#[test]
fn the_properties_hold_in_the_cases_of_fixed_faults() {
    let cases = list_short_cases(include_str!("../fixed-faults.txt"));
    let failures: String =
        cases.filter(|text| !play_text(text).breaches.is_empty()).map(|text| describe(&text)).collect();
    assert!(failures.is_empty(), "\n{failures}");
}

/// When `v` ends, the owner `y` starts and uses what its team does not lend. From then on `w` waits for GPUs and not for
/// quota, so `x` must not pass it.
#[test]
fn a_run_that_an_owners_start_frees_from_a_lending_limit_holds_up_the_queue() {
    let text = "
        pool backfill=none min-run-time=3600
        node gpus=4
        submit u gpus=2 team=c time=600
        submit v gpus=2 team=c time=50
        quota guarantee=1 lends=0
        submit w gpus=2 team=b priority=high
        submit x team=b
        submit y
    ";
    assert_properties_hold(text);
    let order: String = play_text(text).decisions.iter().map(|decision| decision.run).collect();
    assert_eq!(order, "uvywx");
}

/// The gang `w` needs three VMs once `u` ends. Of the later runs in the other pool, only the short one and the urgent one may
/// use their quota until then.
#[test]
fn a_distant_reservation_keeps_the_quota_of_its_vms() {
    let find_order = |other: &str| {
        let text = format!(
            "pool kind=scaling family\nnode gpus=1\nnode gpus=1\nnode gpus=1
            pool kind=scaling family access=open\nnode gpus=1
            vm-quota gpus=3
            submit u time=3600
            submit w nodes=3 time=600
            submit x pool=2 {other}"
        );
        assert_properties_hold(&text);
        String::from_iter(play_text(&text).decisions.iter().map(|decision| decision.run))
    };
    assert_eq!(find_order(""), "uwx");
    assert_eq!(find_order("time=600"), "uxw");
    assert_eq!(find_order("priority=high time=7200"), "uxw");
}

#[test]
fn a_holder_recalls_only_the_borrower_that_it_needs() {
    assert_properties_hold(
        "
        pool
        node gpus=2
        book node=1
        submit u team=b crosses=yes
        submit v team=b crosses=yes
        submit w
        ",
    );
}

/// The specification permits this growth, but does not demand it.
#[test]
fn an_elastic_owner_reclaims_its_guarantee_at_a_save() {
    let text = "
        pool
        node gpus=2
        quota guarantee=2
        submit u team=b
        submit v max-nodes=2
        wait for=300
        save v
    ";
    assert_properties_hold(text);
    let last = play_text(text).decisions.pop().unwrap().to_string();
    assert!(last.ends_with("v starts on m1.0 m1.1"), "{}", describe(text));
}

/// While `u` restarts, it is charged for its attempt and for its claim. Its team's guarantee then looks used up.
#[test]
fn an_owners_restart_lends_nothing_that_it_withholds() {
    let text = "
        pool
        node gpus=1
        node gpus=1
        node gpus=1
        quota guarantee=2 lends=0
        submit t time=50
        submit v team=b
        submit u max-nodes=2
        submit w team=b
        wait for=300
        save u
    ";
    assert_properties_hold(text);
    let order: String = play_text(text).decisions.iter().map(|decision| decision.run).collect();
    assert_eq!(order, "tvuuu", "{}", describe(text));
}

#[test]
fn a_run_yields_only_if_quota_lets_it_restart() {
    for (event, order) in [("", "uuvu"), ("spend-budget", "u"), ("quota limit=1", "u")] {
        let text = format!(
            "
            pool order=strict yield-after=300
            node gpus=2
            submit u gpus=2
            {event}
            submit v gpus=2 team=b time=50
            wait for=600
            save u
            "
        );
        assert_properties_hold(&text);
        let runs: String = play_text(&text).decisions.iter().map(|decision| decision.run).collect();
        assert_eq!(runs, order, "{}", describe(&text));
    }
}

#[test]
fn a_run_with_an_image_waits_for_a_machine_with_an_engine() {
    for (word, order) in [("", "uvw"), ("no-engine", "uwv")] {
        let text = format!(
            "
            pool order=strict
            node gpus=1
            node gpus=1 {word}
            submit u image time=600
            submit v image time=600
            submit w time=300
            "
        );
        assert_properties_hold(&text);
        let runs: String = play_text(&text).decisions.iter().map(|decision| decision.run).collect();
        assert_eq!(runs, order, "{}", describe(&text));
    }
}

#[test]
fn unconfined_nodes_take_one_user_or_only_the_clusters_owner() {
    for (word, order) in [("", "uvwx"), ("one-user", "uwvx"), ("for-owners", "x")] {
        let text = format!(
            "
            pool order=strict
            node gpus=4 {word}
            submit u time=600
            submit v team=b time=600
            submit w time=300
            submit x team=c time=600
            "
        );
        assert_properties_hold(&text);
        let runs: String = play_text(&text).decisions.iter().map(|decision| decision.run).collect();
        assert_eq!(runs, order, "{}", describe(&text));
    }
}
