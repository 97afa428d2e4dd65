//! Copies random histories at random times, while the senders add events and the receiver restarts. Afterwards all histories
//! must have the same content.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::random::random_command;
use super::*;
use crate::copy::CopyChunk;
use crate::{EventFilter, RunFilter, tombstones};

/// A history, with the number of events that it was given.
struct RandomReplica {
    folder: TempDir,
    history: Option<RunHistory>,
    given: usize,
}

impl RandomReplica {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let history = Some(open(folder.path()));
        Self { folder, history, given: 0 }
    }

    fn history(&self) -> &RunHistory {
        self.history.as_ref().unwrap()
    }

    fn reopen(&mut self) {
        self.history = None;
        self.history = Some(open(self.folder.path()));
    }

    /// Applies events up to number `up_to`, in batches of random size.
    fn apply(&mut self, events: &[Event], up_to: usize, random: &mut StdRng) {
        while self.given < up_to {
            let next = random.random_range(self.given + 1..=up_to.min(self.given + 50));
            self.history().apply(&events[self.given..next]).unwrap();
            self.given = next;
        }
    }

    /// The last log entry of which this history has all events.
    fn complete(&self, events: &[Event]) -> u64 {
        match (self.given.checked_sub(1).map(|last| events[last].index), events.get(self.given)) {
            (Some(last), Some(next)) if next.index == last => last - 1,
            (last, _) => last.unwrap_or(0),
        }
    }
}

/// The results of all queries.
fn query_results(history: &RunHistory) -> Vec<String> {
    let mut results = Vec::new();
    let runs = history.list_runs(&RunFilter::default(), None, 1000).unwrap().items;
    for row in &runs {
        let run = row.run;
        results.push(format!("{row:?} {:?}", history.list_tags(run).unwrap()));
        results.push(format!("{:?}", history.list_elements(run, None, None, 1000).unwrap()));
        results.push(format!("{:?}", history.list_events(EventFilter::Run(run), None, 1000).unwrap()));
        for element in 0..row.submit.count {
            results.push(format!("{:?}", history.list_attempts(Slot { run, element }).unwrap()));
        }
    }
    for filter in [EventFilter::All, EventFilter::Node(NodeId(1))] {
        let mut cursor = None;
        loop {
            let page = history.list_events(filter, cursor, 1000).unwrap();
            results.push(format!("{page:?}"));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
    }
    results
}

fn compare(one: &RandomReplica, other: &RandomReplica) {
    assert_eq!(query_results(one.history()), query_results(other.history()));
    let rows = |member: &RandomReplica| {
        dump(
            member.folder.path(),
            &["runs", "tags", "attempts", "elements", "canceled", "events", "checkpoints"],
        )
    };
    assert_eq!(rows(one), rows(other));
}

/// Fills the receiver's gap by copying from random `senders`, while these add events.
fn fill_gap(
    receiver: &mut RandomReplica,
    senders: &mut [RandomReplica],
    events: &[Event],
    random: &mut StdRng,
) {
    let mut chunks = 0;
    while receiver.history().is_behind() {
        let sender = &mut senders[random.random_range(0..2)];
        if random.random_ratio(1, 3) {
            let more = random.random_range(0..20);
            sender.apply(events, events.len().min(sender.given + more), random);
        }
        sender.history().mark_applied(sender.complete(events)).unwrap();
        let full = [1, 300, 3000, 1 << 20][random.random_range(0..4_usize)];
        let chunk = match sender.history().export_up_to(&receiver.history().copy_cursor(), full) {
            Ok(chunk) => CopyChunk::decode(&chunk.encode()).unwrap(),
            Err(error) => {
                assert!(error.is_behind(), "{error}");
                // The sender is behind, so give it more events until it can serve the copy.
                sender.apply(events, events.len().min(sender.given + 30), random);
                continue;
            }
        };
        if random.random_ratio(1, 10) {
            continue; // the piece was lost
        }
        let before = receiver.history().applied_index();
        receiver.history().import(&chunk).unwrap();
        assert!(chunk.is_last() || receiver.history().applied_index() == before);
        if random.random_ratio(1, 10) {
            receiver.history().import(&chunk).unwrap();
        }
        if random.random_ratio(1, 8) {
            receiver.reopen();
        }
        if chunk.is_last() {
            // The copy may have ended inside the gap, so advance the senders to let the next copy get further.
            let all = events.len();
            senders.iter_mut().for_each(|sender| sender.apply(events, all.min(sender.given + 30), random));
        }
        chunks += 1;
        assert!(chunks < 100_000);
    }
}

fn test_random_history(random: &mut StdRng) {
    let mut fixture = HistoryFixture::new();
    for _ in 0..random.random_range(20..250) {
        let commands =
            (0..random.random_range(1..6)).filter_map(|_| random_command(&fixture, random)).collect();
        fixture.apply_to_state(commands);
    }
    let events = &fixture.events;
    let mut senders = [RandomReplica::new(), RandomReplica::new()];
    let mut receiver = RandomReplica::new();
    let behind = if random.random_ratio(1, 4) { 0 } else { random.random_range(0..=events.len()) };
    receiver.apply(events, behind, random);
    for sender in &mut senders {
        sender.apply(events, random.random_range(behind..=events.len()), random);
        if random.random_ratio(1, 4) {
            tombstones::prune(&sender.history().writer().db, random.random_range(0..5)).unwrap();
        }
    }
    // The receiver gets a snapshot at a random log entry.
    let needs = events[random.random_range(behind.min(events.len() - 1)..events.len())].index;
    receiver.history().set_gap(needs).unwrap();
    fill_gap(&mut receiver, &mut senders, events, random);

    receiver.given = events.partition_point(|event| event.index <= needs);
    let all = events.len();
    for member in senders.iter_mut().chain([&mut receiver]) {
        member.apply(events, all, random);
    }
    compare(&receiver, &senders[0]);
    compare(&receiver, &senders[1]);

    // A copied history can be copied again.
    let mut next = RandomReplica::new();
    next.apply(events, random.random_range(0..=all), random);
    next.history().set_gap(events[all - 1].index).unwrap();
    let [first, _] = senders;
    fill_gap(&mut next, &mut [receiver, first], events, random);
    next.given = all;
    let mut reference = RandomReplica::new();
    reference.apply(events, all, random);
    compare(&next, &reference);
}

#[test]
fn copies_of_random_histories_equal_the_original() {
    let seed: u64 = std::env::var("TIDEGATE_TEST_SEED")
        .map_or_else(|_| rand::random(), |seed| seed.parse().expect("a number"));
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..6 {
        test_random_history(&mut random);
    }
}
