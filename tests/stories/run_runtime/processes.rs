//! The processes of a run: their signals, their limits, and what they leave on the machine.

use std::{fs, path::Path};

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

use crate::runs::{POOL, job};

#[test]
fn every_instance_gets_most_of_a_long_notice_without_any_option() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let command = "trap 'cat $TIDEGATE_NOTICE_FILE; exit' TERM; echo ready; while :; do sleep 0.05; done";
    let file = cluster.job(&job(command, "resources: {instance_count: 2}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "gang"])?.succeeded()?;
    let log = |rank| Ok(cluster.tidegate(["run", "logs", "gang", "--attempt", "1", "--rank", rank])?.stdout);
    for rank in ["0", "1"] {
        wait::until_value("the rank", || log(rank), |log| log == "ready\n")?;
    }

    let evict = "drill evict --pool small --rate 100%/s --at-most 1 --notice 20m --max-time 20s";
    cluster.tidegate(evict.split(' '))?.succeeded()?;
    let mut seconds = Vec::new();
    for rank in ["0", "1"] {
        let log = wait::until_value("the notice", || log(rank), |log| log.contains("evicted"))?;
        let notice: serde_json::Value = serde_json::from_str(log.trim_start_matches("ready\n"))?;
        seconds.extend(notice["seconds"].as_u64());
    }
    seconds.sort_unstable();
    assert!(matches!(seconds[..], [90, 800..=900]), "{seconds:?}");
    Ok(())
}

#[test]
fn sigterm_reaches_rank_processes_that_started_their_own_session() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let command =
        "setsid sh -c 'trap \"echo saved; exit\" TERM; echo ready; while :; do sleep 0.05; done' & wait";
    let file =
        cluster.job(&job(command, "resources: {instance_count: 2}\ntidegate: {grace_period: 3600}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "gang"])?.succeeded()?;
    let log = |rank| Ok(cluster.tidegate(["run", "logs", "gang", "--rank", rank])?.stdout);
    for rank in ["0", "1"] {
        wait::until_value("the rank", || log(rank), |log| log == "ready\n")?;
    }
    cluster.tidegate(["run", "cancel", "gang"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("gang")?, "Canceled");
    assert_eq!([log("0")?, log("1")?], ["ready\nsaved\n"; 2]);
    Ok(())
}

#[test]
fn a_preparation_timeout_and_an_oom_killed_child_fail_the_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(&job("echo never", "tidegate: {prepare: sleep 1000, prepare_timeout: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "hangs"])?.succeeded()?;
    let file =
        cluster.job(&job("python3 -c 'b = bytearray(400 << 20)' | cat", "resources: {memory: 50Mi}\n"))?;
    let hungry = cluster.tidegate(["submit", &file, "--name", "hungry", "--wait"])?;
    let hangs = cluster.tidegate(["run", "wait", "hangs"])?.ended_with(1)?;
    assert!(
        hangs.stderr.contains("`tidegate.prepare_timeout`") && !hangs.stderr.contains("limits.timeout"),
        "{hangs}"
    );

    let shown = cluster.tidegate(["run", "show", "hungry"])?.succeeded()?;
    if !shown.stdout.contains("memory are enforced") {
        tidegate_skip::report_skipped(
            "a_preparation_timeout_and_an_oom_killed_child_fail_the_run",
            "memory is not limited here",
        );
        return Ok(());
    }
    assert_eq!(cluster.state("hungry")?, "Failed", "although `cat` has returned 0");
    assert!(hungry.stderr.contains("out of memory"), "{hungry}");
    Ok(())
}

/// Makes a socket as deep below `TMPDIR` as Ray does, and a segment of shared memory. Reads another program's, then waits.
const LEAVES: &str = r#"
import mmap, os, socket, sys, time
socket.socket(socket.AF_UNIX).bind(os.environ["TMPDIR"] + "/" + "s" * 67)
def segment(name, flags):
    file = os.open(name, os.O_RDWR | flags); os.ftruncate(file, 4096); return mmap.mmap(file, 4096)
held = segment(sys.argv[1], os.O_CREAT), segment(sys.argv[2], 0)
print(os.environ["TMPDIR"])
open(os.environ["TIDEGATE_CHECKPOINT_DIR"] + "/state", "w").close()
time.sleep(1000)
"#;

#[test]
fn tmpdir_has_a_short_path_and_is_removed_with_the_runs_shared_memory() -> Result<()> {
    let earlier = tempfile::NamedTempFile::new_in("/dev/shm")?;
    let temp = tempfile::tempdir()?;
    let cluster =
        TestCluster::options().data(temp.path().join("homes/institute/firstname.lastname/data")).up()?;
    let script = cluster.home().write("leaves.py", LEAVES)?;
    let earlier = earlier.path().display();
    let run_segment = format!("{earlier}-of-run");
    let file = cluster.job(&format!("command: python3 {} {run_segment} {earlier}\n", script.display()))?;
    cluster.tidegate(["submit", &file, "--name", "leaves"])?.succeeded()?;
    // Once the checkpoint is stored, the same periodic check has also recorded the run's shared memory segments.
    wait::until_value("the checkpoint", || cluster.run("leaves"), |run| run["checkpointed_at"].is_string())?;
    let foreign = tempfile::NamedTempFile::new_in("/dev/shm")?;
    let tmpdir = cluster.tidegate(["run", "logs", "leaves"])?.succeeded()?.stdout;
    let left = [run_segment.as_str(), tmpdir.trim_end()];
    assert!(left.iter().all(|path| Path::new(path).exists()), "{left:?}");
    cluster.tidegate(["run", "cancel", "leaves"])?.succeeded()?;
    wait::until("its files to go", || {
        Ok(left.iter().all(|path| fs::symlink_metadata(path).is_err()).then_some(()))
    })?;
    assert!(Path::new(&earlier.to_string()).exists() && foreign.path().exists());
    Ok(())
}
