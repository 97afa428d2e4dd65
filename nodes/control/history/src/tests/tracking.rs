//! Tests of metrics, parameters and files of tracked runs.

use tidegate_types::version::OLDEST;

use super::*;
use crate::tracking::{
    AttemptOnset, CurveWindow, ItemKind, ItemValues, LoggedPoint, NewItem, StoredFile, TrackedItem,
    TrackingAuthor, TrackingChange, TrackingRefusal, TrackingRequest, TrackingVerdict, ValueKind,
};
use tidegate_store::tracking::job_run_id;

impl HistoryFixture {
    pub(super) fn track(
        &mut self,
        attempt: Option<Fence>,
        kind: ItemKind,
        key: &str,
        change: TrackingChange,
    ) -> TrackingVerdict {
        self.track_as(("ann", Some(OLDEST)), attempt, kind, key, change)
    }

    fn track_as(
        &mut self,
        (user, version): (&str, Option<u32>),
        attempt: Option<Fence>,
        kind: ItemKind,
        key: &str,
        change: TrackingChange,
    ) -> TrackingVerdict {
        let author = TrackingAuthor { user: user.into(), from: String::new(), is_operator: false, attempt };
        let request = TrackingRequest {
            workspace: "default".into(),
            author,
            kind,
            key: key.into(),
            job_owner: None,
            change,
            version,
        };
        let batch = self.history().begin_batch(7, [request.encode().as_slice()].into_iter());
        self.apply(vec![client(ClientCommand::Track(batch))]);
        self.history().take_verdicts(7).unwrap().remove(0)
    }

    fn log(&mut self, attempt: Fence, key: &str, lr: &str, losses: &[(i64, f64)]) -> TrackingVerdict {
        let points = losses.iter().map(|&(step, value)| LoggedPoint { step, time: 1, value }).collect();
        let texts = vec![(ValueKind::Param, "lr".into(), lr.into())];
        self.track(
            Some(attempt),
            ItemKind::Run,
            key,
            TrackingChange::Log { metrics: vec![("loss".into(), points)], texts },
        )
    }

    fn tracked(&self, key: &str) -> (TrackedItem, ItemValues) {
        let run = self.history().find_tracked("default", ItemKind::Run, key).unwrap().unwrap();
        self.history().with_values(vec![run]).unwrap().remove(0)
    }

    /// A running job, its attempt, and the id of its own run.
    fn start_job(&mut self, name: &str) -> (RunId, Fence, String) {
        let run = self.submit(Submit { retries: 0, ..submission(name, 1, "{}") });
        (run, self.start(run, 0), job_run_id(run, 0))
    }
}

fn create(name: &str) -> TrackingChange {
    TrackingChange::Create(NewItem { name: name.into(), experiment: "0".into(), ..NewItem::default() })
}

#[test]
fn a_later_attempt_replaces_metrics_and_params_and_a_repeated_batch_is_ignored() {
    let mut fixture = HistoryFixture::new();
    let (run, first, id) = fixture.start_job("train");
    for _ in 0..2 {
        fixture.log(first, &id, "0.1", &[(0, 9.0), (1, 8.0), (2, 0.5), (3, f64::NAN)]).unwrap();
    }
    assert_eq!(fixture.tracked(&id).1.metrics[0].1.count, 4);
    assert!(matches!(fixture.log(first, &id, "0.2", &[(9, 1.0)]), Err(TrackingRefusal::ParamChanged { .. })));
    fixture.end(first, End::Exited { code: 1 });
    fixture.retry("train", None);
    let second = fixture.start(run, 0);
    fixture.log(second, &id, "0.2", &[(2, 7.0)]).unwrap();
    // The first attempt's node delivers its points late.
    fixture.log(first, &id, "0.1", &[(4, 0.1)]).unwrap();

    let (item, values) = fixture.tracked(&id);
    let points = fixture.history().load_points(&item, "loss", false).unwrap();
    let points: Vec<_> = points.iter().map(|(point, attempt)| (point.value, *attempt)).collect();
    assert_eq!(points, [(9.0, 1), (8.0, 1), (7.0, 2)]);
    assert_eq!(fixture.history().load_points(&item, "loss", true).unwrap().len(), 6);
    let window = CurveWindow { by_time: false, range: 0..=9, buckets: 10 };
    let curve = fixture.history().load_curve(&item, "loss", &window).unwrap();
    assert_eq!(curve.buckets.iter().map(|bucket| bucket.max).collect::<Vec<_>>(), [9.0, 8.0, 7.0]);
    assert_eq!(curve.attempts, [AttemptOnset { attempt: 2, x: 2 }]);
    let summary = values.metrics[0].1;
    assert_eq!((summary.last.value, summary.min, summary.max, summary.count), (7.0, 7.0, 9.0, 3));
    assert_eq!(values.text(ValueKind::Param, "lr"), Some("0.2"));
}

#[test]
fn an_attempt_counts_as_resumed_only_if_it_starts_past_half_of_the_previous_steps() {
    let mut fixture = HistoryFixture::new();
    let (run, mut fence, id) = fixture.start_job("train");
    // The third attempt logs nothing. The fifth resumes from the same old checkpoint as the fourth, and the sixth logs
    // at time intervals.
    for (steps, expected) in [
        (&[1, 100][..], false),
        (&[91, 200], true),
        (&[], false),
        (&[201, 300], true),
        (&[201, 300], false),
        (&[207, 400], false),
    ] {
        let points =
            |steps: &[i64]| steps.iter().map(|&step| LoggedPoint { step, time: 1, value: 1.0 }).collect();
        let system = [fence.0 as i64];
        let metrics = [("loss", steps), ("size", &[0]), ("system/cpu", &system)];
        let metrics = metrics.map(|(key, steps)| (key.to_owned(), points(steps))).into();
        fixture
            .track(Some(fence), ItemKind::Run, &id, TrackingChange::Log { metrics, texts: Vec::new() })
            .unwrap();
        assert_eq!(fixture.history().has_continued_steps("default", fence).unwrap(), expected, "{steps:?}");
        fixture.end(fence, End::Exited { code: 1 });
        fixture.retry("train", None);
        fence = fixture.start(run, 0);
    }
}

#[test]
fn a_job_determines_the_status_of_its_tracked_runs_and_other_jobs_cannot() {
    let mut fixture = HistoryFixture::new();
    let (_, attempt, id) = fixture.start_job("train");
    let (_, other, _) = fixture.start_job("other");
    fixture.track(Some(attempt), ItemKind::Run, "nested", create("nested")).unwrap();
    let finished = TrackingChange::Update { name: None, status: Some("FINISHED".into()), ended: Some(1) };
    fixture.track(Some(attempt), ItemKind::Run, &id, finished).unwrap();
    assert_eq!(fixture.tracked(&id).0.status, "RUNNING");
    assert!(matches!(fixture.log(other, &id, "1", &[]), Err(TrackingRefusal::NotYours(..))));
    let of_later_job = job_run_id(RunId(99), 0);
    assert!(fixture.track(Some(other), ItemKind::Run, &of_later_job, create("taken")).is_err());
    let made = [attempt, other]
        .map(|job| fixture.track(Some(job), ItemKind::Experiment, "", create("new")).unwrap());
    assert_eq!(made[0], made[1]);

    fixture.end(attempt, End::Exited { code: 1 });
    assert_eq!([id.as_str(), "nested"].map(|key| fixture.tracked(key).0.status), ["FAILED", "FAILED"]);
}

#[test]
fn tracked_runs_are_replicated_and_keep_their_blobs_until_their_job_is_deleted() {
    let mut fixture = HistoryFixture::new();
    let (_, attempt, id) = fixture.start_job("train");
    fixture.log(attempt, &id, "0.1", &[(0, 1.0)]).unwrap();
    let file = StoredFile { path: "model/weights".into(), digest: Digest::of(b"w"), size: 1 };
    fixture.track(Some(attempt), ItemKind::Run, &id, TrackingChange::PutFile(file.clone())).unwrap();
    fixture.end(attempt, End::Exited { code: 0 });

    let folder = TempDir::new().unwrap();
    let copy = open(folder.path());
    for is_kept in [true, false] {
        let chunk = fixture.history().export(&copy.copy_cursor(), fixture.state.applied()).unwrap();
        copy.import(&chunk).unwrap();
        let rows = |folder: &Path| dump(folder, &["tracked", "tracked_values", "tracked_points"]);
        assert_eq!(rows(folder.path()), rows(fixture.folder.path()));
        assert_eq!(copy.referenced_digests().unwrap().contains(&file.digest), is_kept);
        assert_eq!(copy.find_tracked("default", ItemKind::Run, &id).unwrap().is_some(), is_kept);
        fixture.apply(vec![client(ClientCommand::DeleteRun {
            workspace: "default".into(),
            run: "train".into(),
        })]);
    }
}

fn loss(step: i64, value: f64) -> TrackingChange {
    let points = vec![LoggedPoint { step, time: 2, value }];
    TrackingChange::Log { metrics: vec![("loss".into(), points)], texts: Vec::new() }
}

#[test]
fn a_job_can_log_to_an_ended_job_of_the_same_owner_but_cannot_delete_it() {
    let mut fixture = HistoryFixture::new();
    let (_, training, id) = fixture.start_job("train");
    fixture.log(training, &id, "0.1", &[(1, 9.0)]).unwrap();
    fixture.end(training, End::Exited { code: 0 });
    let (_, later, _) = fixture.start_job("later");
    for (author, change) in [
        (("bob", Some(OLDEST)), loss(2, 1.0)),
        (("ann", None), loss(2, 1.0)),
        (("ann", Some(OLDEST)), TrackingChange::Purge),
    ] {
        let verdict = fixture.track_as(author, Some(later), ItemKind::Run, &id, change);
        assert!(matches!(verdict, Err(TrackingRefusal::NotYours(..))), "{author:?}");
    }
    fixture.log(later, &id, "0.1", &[(2, 8.0)]).unwrap();
    assert_eq!(fixture.tracked(&id).1.metrics[0].1.count, 2);
}

#[test]
fn metric_points_accumulate_across_attempts_until_one_has_a_step() {
    for (version, counts) in [(Some(OLDEST), [4, 5, 3]), (None, [1, 2, 3])] {
        let mut fixture = HistoryFixture::new();
        let (run, first, id) = fixture.start_job("train");
        fixture.log(first, &id, "0.1", &[(0, 0.5), (0, 0.9), (0, 0.7)]).unwrap();
        fixture.end(first, End::Exited { code: 1 });
        fixture.retry("train", None);
        let second = fixture.start(run, 0);
        for (change, count) in [loss(0, 0.6), loss(0, 0.4), loss(1, 0.3)].into_iter().zip(counts) {
            fixture.track_as(("ann", version), Some(second), ItemKind::Run, &id, change).unwrap();
            let (item, values) = fixture.tracked(&id);
            assert_eq!(values.metrics[0].1.count, count);
            assert_eq!(fixture.history().load_points(&item, "loss", false).unwrap().len() as u64, count);
        }
    }
}

#[test]
fn a_kept_tracked_run_outlives_its_job_but_loses_its_files() {
    let mut fixture = HistoryFixture::new();
    let (_, attempt, id) = fixture.start_job("train");
    fixture.log(attempt, &id, "0.1", &[(0, 1.0)]).unwrap();
    let file = StoredFile { path: "weights".into(), digest: Digest::of(b"w"), size: 1 };
    for change in [TrackingChange::PutFile(file.clone()), TrackingChange::Keep] {
        fixture.track(Some(attempt), ItemKind::Run, &id, change).unwrap();
    }
    fixture.end(attempt, End::Exited { code: 0 });
    let (before, values) = fixture.tracked(&id);
    let folder = TempDir::new().unwrap();
    let copy = open(folder.path());
    copy.import(&fixture.history().export(&copy.copy_cursor(), fixture.state.applied()).unwrap()).unwrap();

    fixture
        .apply(vec![client(ClientCommand::DeleteRun { workspace: "default".into(), run: "train".into() })]);
    copy.import(&fixture.history().export(&copy.copy_cursor(), fixture.state.applied()).unwrap()).unwrap();
    let mut expected = before;
    expected.job = None;
    assert_eq!(copy.find_tracked("default", ItemKind::Run, &id).unwrap().as_ref(), Some(&expected));
    assert_eq!(fixture.tracked(&id), (expected, values));
    assert!(!copy.referenced_digests().unwrap().contains(&file.digest));
}

#[test]
fn a_history_copy_removes_withdrawn_points_and_keeps_those_logged_later() {
    let mut fixture = HistoryFixture::new();
    let (_, attempt, id) = fixture.start_job("train");
    let folder = TempDir::new().unwrap();
    let copy = open(folder.path());
    let withdraw = || TrackingChange::Withdraw("loss".into());
    let rounds = [(vec![loss(1, 0.9)], 1), (vec![withdraw(), loss(2, 0.8)], 1), (vec![withdraw()], 0)];
    for (changes, row_count) in rounds {
        for change in changes {
            fixture.track(Some(attempt), ItemKind::Run, &id, change).unwrap();
        }
        let chunk = fixture.history().export(&copy.copy_cursor(), fixture.state.applied()).unwrap();
        copy.import(&chunk).unwrap();
        let copied = dump(folder.path(), &["tracked_points"]);
        assert_eq!(copied, dump(fixture.folder.path(), &["tracked_points"]));
        assert_eq!(copied.lines().count(), row_count);
    }
}

#[test]
fn withdrawing_a_metric_leaves_no_removal_record_before_the_upgrade() {
    let mut fixture = HistoryFixture::new();
    let (_, attempt, id) = fixture.start_job("train");
    for change in [loss(1, 0.9), TrackingChange::Withdraw("loss".into())] {
        fixture.track_as(("ann", None), Some(attempt), ItemKind::Run, &id, change).unwrap();
    }
    assert_eq!(dump(fixture.folder.path(), &["gone", "tracked_points"]), "");
}

#[test]
fn points_without_steps_still_accumulate_after_a_metric_is_withdrawn() {
    let mut fixture = HistoryFixture::new();
    let (run, mut attempt, id) = fixture.start_job("train");
    for value in [0.9, 0.8] {
        fixture.track(Some(attempt), ItemKind::Run, &id, loss(0, value)).unwrap();
        fixture.end(attempt, End::Exited { code: 1 });
        fixture.retry("train", None);
        attempt = fixture.start(run, 0);
    }
    for change in [loss(0, 0.7), TrackingChange::Withdraw("loss".into())] {
        fixture.track(Some(attempt), ItemKind::Run, &id, change).unwrap();
    }
    let (item, values) = fixture.tracked(&id);
    assert_eq!(values.metrics[0].1.count, 2);
    assert_eq!(fixture.history().load_points(&item, "loss", false).unwrap().len(), 2);
}

#[test]
fn users_can_delete_an_experiment_that_has_runs_of_their_restricted_tokens() {
    for (user, run_owner, is_allowed) in
        [("ann", "ann:contributor", true), ("ann:contributor", "ann", false), ("ann", "bob", false)]
    {
        let mut fixture = HistoryFixture::new();
        let user = (user, Some(OLDEST));
        let experiment = fixture.track_as(user, None, ItemKind::Experiment, "", create("tuning")).unwrap();
        let run = TrackingChange::Create(NewItem { experiment: experiment.clone(), ..NewItem::default() });
        fixture.track_as((run_owner, Some(OLDEST)), None, ItemKind::Run, "trial", run).unwrap();
        let verdict =
            fixture.track_as(user, None, ItemKind::Experiment, &experiment, TrackingChange::SetDeleted(true));
        assert_eq!(verdict.is_ok(), is_allowed, "a run of {run_owner}: {verdict:?}");
    }
}

#[test]
fn inputs_of_an_earlier_release_become_parameters_without_their_passwords() {
    let mut fixture = HistoryFixture::new();
    let body =
        r#"{"inputs": {"lr": 1e-7, "amp": true, "data": {"path": "x"}, "url": "https://u:secret@h/"}}"#;
    let id = job_run_id(fixture.submit(submission("train", 1, body)), 0);
    let expected = [("amp", "True"), ("lr", "1e-7"), ("url", "****")];
    let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(fixture.tracked(&id).1.texts(ValueKind::Param), expected);

    fixture.history = None;
    let db = rusqlite::Connection::open(fixture.folder.path().join("history.db")).unwrap();
    db.execute_batch("DELETE FROM tags; DROP TABLE backfills").unwrap();
    drop(db);
    fixture.reopen();
    assert_eq!(fixture.tracked(&id).1.texts(ValueKind::Param), expected);
}
