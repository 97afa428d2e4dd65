//! A controller is replaced under load. When its folder is gone, all logs, outputs and uploads are still there.

use std::fs;

use anyhow::Result;
use tidegate_tests::{Replicas, wait};

use super::durability::{content, responses, submit, upload, wait_for_end};
use crate::replicas::clients;

/// Replaces the leader of so many controllers. Returns after all that was stored has been read from the new one.
fn replace_the_leader(controllers: usize) -> Result<()> {
    let mut replicas = Replicas::create(controllers)?;
    replicas.start_all()?;
    let old = replicas.wait_for_all()?.at;
    // The new controller is added first, so that the clients know its address. It is started later.
    let new = replicas.add(old, Some(old))?;
    let model = clients(&replicas)?;
    let caller = replicas.caller(old);
    let mut runs = Vec::new();
    for run in 0..2 {
        let name = submit(&replicas, old, run)?;
        wait_for_end(&caller, &name)?;
        runs.push((responses(&caller, &name)?, name));
    }
    let mut uploads = vec![(upload(&caller, &content(100))?, content(100))];
    let mut voters: Vec<usize> = (0..controllers).filter(|at| *at != old).collect();
    model.submit_during(2, || {
        model.wait_for_more(5)?;
        replicas.start(new)?;
        // Uploads go on until the old controller refuses them.
        wait::until("the old controller to leave", || {
            let text = content(100 + uploads.len());
            let Ok(path) = upload(&caller, &text) else { return Ok(Some(())) };
            uploads.push((path, text));
            Ok(None)
        })?;
        assert!(replicas.wait_for_end(old)?.success(), "{}", replicas.log(old));
        Ok(())
    })?;
    replicas.forget(old);
    fs::remove_dir_all(replicas.data(old))?;
    voters.push(new);
    replicas.wait_until_ready(new)?;
    replicas.wait_for_voters(&voters)?;
    if controllers > 1 {
        lose_another(&mut replicas, voters[0])?;
    }
    let caller = replicas.caller(new);
    for (before, name) in &runs {
        assert!(responses(&caller, name)? == *before, "{name} differs");
    }
    for (path, text) in &uploads {
        assert!(caller.get(path)?.body == *text, "{path} differs");
    }
    replicas.finish()
}

/// Kills one more controller, when the list says that the others lack nothing.
fn lose_another(replicas: &mut Replicas, at: usize) -> Result<()> {
    wait::until_value(
        "all controllers to have all files",
        || Ok(replicas.tidegate(at, &["controller", "list"])?.succeeded()?.stdout),
        |list| list.matches("nothing").count() == 3,
    )?;
    replicas.kill(at)?;
    replicas.wait_for_all().map(drop)
}

#[test]
fn the_only_controller_is_replaced_without_loss() -> Result<()> {
    replace_the_leader(1)
}

#[test]
fn one_of_three_controllers_is_replaced_without_loss() -> Result<()> {
    replace_the_leader(3)
}
