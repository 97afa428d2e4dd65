//! Results stay until someone deletes them, or sets a retention and confirms what it deletes.

use std::fs;

use anyhow::Result;
use serde_json::json;
use tidegate_tests::faults::{FakeClock, FakedClocks};
use tidegate_tests::{TestCluster, TestHome, wait};

use crate::cli_usability::sh;
use crate::schedules::up_with;

const DAY: f64 = 24.0 * 3600.0;

fn list_names(cluster: &TestCluster) -> Result<Vec<String>> {
    let runs = cluster.caller()?.list("/runs")?;
    let mut names: Vec<String> =
        runs.iter().filter_map(|run| Some(run["name"].as_str()?.to_owned())).collect();
    names.sort();
    Ok(names)
}

#[test]
fn only_runs_that_left_no_file_or_metric_expire() -> Result<()> {
    let home = TestHome::new()?;
    let Some(clock) =
        FakeClock::new("only_runs_that_left_no_file", home.path(), FakedClocks::WallAndMonotonic)?
    else {
        return Ok(());
    };
    let cluster = up_with(&clock)?;
    let lines = r#"tidegate submit -n file --wait -- 'echo weights > model.pt'
        tidegate submit -n metric --wait -- tidegate metric loss=1
        ! tidegate submit -n failed --wait -- 'echo 1 > $TIDEGATE_CHECKPOINT_DIR/step; false'
        echo '{jobs: {a: {command: "true"}, b: {command: "touch b"}}}' | tidegate submit - -n steps --wait
        tidegate submit -n kept --wait -- true; tidegate run keep kept
        tidegate submit -n silent --wait -- echo only a log"#;
    sh(&cluster, lines)?.succeeded()?;
    let stays = |run| anyhow::Ok(cluster.run(run)?["removed_after"] == "9999-12-31T23:59:59.999Z");
    assert_eq!([stays("file")?, stays("steps-a")?, stays("silent")?], [true, true, false]);

    clock.set(31.0 * DAY)?;
    let is_expired = |names: &Vec<String>| !names.contains(&"silent".to_owned());
    let mut names =
        wait::until_value("the run without results to expire", || list_names(&cluster), is_expired)?;
    names.retain(|name| !name.starts_with("steps-"));
    assert_eq!(names, ["failed", "file", "kept", "metric", "steps"]);

    let refused =
        cluster.caller()?.send("PUT /api/v1/config", br#"{"key": "retention.days", "value": 30}"#)?;
    assert!(refused.status == 409 && refused.body.contains("of 4 ended runs"), "{}", refused.body);
    Ok(())
}

#[test]
fn a_lower_retention_deletes_nothing_until_it_is_confirmed() -> Result<()> {
    let home = TestHome::new()?;
    let file = home.write("server.toml", "retention.runs = 5\n")?;
    let mut cluster = TestCluster::options().argument("--config").argument(&file).up()?;
    sh(&cluster, "for name in a b c; do tidegate submit -n $name --wait -- touch model; done")?
        .succeeded()?;

    fs::write(&file, "retention.runs = 1\n")?;
    cluster.kill_controller()?;
    cluster.restart()?;
    assert_eq!(cluster.json(["config", "show", "retention.runs"])?["items"][0]["value"], json!(5));
    assert!(cluster.log().contains("retention.runs = 1 would now delete"), "{}", cluster.log_tail());

    cluster.tidegate(["config", "set", "retention.runs", "3"])?.succeeded()?;
    let refused = cluster.tidegate(["config", "set", "retention.runs", "1"])?.ended_with(2)?;
    assert!(refused.stderr.contains("2 ended runs, such as a, b"), "{refused}");
    assert_eq!(list_names(&cluster)?, ["a", "b", "c"]);

    cluster.tidegate(["config", "set", "retention.runs", "1", "--yes"])?.succeeded()?;
    wait::until_value("the retention to hold", || list_names(&cluster), |names| names == &["c"]).map(drop)
}
