//! Compares the history with the scheduler's real state for random commands and restarts.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tidegate_scheduler::state::elements::ElementState;

use super::*;

pub(super) fn random_command(fixture: &HistoryFixture, random: &mut StdRng) -> Option<Command> {
    let runs: Vec<(RunId, String, u32)> = fixture
        .state
        .runs()
        .iter()
        .map(|(id, run)| (id, run.name.to_string(), run.elements.count()))
        .collect();
    let any = runs.choose(random);
    let one =
        |random: &mut StdRng, count: u32| random.random_bool(0.6).then(|| random.random_range(0..count));
    Some(match random.random_range(0..21) {
        0..2 => {
            let count = *[1, 1, 2, 7, 40].choose(random)?;
            let name = format!("run{}", random.random_range(0..60));
            let body = format!(r#"{{"tags": {{"n": "{}"}}}}"#, random.random_range(0..4));
            let retries = random.random_range(0..2);
            let submit = Submit { retries, ..submission(&name, count, &body) };
            client(ClientCommand::Submit(Box::new(submit)))
        }
        2..9 => {
            let (run, _, count) = any?;
            let slot = Slot { run: *run, element: random.random_range(0..*count) };
            Command::Plan(PlanCommand::Start { slot, node: NodeId(1), devices: Default::default() })
        }
        9..14 => {
            let attempts: Vec<Fence> = fixture.state.attempts().map(|(fence, _)| fence).collect();
            let fence = *attempts.choose(random)?;
            let end = [
                End::Succeeded,
                End::Exited { code: 1 },
                End::Stopped,
                End::TimedOut,
                End::System { reason: "x".into() },
            ];
            let report = Box::new(report(fence, end.choose(random)?.clone()));
            Command::Observed(Observation::Ended { node: NodeId(1), report })
        }
        14 => {
            let attempts: Vec<Fence> = fixture.state.attempts().map(|(fence, _)| fence).collect();
            Command::Observed(Observation::AttemptLost { fence: *attempts.choose(random)? })
        }
        15..17 => {
            let (_, name, count) = any?;
            client(ClientCommand::Cancel(select(name, one(random, *count))))
        }
        17..19 => {
            let (_, name, count) = any?;
            client(ClientCommand::Retry(select(name, one(random, *count))))
        }
        19 => {
            let attempts: Vec<Fence> = fixture.state.attempts().map(|(fence, _)| fence).collect();
            let content = ContentId([random.random_range(0..9); 32]);
            Command::Observed(Observation::Checkpointed { fence: *attempts.choose(random)?, content })
        }
        _ => Command::Plan(PlanCommand::Forget { runs: vec![any?.0] }),
    })
}

/// Checks that history and state agree about every run and element.
fn compare(fixture: &HistoryFixture) {
    let history = fixture.history();
    let mut run_count = 0;
    for (id, run) in fixture.state.runs().iter() {
        let row = history.run(id).unwrap().unwrap_or_else(|| panic!("{id} is missing"));
        let counts = run.elements.counts();
        assert_eq!(
            (row.completed, row.failed, row.canceled),
            (counts.completed, counts.failed, counts.canceled),
            "{id}"
        );
        assert_eq!(row.ending, run.elements.ending(), "{id}");
        assert_eq!(row.cancel_requested, run.cancel_requested, "{id}");
        let elements = history.list_elements(id, None, None, 1000).unwrap().items;
        let ended: Vec<_> = (0..run.elements.count())
            .filter_map(|element| match run.elements.state(element) {
                Some(ElementState::Ended(ending)) => Some((element, ending)),
                _ => None,
            })
            .collect();
        assert_eq!(elements.iter().map(|row| (row.element, row.ending)).collect::<Vec<_>>(), ended, "{id}");
        run_count += 1;
    }
    assert_eq!(history.list_runs(&Default::default(), None, 1000).unwrap().items.len(), run_count);
    for (fence, attempt) in fixture.state.attempts() {
        let row = history.attempt(fence).unwrap().unwrap();
        assert_eq!((row.slot, row.ended), (attempt.slot, None));
    }
}

/// Reopens the history and repeats the events from a random log entry on, in random batches.
fn restart(fixture: &mut HistoryFixture, random: &mut StdRng) {
    let dump = fixture.dump();
    fixture.reopen();
    let from = random.random_range(0..=fixture.state.applied());
    let mut again = &fixture.events[fixture.events.partition_point(|event| event.index < from)..];
    while !again.is_empty() {
        let (batch, rest) = again.split_at(random.random_range(1..=again.len().min(30)));
        fixture.history().apply(batch).unwrap();
        again = rest;
    }
    assert_eq!(fixture.dump(), dump, "repeated events must change nothing");
}

#[test]
fn history_agrees_with_the_state() {
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut fixture = HistoryFixture::new();
    let mut waiting: Vec<Event> = Vec::new();
    for step in 0..1500 {
        let commands =
            (0..random.random_range(1..6)).filter_map(|_| random_command(&fixture, &mut random)).collect();
        waiting.extend(fixture.apply_to_state(commands));
        // Batches may end in the middle of a log entry.
        let now = random.random_range(0..=waiting.len());
        let batch: Vec<Event> = waiting.drain(..now).collect();
        fixture.history().apply(&batch).unwrap();
        if step % 100 == 99 {
            if random.random_bool(0.5) {
                // A restart loses the pending events, which are then replayed from the log.
                waiting.clear();
                fixture.reopen();
                let from = fixture.history().applied_index();
                let first = fixture.events.partition_point(|event| event.index < from);
                fixture.history().apply(&fixture.events[first..]).unwrap();
            }
            fixture.history().apply(&std::mem::take(&mut waiting)).unwrap();
            compare(&fixture);
            restart(&mut fixture, &mut random);
        }
    }
    compare(&fixture);
}
