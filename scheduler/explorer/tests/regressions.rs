//! Minimal cases that must satisfy all properties. The explorer prints new ones in this form.

use crate::exploration::{describe, play_text};

fn assert_properties_hold(text: &str) {
    assert!(play_text(text).breaches.is_empty(), "\n{}", describe(text));
}

/// When `v` ends, the owner `y` starts and uses what its team does not lend. From then on `w` waits for GPUs and not for
/// quota, so `x` must not pass it. The simulator's naive pass expects `x` to start, because it asks about quota only
/// before the owners have started.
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
