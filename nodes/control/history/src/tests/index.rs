//! Compares the answers of the index with those of a full read, while a random history changes.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::tracking::{ItemKind, LoggedPoint, NewItem, RunScope, StoredFile, TrackingChange};
use crate::{StorageMeter, WorkspaceStorage, tombstones};
use tidegate_store::tracking::{RUN_SCHEMA, SearchFilter, SearchOrder, job_run_id};

const EXPERIMENTS: [&str; 3] = ["tests", "Default", "other"];
const VALUES: [f64; 7] = [-1.5, -0.0, 0.0, 0.5, 0.5, f64::INFINITY, f64::NAN];

/// The jobs, attempts and tracked runs that were made so far. Some of them are gone, and requests for those are refused.
#[derive(Default)]
struct RandomTracking {
    jobs: Vec<(RunId, String)>,
    fences: Vec<Fence>,
    keys: Vec<String>,
}

impl RandomTracking {
    fn change_job(&mut self, fixture: &mut HistoryFixture, random: &mut StdRng) {
        let job = self.jobs.choose(random).cloned();
        match (random.random_range(0..7), job) {
            (0 | 1, Some((run, _))) => self.fences.push(fixture.start(run, random.random_range(0..2))),
            (2 | 3, _) if !self.fences.is_empty() => {
                fixture.end(*self.fences.choose(random).unwrap(), End::Succeeded)
            }
            (4, Some((run, name))) => {
                fixture.cancel(&name, None);
                if random.random() {
                    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![run] })]);
                } else {
                    fixture.retry(&name, None);
                }
            }
            _ => {
                let name = format!("job{}", self.jobs.len());
                let experiment = (*EXPERIMENTS.choose(random).unwrap()).to_owned();
                let body = format!("{{\"n\": {}}}", 10_u32.pow(random.random_range(0..5)));
                let run = fixture
                    .submit(Submit { experiment, ..submission(&name, random.random_range(1..3), &body) });
                self.keys.extend([job_run_id(run, 0), job_run_id(run, 1)]);
                self.jobs.push((run, name));
            }
        }
    }

    fn change_tracked(&mut self, fixture: &mut HistoryFixture, random: &mut StdRng) {
        let mut kind = ItemKind::Run;
        let mut key = self.keys.choose(random).cloned().unwrap_or_default();
        let experiment = (*EXPERIMENTS.choose(random).unwrap()).to_owned();
        let change = match random.random_range(0..16) {
            0..3 => {
                key = format!("{:032x}", random.random::<u128>());
                self.keys.push(key.clone());
                let started = Some(random.random_range(0..3) * 50_000);
                TrackingChange::Create(NewItem { experiment: "0".into(), started, ..NewItem::default() })
            }
            3 => TrackingChange::Move(experiment),
            4 => TrackingChange::SetDeleted(random.random()),
            5 => TrackingChange::Purge,
            6 => TrackingChange::Keep,
            7 => {
                kind = ItemKind::Experiment;
                key = random.random_range(1..3).to_string();
                let rename = TrackingChange::Update { name: Some(experiment), status: None, ended: None };
                if random.random() { rename } else { TrackingChange::SetDeleted(random.random()) }
            }
            8 => {
                let digest = fixture.history().inner.blobs.put(vec![0; random.random_range(1..5)]).unwrap();
                TrackingChange::PutFile(StoredFile { path: "file".into(), digest, size: 1 })
            }
            _ => {
                let point = LoggedPoint {
                    step: random.random_range(0..9),
                    time: 1,
                    value: *VALUES.choose(random).unwrap(),
                };
                TrackingChange::Log { metrics: vec![("loss".into(), vec![point])], texts: Vec::new() }
            }
        };
        let _may_be_refused = fixture.track(None, kind, &key, change);
    }
}

fn compare_lists(history: &RunHistory, page: (usize, usize)) {
    let everything = SearchFilter::parse("", &RUN_SCHEMA).unwrap();
    for experiment in EXPERIMENTS.map(|name| Some(name.to_owned())).into_iter().chain([None]) {
        let scope = RunScope {
            workspace: "default".into(),
            experiment_name: experiment,
            is_deleted: Some(false),
            with_silent_jobs: true,
            ..RunScope::default()
        };
        for order in ["", "start_time DESC", "metrics.loss", "metrics.loss DESC", "metrics.absent"] {
            let order = SearchOrder::parse(&[order], &RUN_SCHEMA).unwrap();
            let indexed =
                history.search_index(&scope, &everything, &order, page).expect("the index has this list");
            assert_eq!(
                indexed,
                history.scan_runs(&scope, &everything, &order, page).unwrap(),
                "{scope:?} {order:?}"
            );
        }
    }
    let [indexed, scanned] =
        [history.list_experiments("default"), history.scan_experiments("default")].map(|all| {
            let mut all: Vec<_> = all.unwrap().into_iter().map(|row| (row.name, row.id, row.runs)).collect();
            all.sort();
            all
        });
    assert_eq!(indexed, scanned);
}

fn measure(history: &RunHistory) -> WorkspaceStorage {
    StorageMeter::new(history, |_| Vec::new()).measure_workspace("default").unwrap()
}

#[test]
fn the_index_answers_like_a_full_read_of_a_changing_history() {
    for seed in 0..4 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut fixture = HistoryFixture::new();
        let mut made = RandomTracking::default();
        for round in 1..=60 {
            for _ in 0..random.random_range(1..6) {
                if random.random_bool(0.4) {
                    made.change_job(&mut fixture, &mut random);
                } else {
                    made.change_tracked(&mut fixture, &mut random);
                }
            }
            if round % 25 == 0 {
                tombstones::prune(&fixture.history().writer().db, 0).unwrap();
                fixture.reopen();
            }
            let history = fixture.history();
            compare_lists(history, (random.random_range(0..3), random.random_range(1..40)));
            let measured = measure(history);
            history.use_index(|_, index| index.execute("DELETE FROM measured", [])).unwrap();
            assert_eq!(measured, measure(history));
        }
    }
}

#[test]
fn a_damaged_index_is_built_again_and_history_is_not_blamed() {
    let mut fixture = HistoryFixture::new();
    fixture.submit(submission("one", 1, "{}"));
    assert!(fixture.history().update_index());
    fixture.history = None;
    std::fs::write(fixture.folder.path().join("history-index.db"), [7; 8192]).unwrap();
    fixture.reopen();
    assert_eq!(fixture.history().list_experiments("default").unwrap()[0].runs, 1);
    assert!(fixture.history().damage().is_none());
    compare_lists(fixture.history(), (0, 10));
}

#[test]
fn a_flipped_bit_in_the_index_changes_no_answer() {
    let mut fixture = HistoryFixture::new();
    fixture.submit(submission("one", 1, "{}"));
    let file = fixture.folder.path().join("history-index.db");
    let experiments =
        |fixture: &HistoryFixture| format!("{:?}", fixture.history().list_experiments("default").unwrap());
    let expected = experiments(&fixture);
    fixture.history = None;
    let intact = std::fs::read(&file).unwrap();

    // SQLite itself notices none of these, because each leaves a valid name. Byte 20 says whether there are checksums.
    let names: Vec<usize> = (0..intact.len()).filter(|at| intact[*at..].starts_with(b"default")).collect();
    assert!(!names.is_empty());
    for (at, bit) in names.into_iter().map(|at| (at, 1)).chain([(20, 8)]) {
        let mut damaged = intact.clone();
        damaged[at] ^= bit;
        fixture.history = None;
        std::fs::write(&file, damaged).unwrap();
        fixture.reopen();
        assert_eq!(experiments(&fixture), expected, "byte {at}");
        compare_lists(fixture.history(), (0, 10));
        assert!(fixture.history().damage().is_none());
    }
}

#[test]
fn the_space_of_forgotten_runs_is_returned() {
    let mut fixture = HistoryFixture::new();
    let body = format!(r#"{{"tags": {{"text": "{}"}}}}"#, "x".repeat(20_000));
    let runs: Vec<RunId> =
        (0..100).map(|number| fixture.submit(submission(&format!("run{number}"), 1, &body))).collect();
    for number in 0..100 {
        fixture.cancel(&format!("run{number}"), None);
    }
    fixture.reopen();
    let file = fixture.folder.path().join("history.db");
    let before = file.metadata().unwrap().len();
    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs })]);
    while fixture.history().release_space().unwrap() {}
    assert!(file.metadata().unwrap().len() < before / 4, "{before}");
}

#[test]
fn a_pinned_history_refers_to_what_was_deleted_since_and_not_to_what_came_later() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("old", 1, "{}"));
    fixture.cancel("old", None);
    let pinned = fixture.history().pin().unwrap();
    fixture.apply(vec![Command::Plan(PlanCommand::Forget { runs: vec![run] })]);
    fixture.submit(submission("new", 1, "{ }"));
    let referenced = pinned.into_view(Vec::new()).unwrap().list_referenced().unwrap();
    assert_eq!(referenced, Some([Digest::of(b"{}")].into()));
}
