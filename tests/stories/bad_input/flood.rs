//! A command that prints a gigabyte must not use much disk or memory.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use tidegate_tests::TestCluster;

use crate::bad_input::{POOL, assert_contains};

const MIB: u64 = 1 << 20;
/// The configured limit for each log.
const LIMIT: u64 = 64 * MIB;
/// Upper limit for the log while it is written, its stored copy and the space reserved for the durable log, including
/// what is printed between two checks of the size.
const DISK: u64 = 512 * MIB;
const MEMORY: u64 = 256 * MIB;

const PRINTS_A_GIGABYTE: &str = "\
command: |
  echo the first line
  yes 'a line of a flood that is one hundred bytes long, of which nobody will ever read more than a few, so' | head -c 1000000000
  echo; echo the last line
environment: host
compute: small
";

#[test]
fn a_huge_log_is_limited_to_its_first_and_last_parts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("server.toml");
    fs::write(&config, format!("logs.limit_mib = {}\n", LIMIT / MIB))?;
    let cluster = TestCluster::options().argument("--config").argument(&config).up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(PRINTS_A_GIGABYTE)?;
    let peak = AtomicU64::new(0);
    let over = AtomicBool::new(false);
    let memory = thread::scope(|scope| -> Result<Vec<(String, u64)>> {
        scope.spawn(|| {
            while !over.load(Ordering::Acquire) {
                peak.fetch_max(disk_usage(cluster.data()), Ordering::AcqRel);
                thread::sleep(Duration::from_millis(20));
            }
        });
        let ended = cluster
            .tidegate(["submit", &file, "--name", "flood", "--wait"])
            .and_then(|ended| ended.succeeded());
        over.store(true, Ordering::Release);
        ended?;
        let mut pids =
            vec![("controller".to_owned(), cluster.server_pid().context("the server is not running")?)];
        pids.extend(cluster.agents()?.iter().map(|agent| ("agent".to_owned(), agent.pid)));
        pids.extend(cluster.keepers()?.iter().map(|keeper| ("keeper".to_owned(), keeper.pid)));
        pids.into_iter().map(|(role, pid)| Ok((role, peak_memory(pid)?))).collect()
    })?;

    let peak = peak.into_inner();
    println!("peak of disk {} MiB, of memory {memory:?}", peak / MIB);
    assert!(peak > LIMIT && peak < DISK, "the peak of disk use was {} MiB", peak / MIB);
    assert_eq!(memory.len(), 3, "{memory:?}");
    assert!(memory.iter().all(|(_, max)| *max < MEMORY), "{memory:?}");

    let notes = cluster.run("flood")?["notes"].to_string();
    assert_contains(&notes, &["standard output grew to 953 MiB", "first and last parts", "64 MiB"]);
    let log = cluster.command().args(["run", "logs", "flood"]).output()?;
    assert!(log.status.success());
    let length = log.stdout.len() as u64;
    assert!(length > LIMIT / 2 && length < LIMIT + MIB, "the log has {length} bytes");
    let text = String::from_utf8(log.stdout)?;
    assert!(text.starts_with("the first line\na line of a flood"));
    assert!(text.ends_with("\nthe last line\n"));
    assert!(text.contains("bytes are left out here, since the log grew past its limit"));
    Ok(())
}

/// The disk space that a folder uses; holes in files do not count.
fn disk_usage(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries.flatten().map(of).sum()
}

/// The peak memory of a process, in bytes.
fn peak_memory(pid: i32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse()?;
    Ok(kib << 10)
}
