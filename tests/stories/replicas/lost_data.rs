//! A controller whose data was lost or damaged can only join again as a new one.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{Replicas, faults::ClientModel};

use crate::replicas::{cluster, demand_all};

/// Position of the flipped bit in the written data, in thousandths.
const FLIPPED_AT: usize = 400;

/// Replaces a controller that is down with a new one, and waits until that votes instead.
fn replace(replicas: &mut Replicas, model: &ClientModel, lost: usize, voters: &mut [usize; 3]) -> Result<()> {
    let by = *voters.iter().find(|at| **at != lost).context("there is no other controller")?;
    let new = replicas.add(by, Some(lost))?;
    replicas.forget(lost);
    replicas.start(new)?;
    replicas.wait_until_ready(new)?;
    for voter in voters.iter_mut().filter(|voter| **voter == lost) {
        *voter = new;
    }
    replicas.wait_for_voters(voters)?;
    replicas.wait_for_all()?;
    model.wait_for_more(10)
}

/// Starts a controller that must refuse to run, with this exit code and these words in its log.
fn refuses(replicas: &mut Replicas, at: usize, code: i32, expected: &[&str]) -> Result<()> {
    let before = replicas.log(at).len();
    replicas.start(at)?;
    let status = replicas.wait_for_end(at)?;
    let output = replicas.log(at)[before..].to_owned();
    assert_eq!(status.code(), Some(code), "{output}");
    for part in expected {
        assert!(output.contains(part), "missing `{part}` in: {output}");
    }
    Ok(())
}

/// Flips a bit in the newest file of the log. Returns the file and its original content.
fn flip_a_bit(data: &Path) -> Result<(PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(data.join("log"))?;
    let paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let logs = paths.into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "raftlog"));
    let newest = logs.max().context("the log has no file")?;
    let bytes = fs::read(&newest)?;
    let end = bytes.iter().rposition(|byte| *byte != 0).context("the log is empty")?;
    let mut flipped = bytes.clone();
    flipped[end * FLIPPED_AT / 1000] ^= 0x10;
    fs::write(&newest, flipped)?;
    Ok((newest, bytes))
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("--archive").arg(from).arg(to).status()?;
    ensure!(status.success(), "cannot copy {}", from.display());
    Ok(())
}

mod soak {
    use super::*;

    #[test]
    fn a_controller_with_a_lost_or_damaged_folder_can_only_join_as_a_new_one() -> Result<()> {
        let (mut replicas, model) = cluster(3)?;
        let mut voters = [0, 1, 2];
        model.submit_during(2, || {
            model.wait_for_more(50)?;
            // The folder of a follower is lost; only a copy remains.
            let leader = replicas.wait_for_all()?;
            let lost = (leader.at + 1) % 3;
            replicas.kill(lost)?;
            let copy = replicas.home().path().join("copy");
            copy_folder(replicas.data(lost), &copy)?;
            fs::remove_dir_all(replicas.data(lost))?;
            refuses(
                &mut replicas,
                lost,
                2,
                &["is not the data directory of a controller", "controller add --replaces"],
            )?;
            replace(&mut replicas, &model, lost, &mut voters)?;
            fs::rename(&copy, replicas.data(lost))?;
            refuses(&mut replicas, lost, 0, &["was removed from cluster"])?;

            // A bit in the acknowledged part of the leader's log is flipped.
            let leader = replicas.wait_for_all()?;
            replicas.kill(leader.at)?;
            let (file, bytes) = flip_a_bit(replicas.data(leader.at))?;
            let place = file.display().to_string();
            let expected =
                ["must not be started on this directory again", "controller add --replaces", place.as_str()];
            refuses(&mut replicas, leader.at, 1, &expected)?;
            refuses(&mut replicas, leader.at, 1, &expected)?;
            replace(&mut replicas, &model, leader.at, &mut voters)?;
            // The controller cannot rejoin even if the file is repaired afterwards.
            fs::write(&file, bytes)?;
            refuses(&mut replicas, leader.at, 0, &["was removed from cluster"])
        })?;
        demand_all(&replicas, &model)?;
        // The two new controllers must form a working majority when the last original controller is down.
        let last = voters.iter().copied().min().context("there is no controller")?;
        replicas.kill(last)?;
        let callers = replicas.running().into_iter().map(|at| replicas.caller(at));
        let later = ClientModel::new(callers.collect(), model.tally().clone(), "later");
        later.submit(10, 2)?;
        demand_all(&replicas, &later)?;
        replicas.finish()
    }
}
