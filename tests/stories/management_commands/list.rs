//! `tidegate run list`.

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, wait};

use super::list_runs;

pub(super) fn filters_select_runs(cluster: &TestCluster) -> Result<()> {
    let ended = || Ok(list_runs(cluster, &["--state", "Completed", "--state", "Failed"])?.len());
    wait::until_value("12 runs to end", ended, |count| *count == 12)?;

    let table = cluster.tidegate(["run", "list"])?.succeeded()?;
    assert_eq!(table.stdout.lines().count(), 51, "a heading and 50 runs: {table}");
    assert!(table.stderr.ends_with("50 of 312 shown; --limit shows more\n"), "{table}");
    let one = cluster.tidegate(["run", "list", "--name", "speech-by-lin-30"])?.succeeded()?;
    let lines: Vec<&str> = one.stdout.lines().collect();
    assert!(lines.len() == 2 && lines[0].ends_with("DISPLAY NAME"), "{one}");
    assert!(lines[1].ends_with("speech of lin"), "{one}");

    let all = list_runs(cluster, &[])?;
    for (option, value, part) in [
        ("--experiment", "mnist", "mnist-"),
        ("--tag", "owner=ada", "-by-ada-"),
        ("--tag", "owner", "-by-"),
        ("--name", "CIFAR of lin", "cifar-by-lin-"),
        ("--pool", "small", "check-"),
        ("--state", "Failed", "check-fails-"),
    ] {
        let mut expected = all.clone();
        expected.retain(|name, _| name.contains(part));
        assert_eq!(list_runs(cluster, &[option, value])?, expected, "{option} {value}");
    }
    several_pages_make_a_list(cluster)?;
    recent_runs_are_listed(cluster)
}

fn several_pages_make_a_list(cluster: &TestCluster) -> Result<()> {
    let page = cluster.json(["run", "list", "--experiment", "mnist", "--limit", "60"])?;
    let first = page["items"].as_array().context("a page has items")?;
    let cursor = page["next_cursor"].as_str().context("there is another page")?;
    let rest = list_runs(cluster, &["--experiment", "mnist", "--cursor", cursor])?;
    assert_eq!((first.len(), rest.len()), (60, 40));
    let is_repeated = |name: &str| rest.contains_key(name);
    assert!(!first.iter().filter_map(|run| run["name"].as_str()).any(is_repeated), "{page} {rest:?}");
    Ok(())
}

fn recent_runs_are_listed(cluster: &TestCluster) -> Result<()> {
    let file = cluster.job("command: echo late\ncompute: later\n")?;
    cluster.tidegate(["submit", &file, "--name", "late"])?.succeeded()?;
    let run = cluster.run("late")?;
    let submitted = run["submitted_at"].as_str().context("a run has the time of its submission")?;
    let recent = list_runs(cluster, &["--since", submitted])?;
    assert_eq!(recent.into_keys().collect::<Vec<_>>(), ["late"]);
    assert_eq!(list_runs(cluster, &["--since", "1h"])?.len(), 313);
    let (day, _) = submitted.split_once('T').context("a time has a date")?;
    assert!(list_runs(cluster, &["--since", day])?.contains_key("late"), "the day begins before the run");
    Ok(())
}
