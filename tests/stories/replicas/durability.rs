//! Data that a leader had acknowledged before it was killed is identical on the other controllers: uploads, outputs,
//! logs and history.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_store::Digest;
use tidegate_tests::{Replicas, TestCaller, wait};

use crate::replicas::{cluster, demand_all};

/// Number of runs that end before the leader is killed.
const RUNS: usize = 6;
const JOB: &str = r#"
command: |
  cat code.txt ${{inputs.data}} > outputs/both.bin
  cp ${{inputs.data}} ${{outputs.copy}}/
  cat code.txt
  cat code.txt >&2
  test ! -e fail || exit 3
code: .
inputs:
  data: {type: uri_file, path: data.bin}
outputs:
  copy: {type: uri_folder}
compute: azureml:busy
"#;

/// The uploaded text of a run. For every second run it is too large for the store's table of small blobs.
pub(super) fn content(run: usize) -> String {
    (0..1_000 + 9_000 * (run % 2)).map(|line| format!("line {line} of {run}\n")).collect()
}

/// The expected content of the output `both.bin`.
fn made_by(run: usize) -> String {
    format!("this is run {run}\n{}", content(run))
}

/// Writes a job to a new folder and submits it.
pub(super) fn submit(replicas: &Replicas, at: usize, run: usize) -> Result<String> {
    let name = format!("kept-{run}");
    let folder = replicas.home().path().join(format!("kept-{run}"));
    fs::create_dir(&folder)?;
    let file: PathBuf = folder.join("job.yml");
    fs::write(&file, JOB)?;
    fs::write(folder.join("code.txt"), format!("this is run {run}\n"))?;
    fs::write(folder.join("data.bin"), content(run))?;
    if run % 3 == 1 {
        fs::write(folder.join("fail"), "")?;
    }
    let file = file.display().to_string();
    replicas.tidegate(at, &["submit", &file, "--name", &name])?.succeeded()?;
    Ok(name)
}

pub(super) fn wait_for_end(caller: &TestCaller, run: &str) -> Result<()> {
    wait::until(&format!("{run} to end"), || {
        let state: Value = caller.get(&format!("/runs/{run}"))?.json()?;
        Ok(["Completed", "Failed"].iter().any(|end| state["state"] == *end).then_some(()))
    })
}

/// All that a controller returns about an ended run, by path.
pub(super) fn responses(caller: &TestCaller, run: &str) -> Result<BTreeMap<String, String>> {
    let mut responses = BTreeMap::new();
    let mut fetch = |path: String| -> Result<String> {
        let response = caller.get(&format!("/runs/{run}{path}"))?;
        responses.insert(path, response.body.clone());
        Ok(response.body)
    };
    for path in ["?element=0", "/elements", "/logs?stream=stdout", "/logs?stream=stderr"] {
        fetch(path.to_owned())?;
    }
    let outputs: Value = serde_json::from_str(&fetch("/outputs".to_owned())?)?;
    let outputs = outputs["items"].as_array().context("the response has no list of outputs")?;
    ensure!(outputs.len() == 2, "{run} has unexpected outputs: {outputs:?}");
    for output in outputs {
        let name = output["name"].as_str().context("an output has no name")?;
        let files: Vec<Value> = serde_json::from_str(&fetch(format!("/outputs/{name}"))?)?;
        let files = files.iter().filter(|entry| entry["kind"]["file"].is_object());
        for path in files.filter_map(|file| file["path"].as_str()) {
            fetch(format!("/outputs/{name}/{path}"))?;
        }
    }
    Ok(responses)
}

/// Uploads a blob and returns its path.
pub(super) fn upload(caller: &TestCaller, content: &str) -> Result<String> {
    let path = format!("/blobs/{}", Digest::of(content.as_bytes()));
    let response = caller.send(&format!("PUT /api/v1{path}"), content.as_bytes())?;
    ensure!(response.status == 201, "{response:?}");
    Ok(path)
}

mod soak {
    use super::*;

    #[test]
    fn data_acknowledged_by_a_killed_leader_is_identical_on_the_other_controllers() -> Result<()> {
        let (mut replicas, model) = cluster(3)?;
        model.submit_during(2, || {
            let before = replicas.wait_for_all()?;
            let old = replicas.caller(before.at);
            let mut known = Vec::new();
            for run in 0..RUNS {
                // Any controller may accept the run: an acknowledged run is known to all.
                let name = submit(&replicas, run % 3, run)?;
                wait_for_end(&old, &name)?;
                known.push((responses(&old, &name).context("reading from the old leader")?, name));
            }
            let both = known[0]
                .0
                .get("/outputs/default/outputs/both.bin")
                .context("the output `both.bin` is missing")?;
            assert!(*both == made_by(0), "the output differs from what the command wrote");

            // This run and these uploads are acknowledged immediately before the leader is killed.
            let last = submit(&replicas, before.at, RUNS)?;
            let uploads: Vec<String> = (100..110).map(content).collect();
            let paths = uploads.iter().map(|content| upload(&old, content)).collect::<Result<Vec<_>>>()?;
            replicas.kill(before.at)?;
            replicas.wait_for_lead_after(before.term)?;

            let next = replicas.leader()?;
            assert_ne!(next.at, before.at);
            for at in (0..3).filter(|at| *at != before.at) {
                let caller = replicas.caller(at);
                for (path, upload) in paths.iter().zip(&uploads) {
                    assert!(caller.get(path)?.body == *upload, "{path} differs on controller {at}");
                }
                for (before, name) in &known {
                    let now = responses(&caller, name)
                        .with_context(|| format!("reading from controller {at} after the fail-over"))?;
                    for (path, body) in before {
                        assert_eq!(Some(body), now.get(path), "{name}{path} differs on controller {at}");
                    }
                }
            }
            let next = replicas.caller(next.at);
            wait_for_end(&next, &last)?;
            let made = responses(&next, &last)?
                .remove("/outputs/default/outputs/both.bin")
                .context("the output `both.bin` is missing")?;
            assert!(made == made_by(RUNS));
            println!("{} runs and {} uploads are unchanged", known.len(), uploads.len());
            replicas.start(before.at)?;
            replicas.wait_for_all()?;
            Ok(())
        })?;
        demand_all(&replicas, &model)?;
        replicas.finish()
    }
}
