//! The outputs of a run do not fit on the leader's disk.

use anyhow::{Context, Result};
use serde_json::Value;

use super::MIB;
use crate::faults::{CONTROLLERS, controllers, start};

#[test]
fn leadership_moves_if_outputs_do_not_fit_on_the_leaders_disk() -> Result<()> {
    const TEST_NAME: &str = "leadership_moves_if_outputs_do_not_fit_on_the_leaders_disk";
    let Some(mut replicas) = controllers(TEST_NAME)? else { return Ok(()) };
    for at in 0..CONTROLLERS {
        if !replicas.put_on_small_disk(at, TEST_NAME, 3 * MIB)? {
            return Ok(());
        }
    }
    start(&mut replicas)?;
    let leader = replicas.wait_for_all()?;
    // The remaining space suffices for the log and small outputs, but not for the large one.
    replicas.disk(leader.at)?.resize(MIB)?;
    let job = replicas.home().path().join("large.yml");
    let command = "mkdir -p outputs && head -c 200000000 /dev/zero > outputs/large";
    std::fs::write(&job, format!("command: {command}\ncompute: busy\n"))?;
    let job = job.to_str().context("the path of the temporary directory is not valid UTF-8")?;
    replicas.tidegate(leader.at, &["submit", job, "--name", "large", "--wait"])?.succeeded()?;
    assert_ne!(replicas.leader()?.at, leader.at, "a controller with enough disk space must lead");
    let run: Value = replicas.caller(leader.at).get("/runs/large")?.json()?;
    assert_eq!(run["attempts"].as_array().map(Vec::len), Some(1), "the command must run only once: {run}");
    // If a controller without space for the output leads again, the output is still fetched through it.
    replicas.stop(leader.at)?;
    replicas.start(leader.at)?;
    replicas.wait_for_all()?;
    let id = replicas.id(leader.at).to_string();
    replicas.tidegate(leader.at, &["controller", "lead", &id])?.succeeded()?;
    let to = replicas.home().path().join("fetched").display().to_string();
    replicas.tidegate(leader.at, &["run", "download", "large", "--path", &to])?.succeeded()?;
    replicas.finish()
}
