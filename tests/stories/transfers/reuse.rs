//! A step or a trial is reused only if all that it is given is unchanged.

mod random_changes;

use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{DataLab, folders};

fn run_stdout(lab: &DataLab, line: &str) -> Result<String> {
    Ok(lab.cluster.tidegate(line.split(' '))?.succeeded()?.stdout)
}

/// Runs a job to its end, and returns what `run explain` says, on one line.
fn complete(lab: &DataLab, name: &str, job: &Value) -> Result<String> {
    let file = lab.home.write("job.yml", job.to_string())?;
    let reuse = if job["settings"]["force_rerun"] == true { "" } else { " --reuse" };
    run_stdout(lab, &format!("submit {} --name {name} --wait{reuse}", file.display()))?;
    Ok(run_stdout(lab, &format!("run explain {name}"))?.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn explains(lab: &DataLab, name: &str, job: &Value, reason: &str) -> Result<()> {
    let output = complete(lab, name, job)?;
    ensure!(output.contains(reason), "expected `{reason}` in: {output}");
    Ok(())
}

/// Runs a job whose data asset has changed. Its `child` must neither be reused, for `reason`, nor read the other files.
fn fails(lab: &DataLab, (name, child): (&str, &str), job: &Value, reason: &str) -> Result<()> {
    let file = lab.home.write("job.yml", job.to_string())?;
    run_stdout(lab, &format!("submit {} --name {name} --reuse", file.display()))?;
    assert_eq!(lab.cluster.wait_for_end_of(name)?, "Failed");
    let output =
        run_stdout(lab, &format!("run explain {name}"))?.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(output.contains(reason), "expected `{reason}` in: {output}");
    lab.expect(child, "Failed", &["have changed since this version was made"]).map(drop)
}

#[test]
fn a_step_is_not_reused_if_its_data_changed_or_cannot_be_checked() -> Result<()> {
    let lab = folders::lab("")?;
    run_stdout(&lab, "data register rows azureml://datastores/share/paths/set")?;
    let set = lab.home.path().join("allowed/set");
    let command = format!("cd {}; test -e ../quiet || touch late", set.display());
    let step = json!({"command": command, "compute": "two", "inputs": {"rows": {"path": "azureml:rows:1"}}});
    let job = json!({"type": "pipeline", "jobs": {"s": step}});
    complete(&lab, "a", &job)?;
    assert_eq!(
        lab.cluster.run("a")?["result"],
        "all steps completed; the input `rows` changed during run a-s"
    );
    std::fs::remove_file(set.join("late"))?;
    explains(&lab, "b", &job, "its input `rows` changed during run a-s")?;
    std::fs::remove_file(set.join("late"))?;
    lab.home.write("allowed/quiet", "")?;
    complete(&lab, "c", &job)?;
    lab.home.write("allowed/set/a", "other\n")?;
    fails(&lab, ("d", "d-s"), &job, "the files of its input `rows` have changed since run c-s")?;
    symlink("../elsewhere", set.join("link"))?;
    fails(&lab, ("e", "e-s"), &job, "cannot check its input `rows` for changes: the link `link` leads out")
}

#[test]
fn a_trial_is_not_reused_once_its_data_has_changed() -> Result<()> {
    let lab = folders::lab("")?;
    run_stdout(&lab, "data register rows azureml://datastores/share/paths/set")?;
    let job = json!({
        "type": "sweep",
        "compute": "two",
        "sampling_algorithm": "grid",
        "search_space": {"x": {"type": "choice", "values": [1]}},
        "inputs": {"rows": {"path": "azureml:rows:1"}},
        "trial": {"command": "head -${{search_space.x}} ${{inputs.rows}}/a"},
    });
    complete(&lab, "a", &job)?;
    complete(&lab, "b", &job)?;
    lab.expect("b-1", "Completed", &["reused from run a-1"])?;
    lab.home.write("allowed/set/a", "corrected\n")?;
    fails(&lab, ("c", "c-1"), &job, "a trial was not reused: the files of its input `rows` have changed")
}
