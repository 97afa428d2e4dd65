//! Tests of listing runs with filters and cursors.

use tidegate_types::event::Ending;

use super::*;
use crate::run_list::list_query;
use crate::{HistoryCursor, RunFilter};

fn names(fixture: &HistoryFixture, filter: &RunFilter) -> Vec<String> {
    let page = fixture.history().list_runs(filter, None, 100).unwrap();
    page.items.into_iter().map(|row| row.submit.name).collect()
}

fn fixture_with_tagged_runs() -> HistoryFixture {
    let mut fixture = HistoryFixture::new();
    for (name, experiment, tags) in [
        ("alpha", "one", r#"{"team": "red", "kind": "blue"}"#),
        ("beta", "one", r#"{"team": "blue"}"#),
        ("gamma", "two", r#"{"team": "blue", "kind": null}"#),
        ("Delta", "two", "{}"),
    ] {
        let body = format!(r#"{{"display_name": "The {name} Run", "tags": {tags}}}"#);
        fixture.submit(Submit { experiment: experiment.into(), ..submission(name, 1, &body) });
    }
    let run = fixture.state.find_run("default", "beta").unwrap().0;
    let fence = fixture.start(run, 0);
    fixture.end(fence, End::Succeeded);
    fixture.cancel("alpha", None);
    fixture
}

#[test]
fn run_filters_narrow_the_list_and_can_be_combined() {
    let fixture = fixture_with_tagged_runs();
    let all = RunFilter::default();
    let tag = |key: &str, value: Option<&str>| Some((key.to_owned(), value.map(str::to_owned)));
    let submitted = |name| fixture.history().find_run("default", name).unwrap().unwrap().submitted;
    for (filter, expected) in [
        (all.clone(), vec!["Delta", "gamma", "beta", "alpha"]),
        (RunFilter { experiment: Some("one".into()), ..all.clone() }, vec!["beta", "alpha"]),
        (
            RunFilter { workspace: Some("default".into()), experiment: Some("one".into()), ..all.clone() },
            vec!["beta", "alpha"],
        ),
        (RunFilter { workspace: Some("other".into()), ..all.clone() }, vec![]),
        (
            RunFilter { pool: Some("cpu".into()), text: Some("A R".into()), ..all.clone() },
            vec!["Delta", "gamma", "beta", "alpha"],
        ),
        (RunFilter { text: Some("delta".into()), ..all.clone() }, vec!["Delta"]),
        (RunFilter { text: Some("%".into()), ..all.clone() }, vec![]),
        (RunFilter { endings: vec![None], ..all.clone() }, vec!["Delta", "gamma"]),
        (RunFilter { endings: vec![Some(Ending::Completed)], ..all.clone() }, vec!["beta"]),
        (
            RunFilter { endings: vec![Some(Ending::Canceled), Some(Ending::Completed)], ..all.clone() },
            vec!["beta", "alpha"],
        ),
        (
            RunFilter { endings: vec![Some(Ending::Canceled), None, None], ..all.clone() },
            vec!["Delta", "gamma", "alpha"],
        ),
        (RunFilter { tag: tag("team", Some("blue")), ..all.clone() }, vec!["gamma", "beta"]),
        (RunFilter { tag: tag("kind", None), ..all.clone() }, vec!["gamma", "alpha"]),
        (
            RunFilter { tag: tag("team", Some("blue")), experiment: Some("two".into()), ..all.clone() },
            vec!["gamma"],
        ),
        (RunFilter { submitted_from: Some(submitted("gamma")), ..all.clone() }, vec!["Delta", "gamma"]),
        (RunFilter { submitted_before: Some(submitted("beta")), ..all.clone() }, vec!["alpha"]),
    ] {
        assert_eq!(names(&fixture, &filter), expected, "{filter:?}");
    }
}

#[test]
fn runs_can_be_excluded_or_selected_by_their_numbers() {
    let fixture = fixture_with_tagged_runs();
    let number = |name| fixture.state.find_run("default", name).unwrap().0;
    let alpha = number("alpha");
    let gamma = number("gamma");
    let delta = number("Delta");
    let history = fixture.history();
    let names = |page: crate::HistoryPage<crate::RunRow>| -> Vec<String> {
        page.items.into_iter().map(|row| row.submit.name).collect()
    };
    let all = RunFilter::default();
    let page = history.list_runs_except(|run| run == gamma, &all, None, 2).unwrap();
    assert_eq!(page.next, Some(HistoryCursor::after(number("beta"))));
    assert_eq!(names(page), ["Delta", "beta"]);

    let open = RunFilter { endings: vec![None], experiment: Some("two".into()), ..all.clone() };
    let among = [delta, RunId(99), gamma, alpha];
    assert_eq!(names(history.filter_runs(&among, &open, 5).unwrap()), ["Delta", "gamma"]);
    let ended = vec![Some(Ending::Canceled), Some(Ending::Failed)];
    let ended = RunFilter { endings: ended, ..all.clone() };
    assert_eq!(names(history.filter_runs(&among, &ended, 5).unwrap()), ["alpha"]);
    let first = history.filter_runs(&among, &all, 1).unwrap();
    assert_eq!(first.next, Some(HistoryCursor::after(delta)));
    assert_eq!(names(first), ["Delta"]);
}

#[test]
fn a_filter_on_several_end_states_reads_the_index_in_order() {
    let fixture = HistoryFixture::new();
    let db = rusqlite::Connection::open(fixture.folder.path().join("history.db")).unwrap();
    let filter =
        RunFilter { endings: vec![Some(Ending::Failed), Some(Ending::Canceled)], ..RunFilter::default() };
    let (query, _) = list_query(&db, &filter, None).unwrap();
    let mut plan = db.prepare(&format!("EXPLAIN QUERY PLAN {query}")).unwrap();
    let steps = plan.query_map([], |row| row.get::<_, String>("detail")).unwrap();
    let steps: Vec<String> = steps.collect::<Result<_, _>>().unwrap();
    let searches = steps.iter().filter(|step| step.contains("INDEX runs_by_state (ending=?)")).count();
    let sorts = steps.iter().filter(|step| step.contains("TEMP B-TREE")).count();
    assert_eq!((searches, sorts), (2, 0), "{steps:?}");
}

#[test]
fn listing_a_rare_tag_or_experiment_does_not_scan_other_runs() {
    let mut fixture = fixture_with_tagged_runs();
    let queue = (0..1000).map(|number| submission(&format!("queued-{number}"), 1, "{}"));
    fixture.apply(queue.map(|run| client(ClientCommand::Submit(Box::new(run)))).collect());
    let db = rusqlite::Connection::open(fixture.folder.path().join("history.db")).unwrap();
    let of_experiment = RunFilter { experiment: Some("two".into()), ..RunFilter::default() };
    for filter in [
        RunFilter { tag: Some(("kind".into(), None)), ..RunFilter::default() },
        RunFilter { workspace: Some("default".into()), endings: vec![None], ..of_experiment.clone() },
        of_experiment,
    ] {
        for cursor in [None, Some(HistoryCursor::after(RunId(2000)))] {
            let (query, values) = list_query(&db, &filter, cursor).unwrap();
            let mut list = db.prepare(&query).unwrap();
            let found = list.query_map(rusqlite::params_from_iter(values), |_| Ok(())).unwrap().count();
            let steps = list.get_status(rusqlite::StatementStatus::VmStep);
            assert!(found == 2 && steps < 1000, "{found} runs in {steps} steps: {query}");
        }
    }
}

#[test]
fn a_cursor_stays_valid_when_runs_are_added() {
    let mut fixture = HistoryFixture::new();
    for i in 0..10 {
        fixture.submit(submission(&format!("run{i}"), 1, "{}"));
    }
    let filter = RunFilter::default();
    let first = fixture.history().list_runs(&filter, None, 4).unwrap();
    fixture.submit(submission("later", 1, "{}"));
    let cursor: HistoryCursor = first.next.unwrap().to_string().parse().unwrap();
    let second = fixture.history().list_runs(&filter, Some(cursor), 4).unwrap();
    let third = fixture.history().list_runs(&filter, second.next, 4).unwrap();
    assert_eq!(third.next, None);
    let listed: Vec<_> =
        first.items.iter().chain(&second.items).chain(&third.items).map(|row| row.run.0).collect();
    assert_eq!(listed, (1..=10).rev().collect::<Vec<_>>());
    // A page that contains the last run has no next page.
    assert_eq!(fixture.history().list_runs(&filter, None, 11).unwrap().next, None);
}

#[test]
fn invalid_cursors_are_refused() {
    for text in ["", ".", "1", "1.", "x.1", "1.1.1", "-1.0", "ffffffffffffffff.0", "1.' OR 1"] {
        assert!(text.parse::<HistoryCursor>().is_err(), "{text}");
    }
}

#[test]
fn queries_for_unknown_ids_are_empty() {
    let fixture = HistoryFixture::new();
    let history = fixture.history();
    assert_eq!(history.run(RunId(7)).unwrap(), None);
    assert_eq!(history.find_run("default", "x").unwrap(), None);
    assert_eq!(history.load_body(RunId(7)).unwrap(), None);
    assert_eq!(history.attempt(Fence(7)).unwrap(), None);
    assert_eq!(history.load_element(Slot { run: RunId(7), element: 0 }).unwrap(), None);
    assert!(history.list_elements(RunId(7), None, None, 5).unwrap().items.is_empty());
}
