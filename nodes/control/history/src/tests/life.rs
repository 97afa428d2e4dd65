//! Tests of the rows and events of runs and arrays.

use tidegate_types::event::{Ending, What};

use super::*;
use crate::{EventFilter, HistoryError};

const BODY: &str = r#"{"command": "true", "display_name": "Shown", "tags": {"team": "blue", "bare": null}}"#;

#[test]
fn a_run_is_recorded_from_submission_to_end() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("first", 1, BODY));
    let slot = Slot { run, element: 0 };
    let row = fixture.history().find_run("default", "first").unwrap().unwrap();
    assert_eq!((row.run, row.pool.as_str(), row.ending), (run, "cpu", None));
    assert_eq!(row.submit, Submit { body: Vec::new(), ..submission("first", 1, BODY) });
    assert_eq!(row.display_name.as_deref(), Some("Shown"));
    assert_eq!(fixture.history().load_body(run).unwrap().unwrap(), BODY.as_bytes());
    assert_eq!(
        fixture.history().list_tags(run).unwrap(),
        [("bare".to_owned(), None), ("team".to_owned(), Some("blue".to_owned()))]
    );

    let first = fixture.start(run, 0);
    fixture.end(first, End::Exited { code: 3 });
    let row = fixture.history().run(run).unwrap().unwrap();
    assert_eq!((row.started, row.ended, row.report), (Some(report(first, End::Stopped).started), None, None));
    let second = fixture.start(run, 0);
    fixture.end(second, End::Succeeded);

    let row = fixture.history().run(run).unwrap().unwrap();
    assert_eq!((row.ending, row.completed), (Some(Ending::Completed), 1));
    assert_eq!(row.ended, Some(WallMicros(fixture.state.applied() * 1_000_000)));
    assert_eq!(row.started, Some(report(first, End::Stopped).started), "the start of the first attempt");
    assert_eq!(row.report, Some(report(second, End::Succeeded)));
    let attempts = fixture.history().list_attempts(slot).unwrap();
    let listed: Vec<_> =
        attempts.iter().map(|row| (row.fence, row.attempt, row.accepted(), row.reason.as_deref())).collect();
    assert_eq!(listed, [(first, 1, false, Some("exit code 3")), (second, 2, true, None)]);
    assert_eq!(attempts[0].report, Some(report(first, End::Exited { code: 3 })));
    assert_eq!(fixture.history().attempt(second).unwrap().as_ref(), attempts.get(1));
    let element = fixture.history().load_element(slot).unwrap().unwrap();
    assert_eq!((element.ending, element.fence), (Ending::Completed, Some(second)));
    assert_eq!(fixture.history().applied_index(), fixture.state.applied());
}

#[test]
fn a_late_report_is_recorded_only_after_the_upgrade_and_from_the_attempts_node() {
    for (state, node, counts) in
        [(State::founded(&[1]), 1, false), (State::new(), 2, false), (State::new(), 1, true)]
    {
        let mut fixture = HistoryFixture::of(state);
        let run = fixture.submit(submission("lost", 1, "{}"));
        let fence = fixture.start(run, 0);
        fixture.apply(vec![Command::Observed(Observation::AttemptLost { fence })]);
        let late = report(fence, End::Succeeded);
        let ended = Observation::Ended { node: NodeId(node), report: Box::new(late.clone()) };
        fixture.apply(vec![Command::Observed(ended)]);
        let attempt = fixture.history().attempt(fence).unwrap().unwrap();
        assert!(!attempt.accepted());
        assert_eq!(attempt.report.map(|report| report.started), counts.then_some(late.started));
    }
}

#[test]
fn lost_attempts_are_recorded_with_a_reason() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("lost", 1, "{}"));
    let mut fences = Vec::new();
    while fixture.history().run(run).unwrap().unwrap().ending.is_none() {
        let fence = fixture.start(run, 0);
        fences.push(fence);
        fixture.apply(vec![Command::Observed(Observation::AttemptLost { fence })]);
    }
    let row = fixture.history().run(run).unwrap().unwrap();
    assert_eq!((row.ending, row.failed, row.report), (Some(Ending::Failed), 1, None));
    assert!(row.reason.unwrap().contains("no longer knows"));
    let attempts = fixture.history().list_attempts(Slot { run, element: 0 }).unwrap();
    assert_eq!(attempts.len(), fences.len());
    assert!(attempts.iter().all(|attempt| attempt.ended.is_some() && !attempt.accepted()));
}

#[test]
fn elements_cancelled_together_are_listed_individually() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("array", 5000, "{}"));
    let fence = fixture.start(run, 0);
    fixture.end(fence, End::Succeeded);
    fixture.cancel("array", Some(2500));
    let running = fixture.start(run, 1);
    fixture.cancel("array", None);
    assert_eq!(fixture.history().run(run).unwrap().unwrap().canceled, 4998);
    fixture.end(running, End::Stopped);

    let row = fixture.history().run(run).unwrap().unwrap();
    assert_eq!((row.completed, row.failed, row.canceled), (1, 0, 4999));
    assert_eq!((row.ending, row.cancel_requested), (Some(Ending::Canceled), true));
    let mut listed = Vec::new();
    let mut cursor = None;
    loop {
        let page = fixture.history().list_elements(run, None, cursor, 700).unwrap();
        listed.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(listed.iter().map(|row| row.element).collect::<Vec<_>>(), (0..5000).collect::<Vec<_>>());
    assert!(listed.iter().skip(1).all(|row| row.ending == Ending::Canceled));
    assert_eq!(listed[2500].index + 2, listed[2501].index, "element 2500 was cancelled before the others");
    let one = |element| fixture.history().load_element(Slot { run, element }).unwrap();
    assert_eq!(one(4999).unwrap(), listed[4999]);
    assert_eq!(one(2500).unwrap(), listed[2500]);
    assert_eq!(one(5000), None);
    let completed = fixture.history().list_elements(run, Some(Ending::Completed), None, 10).unwrap().items;
    assert_eq!(completed, listed[..1]);
    let canceled = fixture.history().list_elements(run, Some(Ending::Canceled), None, 3).unwrap().items;
    assert_eq!(canceled, listed[1..4]);

    fixture.retry("array", Some(3000));
    assert_eq!(fixture.history().load_element(Slot { run, element: 3000 }).unwrap(), None);
    assert!(fixture.history().load_element(Slot { run, element: 3001 }).unwrap().is_some());
    let row = fixture.history().run(run).unwrap().unwrap();
    assert_eq!((row.ending, row.ended, row.canceled), (None, None, 4998));
}

#[test]
fn events_are_listed_by_run_or_node_newest_first() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("run", 3, "{}"));
    fixture.cancel("run", Some(1));
    fixture.retry("run", Some(1));
    let of_run = fixture.history().list_events(EventFilter::Run(run), None, 100).unwrap().items;
    assert!(matches!(of_run[0].what, What::Retried { .. }), "the newest event comes first");
    assert_eq!(of_run.len(), 3);
    let of_node = fixture.history().list_events(EventFilter::Node(NodeId(1)), None, 100).unwrap().items;
    assert_eq!(of_node.len(), 2, "the node was requested and became ready: {of_node:?}");
    let all = fixture.history().list_events(EventFilter::All, None, 100).unwrap().items;
    assert_eq!(all.len(), 7, "two events of the pool, two of the node and three of the run");
    let mut paged = Vec::new();
    let mut cursor = None;
    loop {
        let page = fixture.history().list_events(EventFilter::All, cursor, 1).unwrap();
        paged.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(paged, all);
    for event in &all {
        assert!(fixture.events.contains(event));
    }
}

#[test]
fn a_batch_with_a_wrong_digest_is_refused_completely() {
    let mut fixture = HistoryFixture::new();
    let mut wrong = submission("wrong", 1, "{}");
    wrong.body = b"something else".to_vec();
    let good = submission("good", 1, "{}");
    let submits = [good, wrong].map(|submit| client(ClientCommand::Submit(Box::new(submit))));
    let events = fixture.apply_to_state(submits.into());
    let before = fixture.dump();
    let error = fixture.history().apply(&events).unwrap_err();
    assert!(matches!(&error, HistoryError::Body { run } if run == "wrong"), "{error}");
    assert_eq!(fixture.dump(), before);
}

#[test]
fn a_flush_makes_earlier_writes_durable() {
    let mut fixture = HistoryFixture::new();
    fixture.submit(submission("run", 1, "{}"));
    fixture.history().flush().unwrap();
    // Copy only the two files that the flush has synced.
    let copy = TempDir::new().unwrap();
    for file in ["history.db", "history.db-wal"] {
        std::fs::copy(fixture.folder.path().join(file), copy.path().join(file)).unwrap();
    }
    let blobs = BlobStore::open(copy.path().join("blobs"), StoreOptions::default()).unwrap();
    let history = RunHistory::open(&copy.path().join("history.db"), blobs).unwrap();
    assert!(history.find_run("default", "run").unwrap().is_some());
    fixture.reopen();
    fixture.history().flush().unwrap();
}

#[test]
fn a_start_time_beyond_the_range_of_sqlite_does_not_stop_history() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("first", 1, BODY));
    let fence = fixture.start(run, 0);
    let report = Box::new(Report { started: WallMicros(u64::MAX), ..report(fence, End::Succeeded) });
    fixture.apply(vec![Command::Observed(Observation::Ended { node: NodeId(1), report })]);
    assert_eq!(fixture.history().run(run).unwrap().unwrap().ending, Some(Ending::Completed));
}

#[test]
fn a_scan_of_attempts_stops_when_it_is_canceled() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("train", 1, "{}"));
    fixture.start(run, 0);
    let scan = || fixture.history().scan_attempts(run, &mut |_| {});
    assert!(scan().is_ok());
    let caller = tidegate_store::cancellation::CancelOnDrop::default();
    let abandoned_scan = caller.attach(scan);
    drop(caller);
    assert!(abandoned_scan().is_err());
}
