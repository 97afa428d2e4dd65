//! The shared configuration: what the files of controllers change, and when a lower `lost_after` holds.

use crate::machines::{lab, submit};
use crate::manual_cluster::{ManualCluster, pool, run, vcpu};
use tidegate_scheduler::command::{ClientCommand, Command, ConfigCommand, ConfigFile, Entry};
use tidegate_scheduler::event::{Event, What};
use tidegate_scheduler::ids::ControllerId;
use tidegate_scheduler::message::End;
use tidegate_scheduler::state::configuration::{LOST_AFTER, RETENTION_DAYS};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Input, State};

fn file(controller: u64, keys: &[(&str, u64)]) -> ClientCommand {
    let shared = keys.iter().map(|(key, value)| ((*key).to_owned(), value.to_string())).collect();
    let controller = ControllerId(controller);
    let file = ConfigFile { shared, ..ConfigFile::default() };
    ClientCommand::Configure(Box::new(ConfigCommand::File { controller, file }))
}

fn set(key: &str, value: u64) -> ClientCommand {
    ClientCommand::Configure(Box::new(ConfigCommand::Set { key: key.into(), value: Some(value.to_string()) }))
}

#[test]
fn a_config_file_edit_is_applied_but_a_stale_value_is_not() {
    let mut state = State::founded(&[1, 2]);
    // Applies a command, and lists each value with the controller whose file has set it. `c0` stands for a client.
    let mut after = |command| {
        let commands = vec![Command::Client { key: None, command }];
        state.apply(state.applied() + 1, &Entry { now: state.now(), wall: state.wall(), commands });
        let values = state.configuration().values().iter();
        let origin = |file: Option<ControllerId>| file.map_or(0, |file| file.0);
        values
            .map(|(key, value)| format!("{key}={} c{} ", value.json, origin(value.file)))
            .collect::<String>()
    };
    assert_eq!(after(file(2, &[("a", 1)])), "a=1 c2 ");
    assert_eq!(after(file(1, &[("a", 2), ("b", 2)])), "a=1 c2 b=2 c1 ", "the first file wins, and lacks b");
    after(ClientCommand::AddController { voter: true, replaces: None });
    assert_eq!(after(file(3, &[("a", 1), ("c", 3)])), "a=1 c2 b=2 c1 ", "a later member brings nothing");
    assert_eq!(after(set("b", 4)), "a=1 c2 b=4 c0 ");
    assert_eq!(after(file(1, &[("a", 2), ("b", 2), ("d", 5)])), "a=1 c2 b=4 c0 d=5 c1 ", "only d is edited");
    assert_eq!(after(file(1, &[])), "a=1 c2 b=4 c0 ", "a removal takes only the file's own value");
    assert_eq!(after(file(2, &[])), "a=1 c3 b=4 c0 ", "another file has the same");
    assert_eq!(after(file(3, &[("b", 6), ("c", 3)])), "b=6 c3 ");
}

/// Time passes, and no machine is heard.
fn be_silent(cluster: &mut ManualCluster, seconds: u64) {
    for _ in 0..2 * seconds {
        cluster.moment.elapsed = cluster.moment.elapsed.after(Millis(500));
        cluster.step(Input::Wake);
    }
}

#[test]
fn lowering_lost_after_waits_for_existing_leases_to_expire() {
    for restarts in [false, true] {
        let mut cluster = lab();
        cluster.execute(file(1, &[(LOST_AFTER, 100)])).unwrap();
        submit(&mut cluster, "train");
        let (_, fence) = cluster.attempt_of("train");
        cluster.execute(set(LOST_AFTER, 30)).unwrap();
        cluster.execute(set(LOST_AFTER, 5)).unwrap();
        assert_eq!(cluster.core.limits().lost_after, Millis::seconds(5), "new leases are short at once");
        if restarts {
            be_silent(&mut cluster, 50);
            cluster.crash();
        }
        be_silent(&mut cluster, 99);
        assert!(cluster.core.state().attempt(fence).is_some(), "its lease of 100 s still holds");
        be_silent(&mut cluster, 3);
        assert!(cluster.core.state().attempt(fence).is_none());
        assert_eq!(cluster.core.state().configuration().longest_lease(), Millis::seconds(5));
        cluster.check();
    }
}

#[test]
fn changed_limits_take_effect_without_a_restart() {
    let mut cluster = ManualCluster::new();
    cluster.execute(file(1, &[])).unwrap();
    cluster.apply_pool(pool("main", 4, 0, 1));
    cluster.submit(run("old", 1, vcpu(1)));
    let (node, fence) = cluster.attempt_of("old");
    cluster.end(node, fence, End::Succeeded);
    cluster.execute(set(RETENTION_DAYS, 0)).unwrap();
    assert!(cluster.core.state().find_run("default", "old").is_none());
    cluster.execute(set(RETENTION_DAYS, 1)).unwrap();
    cluster.execute(set(LOST_AFTER, 5)).unwrap();
    cluster.submit(run("new", 1, vcpu(1)));
    let (_, fence) = cluster.attempt_of("new");
    be_silent(&mut cluster, 6);
    assert!(cluster.core.state().attempt(fence).is_none(), "only machines that joined have leases");
}

#[test]
fn the_audit_log_records_changes_from_config_file_edits() {
    let mut cluster = ManualCluster::new();
    cluster.execute(file(1, &[("a", 1), ("b", 1), ("c", 1)])).unwrap();
    cluster.execute(file(1, &[("a", 2), ("c", 1)])).unwrap();
    let line = |event: &Event| match &event.what {
        What::Requested { from, action, target, .. } => Some(format!("{from}: {action} {target}")),
        _ => None,
    };
    let lines: Vec<String> = cluster.events.iter().filter_map(line).collect();
    assert_eq!(lines, ["the file of c1: config.set a=2", "the file of c1: config.unset b"]);
}

#[test]
fn the_minimum_of_the_election_timeout_applies_even_above_the_maximum() {
    let mut cluster = ManualCluster::new();
    assert_eq!(cluster.core.election_timeout(), Millis(400));
    cluster.execute(file(1, &[("elections.max_timeout_ms", 1000)])).unwrap();
    cluster.execute(set("elections.min_timeout_ms", 2000)).unwrap();
    assert_eq!(cluster.core.election_timeout(), Millis(2000));
}

#[test]
fn a_pause_of_the_leader_does_not_count_as_the_silence_of_its_nodes() {
    let mut cluster = lab();
    cluster.advance(Millis::seconds(1));
    be_silent(&mut cluster, 1);
    cluster.moment.elapsed = cluster.moment.elapsed.after(Millis(2500));
    cluster.step(Input::Wake);
    assert!(cluster.core.watch().silent().is_empty());
    be_silent(&mut cluster, 3);
    assert_eq!(cluster.core.watch().silent().len(), 3);
}
