//! Records the input of real controllers during a real fail-over. Replaying it must give the same effects and states.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;
use tidegate_tests::Replicas;

use crate::replicas::{demand_all, start_cluster};

/// The numbers that a replay has compared.
#[derive(Debug, Clone, Copy, Default)]
struct ReplayComparison {
    steps: u64,
    effects: u64,
    states: u64,
    cut_short: bool,
}

#[test]
fn replaying_a_recorded_fail_over_gives_equal_effects_and_states() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.record_all();
    let (mut replicas, model) = start_cluster(replicas)?;
    let before = replicas.wait_for_all()?;
    let mut next = before.at;
    model.submit_during(2, || {
        model.wait_for_more(40)?;
        replicas.kill(before.at)?;
        next = replicas.wait_for_lead_after(before.term)?.at;
        model.wait_for_more(40)?;
        replicas.start(before.at)?;
        replicas.wait_for_all()?;
        let back = replicas.id(before.at).to_string();
        replicas.tidegate(next, &["controller", "lead", &back])?.succeeded()?;
        model.wait_for_more(20)
    })?;
    demand_all(&replicas, &model)?;
    for at in replicas.running() {
        replicas.stop(at)?;
    }

    let mut all = ReplayComparison::default();
    let mut records = 0;
    for at in 0..replicas.count() {
        for (start, record) in replicas.records(at).iter().enumerate() {
            let compared = replay(&replicas, record)?;
            println!("controller {at}, start {}: {compared:?}", start + 1);
            let was_killed = at == before.at && start == 0;
            assert!(!compared.cut_short || was_killed, "{} is incomplete", record.display());
            assert!(was_killed || compared.states > 0, "at least the last state must be compared");
            all.steps += compared.steps;
            all.effects += compared.effects;
            all.states += compared.states;
            records += 1;
        }
    }
    assert_eq!(records, 4, "expected two records of the restarted controller and one of each other");
    println!(
        "{} steps, {} effects and {} states of {records} records were equal",
        all.steps, all.effects, all.states
    );
    assert!(all.steps > 1000 && all.effects > 1000, "{all:?}");
    // A damaged record must be detected.
    let record = &replicas.records(next)[0];
    flip_bits(record)?;
    let refused = replicas.tidegate(0, &["sim", "replay", "--record", path(record)?])?;
    assert_ne!(refused.code, Some(0), "{refused}");
    replicas.finish()
}

fn replay(replicas: &Replicas, record: &Path) -> Result<ReplayComparison> {
    let replayed = replicas.tidegate(0, &["sim", "replay", "--record", path(record)?, "-o", "json"])?;
    let report: Value = replayed.succeeded()?.json()?;
    let number = |key: &str| report[key].as_u64().with_context(|| format!("no {key} in {report}"));
    Ok(ReplayComparison {
        steps: number("steps")?,
        effects: number("effects")?,
        states: number("states")?,
        cut_short: report["cut_short"].as_bool().context("the replay's output has no `cut_short`")?,
    })
}

fn path(of: &Path) -> Result<&str> {
    of.to_str().context("the path of the temporary directory is not valid UTF-8")
}

/// Flips a bit in a hundred places. Some of them may be times, whose change may have no effect.
fn flip_bits(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let step = bytes.len() / 100;
    bytes.iter_mut().step_by(step.max(1)).skip(1).for_each(|byte| *byte ^= 1);
    Ok(std::fs::write(path, bytes)?)
}
