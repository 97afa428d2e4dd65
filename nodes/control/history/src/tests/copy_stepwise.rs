//! Tests copies that start at every position of a history, also while the sender's history grows.

use super::copy::{HistoryReplica, rows};
use super::*;

/// A history with all events that remove or split rows. Some log entries have several events.
fn fixture_with_removed_rows() -> HistoryFixture {
    let mut fixture = HistoryFixture::new();
    let cancel_all = |name| client(ClientCommand::Cancel(select(name, None)));
    let retry = |name, element| client(ClientCommand::Retry(select(name, element)));
    let run = fixture.submit(submission("array", 30, "{}"));
    let slot = |element| Slot { run, element };
    let first = fixture.start(run, 0);
    let second = fixture.start(run, 1);
    fixture.end(first, End::Succeeded);
    fixture.cancel("array", None);
    fixture.end(second, End::Stopped);
    fixture.retry("array", Some(7));
    fixture.retry("array", Some(20));
    fixture.apply(vec![
        retry("array", Some(8)),
        retry("array", Some(29)),
        cancel_all("array"),
        retry("array", Some(29)),
    ]);
    let start = |element| {
        Command::Plan(PlanCommand::Start {
            slot: slot(element),
            node: NodeId(1),
            devices: Default::default(),
        })
    };
    fixture.apply(vec![
        retry("array", None),
        start(3),
        start(4),
        cancel_all("array"),
        retry("array", Some(12)),
    ]);
    fixture.apply(vec![cancel_all("array"), retry("array", None)]);
    for _ in 0..12 {
        let lost: Vec<Fence> = fixture.state.attempts().map(|(fence, _)| fence).collect();
        fixture.apply(
            lost.into_iter().map(|fence| Command::Observed(Observation::AttemptLost { fence })).collect(),
        );
        fixture.apply(vec![start(5), start(6)]);
    }
    let other = fixture.submit(submission("other", 1, r#"{"tags": {"x": "y"}}"#));
    fixture.cancel("other", None);
    fixture.apply(vec![
        retry("other", None),
        cancel_all("other"),
        Command::Plan(PlanCommand::Forget { runs: vec![other] }),
    ]);
    fixture.cancel("array", None);
    fixture.retry("array", Some(12));
    fixture.retry("array", Some(13));
    fixture
}

mod soak {
    use super::*;

    #[test]
    fn copying_works_from_every_position_while_the_sender_adds_events() {
        let fixture = fixture_with_removed_rows();
        let events = &fixture.events;
        let expected = rows(&fixture);
        let blobs = &fixture.history().inner.blobs;
        for step in [0, 1] {
            // To save time, test only every third position in the variant where the sender keeps adding events.
            for behind in (0..=events.len()).step_by(1 + 2 * step) {
                let sender = HistoryReplica::with(blobs);
                let receiver = HistoryReplica::with(blobs);
                receiver.history().apply(&events[..behind]).unwrap();
                let mut given = if step == 0 { events.len() } else { behind };
                sender.history().apply(&events[..given]).unwrap();
                loop {
                    // Use one row per chunk, so that the sender adds events after each row.
                    let chunk = sender.history().export_up_to(&receiver.history().copy_cursor(), 1).unwrap();
                    receiver.history().import(&chunk).unwrap();
                    if chunk.is_last() && given == events.len() {
                        break;
                    }
                    let next = events.len().min(given + step);
                    sender.history().apply(&events[given..next]).unwrap();
                    given = next;
                }
                assert_eq!(
                    receiver.rows(),
                    expected,
                    "{behind} of {} events, {step} at a time",
                    events.len()
                );
            }
        }
    }
}
