//! Hundreds of megabytes go up, are kept and are fetched, while each controller has a fault of its own.

use std::{fs, path::Path, process::Command, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, Replicas, wait};

const STORY: &str = "large_data";
/// Enough for the log and for small content; a controller with so little cannot keep the data.
const SHORT_DISK_MIB: u32 = 288;
const DISK_MIB: u32 = 2048;
/// How long a controller stands still.
const STOPPED: Duration = Duration::from_secs(60);
/// A transfer is under way once this many bytes have arrived.
const UNDER_WAY: u64 = 10_000_000;
const JOB: &str = "
command: |
  tr '\\000-\\377' '\\001-\\377\\000' < ${{inputs.data}} > outputs/first
  tr '\\000-\\377' '\\002-\\377\\000\\001' < ${{inputs.data}} | head -c 200000000 > outputs/second
inputs:
  data: {type: uri_file, path: data.bin}
compute: large
";

/// Runs a command of a client, and a fault while the command writes to `folder`.
fn run_with_fault(
    replicas: &mut Replicas,
    arguments: &[&str],
    folder: &Path,
    fault: impl FnOnce(&mut Replicas) -> Result<()>,
) -> Result<CommandResult> {
    let mut command = replicas.command(0, arguments);
    let ended = thread::spawn(move || CommandResult::run(&mut command));
    wait::until_every(Duration::from_millis(20), wait::DEADLINE, "the transfer to be under way", || {
        ensure!(!ended.is_finished(), "`{}` ended before the fault", arguments.join(" "));
        Ok((size(folder) >= UNDER_WAY).then_some(()))
    })?;
    fault(replicas)?;
    ended.join().ok().context("the client's thread panicked")??.succeeded()
}

/// The bytes in all files below a folder; 0 if it does not exist. Files may go meanwhile.
fn size(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    });
    sizes.sum()
}

/// Kills a controller and starts it again, as its supervisor does.
fn kill_and_restart(replicas: &mut Replicas, at: usize) -> Result<()> {
    replicas.kill(at)?;
    thread::sleep(Duration::from_secs(2));
    replicas.start(at)
}

#[test]
fn large_transfers_need_no_manual_retry_while_controllers_fail_in_turn() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    for (at, mib) in [(0, DISK_MIB), (1, DISK_MIB), (2, SHORT_DISK_MIB)] {
        if !replicas.put_on_small_disk(at, STORY, mib)? {
            return replicas.finish();
        }
    }
    replicas.start_all()?;
    let pool =
        json!({"type": "amlcompute", "size": "Standard_D2s_v3", "min_instances": 1, "max_instances": 1});
    replicas.caller(0).apply_pool("large", &pool)?;
    let folder = replicas.home().path().join("large");
    fs::create_dir(&folder)?;
    shell(&folder, "head -c 300000000 /dev/urandom > data.bin")?;
    fs::write(folder.join("job.yml"), JOB)?;
    let job = folder.join("job.yml").display().to_string();

    let blobs = replicas.data(0).join("store/blobs");
    let submit = ["submit", &job, "--name", "large"];
    run_with_fault(&mut replicas, &submit, &blobs, |replicas| kill_and_restart(replicas, 0))?;

    let state = |replicas: &Replicas| -> Result<Value> {
        replicas.caller(replicas.leader()?.at).get("/runs/large")?.json()
    };
    wait::until("its outputs to be sent", || {
        let state = state(&replicas)?["state"].as_str().map(str::to_owned);
        Ok(matches!(state.as_deref(), Some("Finalizing" | "Completed")).then_some(()))
    })?;
    let stopped = replicas.pause(1)?;
    thread::sleep(STOPPED);
    stopped.resume()?;
    replicas.tidegate(0, &["run", "wait", "large"])?.succeeded()?;
    let run = state(&replicas)?;
    assert_eq!(run["attempts"].as_array().map(Vec::len), Some(1), "the work was done once: {run}");

    let fetched = folder.join("fetched");
    let to = fetched.display().to_string();
    let leader = replicas.leader()?.at;
    let download = ["run", "download", "large", "--path", &to];
    run_with_fault(&mut replicas, &download, &fetched, |replicas| kill_and_restart(replicas, leader))?;
    shell(
        &folder,
        "tr '\\000-\\377' '\\001-\\377\\000' < data.bin | cmp - \"$(find fetched -name first)\"
         tr '\\000-\\377' '\\002-\\377\\000\\001' < data.bin | head -c 200000000 | cmp - \"$(find fetched -name second)\"",
    )?;
    replicas.finish()
}

fn shell(folder: &Path, script: &str) -> Result<()> {
    let status = Command::new("sh").args(["-ec", script]).current_dir(folder).status()?;
    ensure!(status.success(), "{script}: {status}");
    Ok(())
}
