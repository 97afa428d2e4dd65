//! A rank fails, or its host is gone.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{lab::Lab, wait};

use super::{submit, two_pairs};

pub(crate) fn the_rank_that_fails_first_is_named_and_all_others_end(lab: &Lab) -> Result<()> {
    let command = "python3 average.py; [ $RANK = 3 ] && exit 7; exec sleep 1234";
    submit(lab, "broken", "gang", two_pairs("pytorch", command))?;
    let client = lab.client()?;
    let ended = client.output("tidegate run wait broken")?;
    ensure!(ended.status.code() == Some(1), "{ended:?}");
    let shown: Value = client.tidegate("run show broken --element 1")?;
    let node = shown["attempts"][0]["node"].as_str().context("the attempt has no node")?;
    let expected = format!("rank 3 failed first, on {node} (");
    let note = client.run("tidegate run show broken")?;
    ensure!(note.contains(&expected) && note.contains("exit code 7"), "{note}");
    for machine in lab.machines().all() {
        let left = machine.processes("sleep 1234")?;
        ensure!(left.is_empty(), "{} still runs {left:?}", machine.name());
    }
    Ok(())
}

/// The ranks notice at once that one of them is silent, and fail. The program is not to blame, so the run starts again.
pub(crate) fn a_host_that_is_cut_off_is_replaced_and_its_peers_are_not_blamed(lab: &Lab) -> Result<()> {
    // In the first attempt, the last rank records its host name, and rank 0 fails once that host is cut off.
    let command = "python3 average.py
        [ $TIDEGATE_ATTEMPT -gt 1 ] && exit
        [ $RANK = 1 ] && hostname > /shared/journal/last
        [ $RANK = 0 ] && until [ -e /shared/journal/cut ]; do sleep 0.1; done && exit 1
        exec sleep 1000";
    let job = json!({"command": command, "resources": {"instance_count": 2}});
    submit(lab, "cut", "gang", job)?;
    let journal = lab.machines().shared().join("journal");
    let last = wait::until("the last rank to start", || {
        let name = std::fs::read_to_string(journal.join("last")).unwrap_or_default();
        Ok(Some(name.trim().to_owned()).filter(|name| !name.is_empty()))
    })?;
    lab.machines().cut_off(&last)?;
    std::fs::write(journal.join("cut"), "")?;
    let client = lab.client()?;
    client.run("tidegate run wait cut || { tidegate run show cut; false; }")?;
    let shown: Value = client.tidegate("run show cut")?;
    ensure!(shown["attempts"].as_array().is_some_and(|attempts| attempts.len() > 1), "{shown}");
    lab.machines().heal()
}
