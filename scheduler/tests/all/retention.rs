//! Ended runs are removed from the state after the retention time, except kept ones.

use crate::manual_cluster::{ManualCluster, pool, run, select, vcpu};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, PlanCommand};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::job::FOR_EVER;
use tidegate_scheduler::message::End;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Limits, Outcome, Refusal, State};

fn keep(name: &str, until: Option<WallMicros>) -> ClientCommand {
    ClientCommand::Keep { workspace: "default".into(), run: name.into(), until }
}

fn remembered(cluster: &ManualCluster) -> Vec<String> {
    cluster.core.state().runs().iter().map(|(_, run)| run.name.to_string()).collect()
}

#[test]
fn a_kept_run_stays_until_it_is_released() {
    let mut cluster = ManualCluster::with(Limits { retention: Millis::seconds(60), ..Limits::default() });
    cluster.apply_pool(pool("main", 4, 0, 1));
    for name in ["a", "b", "c"] {
        cluster.submit(run(name, 1, vcpu(1)));
    }
    for (node, fence) in cluster.running() {
        cluster.end(node, fence, End::Succeeded);
    }
    assert_eq!(cluster.execute(keep("b", Some(FOR_EVER))), Ok(Outcome::Done));
    assert_eq!(cluster.execute(keep("x", Some(FOR_EVER))), Err(Refusal::UnknownRun("x".into())));
    // After two minutes the idle node is released. That causes a planning pass, which removes old runs.
    cluster.advance(Millis::seconds(200));
    assert_eq!(remembered(&cluster), ["b"]);
    assert_eq!(cluster.execute(keep("b", None)), Ok(Outcome::Done));
    cluster.advance(Millis::seconds(1));
    assert_eq!(remembered(&cluster), Vec::<String>::new());
    cluster.check();
}

#[test]
fn many_runs_that_are_due_at_once_are_removed_in_steps() {
    let mut cluster = ManualCluster::with(Limits { retention: Millis::seconds(60), ..Limits::default() });
    cluster.apply_pool(pool("main", 4, 0, 0));
    for number in 0..1100 {
        let name = format!("r{number}");
        cluster.submit(run(&name, 1, vcpu(1)));
        cluster.execute(ClientCommand::Cancel(select(&name, None))).expect("the run is canceled");
    }
    cluster.advance(Millis::seconds(65));
    cluster.submit(run("new", 1, vcpu(1)));
    assert_eq!(remembered(&cluster).len(), 101);
    cluster.advance(Millis::seconds(1));
    assert_eq!(remembered(&cluster), ["new"]);
}

#[test]
fn a_run_kept_after_its_removal_was_planned_is_not_removed() {
    let mut state = State::new();
    let mut is_there_after = |commands: Vec<Command>| {
        state.apply(state.applied() + 1, &Entry { now: Millis(0), wall: WallMicros(1), commands });
        state.find_run("default", "a").is_some()
    };
    let client = |command| Command::Client { key: None, command };
    let forget = || Command::Plan(PlanCommand::Forget { runs: vec![RunId(1)] });
    assert!(is_there_after(vec![
        client(ClientCommand::ApplyPool(Box::new(pool("main", 4, 0, 1)))),
        client(ClientCommand::Submit(Box::new(run("a", 1, vcpu(1))))),
        client(ClientCommand::Cancel(select("a", None))),
    ]));
    assert!(is_there_after(vec![client(keep("a", Some(FOR_EVER))), forget()]));
    assert!(!is_there_after(vec![client(keep("a", None)), forget()]));
}
