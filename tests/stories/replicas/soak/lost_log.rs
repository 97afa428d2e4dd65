//! A node loses its power under a run that prints each second: the controllers have the run's log.

use std::fs;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use tidegate_tests::{NodeProcessRole, Replicas, wait};

/// The first attempt counts for ever, and notes each number in the file `$1` once it is printed.
const COUNT: &str = r#"[ -e "$1" ] && exit; echo warning >&2; for n in $(seq 9999); do echo $n; echo $n >> "$1"; sleep 1; done"#;
/// So many lines, one a second, may be lost.
const MAX_LOST: usize = 5;

/// The standard output of the first attempt, as a controller tells it.
fn first_log(replicas: &Replicas, at: usize) -> Result<String> {
    let log = replicas.tidegate(at, &["run", "logs", "count", "--attempt", "1"])?.succeeded()?;
    ensure!(log.stderr.contains("may lack its end") && log.stderr.ends_with("warning\n"), "{}", log.stderr);
    Ok(log.stdout)
}

#[test]
fn the_log_of_a_lost_attempt_misses_at_most_its_last_seconds() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.set_lost_after(12)?;
    replicas.start_all()?;
    let pool = json!({"type": "amlcompute", "size": "Standard_D4s_v3", "max_instances": 2});
    replicas.caller(0).apply_pool("busy", &pool)?;
    let folder = replicas.home().path().to_owned();
    let counted = folder.join("counted");
    let job = folder.join("job.yml");
    let command = COUNT.replace("$1", &counted.display().to_string());
    fs::write(&job, format!("command: |\n  {command}\ncompute: azureml:busy\n"))?;
    replicas.tidegate(0, &["submit", &job.display().to_string(), "--name", "count"])?.succeeded()?;
    let printed = || Ok(fs::read_to_string(&counted).unwrap_or_default());
    wait::until_value("the run to print", printed, |text| text.lines().count() > MAX_LOST + 1)?;

    // SIGSTOP simulates a power loss: the processes go silent, and the provider does not restart them.
    for role in [NodeProcessRole::Agent, NodeProcessRole::Keeper] {
        replicas.processes(role)?.iter().try_for_each(|process| process.signal(Signal::STOP))?;
    }
    let lines = printed()?.lines().count();
    let run = || replicas.caller(0).get("/runs/count")?.json::<Value>();
    wait::until_value("the node to be silent", run, |run| run["attempts"][0]["log_may_lack_end"] == true)?;
    let check = |log: &str| {
        let is_whole = log.lines().zip(1..).all(|(line, number)| line == number.to_string());
        assert!(is_whole && log.lines().count() + MAX_LOST >= lines, "{lines} were printed: {log}");
    };
    check(&first_log(&replicas, 1)?);

    let ended = wait::until_value("the run to end elsewhere", run, |run| run["state"] == "Completed")?;
    ensure!(ended["attempts"][0]["started_at"].is_string(), "{ended}");
    let copies = || (0..3).map(|at| Ok(fs::read_dir(replicas.data(at).join("store/logs"))?.count())).sum();
    wait::until_value("the stored log to replace all copies", copies, |count: &usize| *count == 0)?;
    let log = first_log(&replicas, 0)?;
    check(&log);
    let tail = replicas.caller(2).get("/runs/count/logs?attempt=1&stream=stdout&tail=1")?.body;
    assert_eq!(Some(tail.trim_end()), log.lines().last());
    assert_eq!(replicas.caller(1).get("/runs/count/logs?all_attempts=true&stream=stdout")?.body, log);

    // A controller that joins later never had a copy of the log, and must still serve it.
    let new = replicas.add(0, None)?;
    replicas.start(new)?;
    replicas.wait_for_all()?;
    assert_eq!(first_log(&replicas, new)?, log);
    replicas.finish()
}
