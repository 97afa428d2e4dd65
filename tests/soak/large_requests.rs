//! Twenty requests at once, each just below a size limit, to a server: it answers or refuses, goes on, and stays below 1 GiB.
//!
//! The figure is resident memory, as a cgroup counts it. `RLIMIT_DATA` would count the gibibyte of addresses that the allocator
//! reserves at its start.

mod flood;

use std::{fs, process::Command, thread, time::Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_store::Digest;
use tidegate_tests::{ApiResponse, TestCluster};

const MIB: usize = 1 << 20;
const AT_ONCE: usize = 20;

/// Prints an archive of links whose names fill the list of a folder, or a zip file with far too many files.
const ARCHIVE: &str = r#"
import sys, tarfile, zipfile
if sys.argv[1] == "zip":
    with zipfile.ZipFile(sys.stdout.buffer, "w") as archive:
        for n in range(600_000):
            archive.writestr(str(n), "")
else:
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|gz") as archive:
        for n in range(199_000):
            link = tarfile.TarInfo(f"{n:0100}")
            link.type, link.linkname = tarfile.SYMTYPE, "x" * int(sys.argv[1])
            archive.addfile(link)
"#;

fn archive(kind: &str) -> Result<Vec<u8>> {
    let made = Command::new("python3").args(["-c", ARCHIVE, kind]).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    Ok(made.stdout)
}

/// A run of nearly so many bytes that takes the most memory when it is parsed.
fn tiny_objects(bytes: usize) -> String {
    format!(r#"{{"job":{{"command":"true","tags":[{}0]}}}}"#, r#"{"":0},"#.repeat((bytes - 50) / 7))
}

fn batch(runs: impl Iterator<Item = String>) -> Vec<u8> {
    format!(r#"{{"runs":[{}]}}"#, runs.collect::<Vec<_>>().join(",")).into_bytes()
}

fn request(cluster: &TestCluster, line: &str, body: &[u8]) -> Result<ApiResponse> {
    let bearer = format!("Bearer {}", fs::read_to_string(cluster.data().join("token"))?.trim());
    cluster.long_request(line, &[("Host", &cluster.address().to_string()), ("Authorization", &bearer)], body)
}

fn peak_kib(cluster: &TestCluster) -> Result<usize> {
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.server_pid().context("no server")?))?;
    let peak = status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or_default();
    Ok(peak.split_whitespace().nth(1).context("no peak")?.parse()?)
}

/// Sends the bodies at once, and prints the statuses and the server's peak memory so far.
fn send_all(
    cluster: &TestCluster,
    what: &str,
    line: &str,
    body: impl Fn(usize) -> Vec<u8> + Sync,
) -> Result<()> {
    let started = Instant::now();
    let body = &body;
    // A server that rejects the request may close the connection while the body is still being sent.
    let send = |at| request(cluster, line, &body(at)).map_or(0, |response| response.status);
    let mut statuses: Vec<u16> = thread::scope(|scope| {
        let senders: Vec<_> = (0..AT_ONCE).map(|at| scope.spawn(move || send(at))).collect();
        senders.into_iter().map(|sender| sender.join().unwrap_or(500)).collect()
    });
    statuses.sort_unstable();
    cluster
        .tidegate(["status"])?
        .succeeded()
        .with_context(|| format!("after {what}: {}", cluster.log_tail()))?;
    let kib = peak_kib(cluster)?;
    println!("{what}: {statuses:?} in {:.1?}; peak {kib} KiB", started.elapsed());
    ensure!(kib < MIB, "{what}: the server has used more than 1 GiB");
    ensure!(!statuses.contains(&500) && statuses.iter().any(|status| (200..500).contains(status)), "{what}");
    Ok(())
}

#[test]
fn twenty_concurrent_maximum_size_requests_use_less_than_a_gibibyte() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: none, type: amlcompute, max_instances: 0}")?;

    send_all(&cluster, "JSON", "POST /api/v1/runs", |_| tiny_objects(MIB).into_bytes())?;
    let batches = "POST /api/v1/runs:batch";
    let too_many = batch((0..2_400_000).map(|_| r#"{"job":{"command":"true"}}"#.to_owned()));
    send_all(&cluster, "too many runs", batches, |_| too_many.clone())?;
    let large = batch((0..63).map(|_| tiny_objects(MIB)));
    send_all(&cluster, "large runs", batches, |_| large.clone())?;
    let run = |at, n| format!(r#"{{"job":{{"compute":"none","command":"echo {at} {n:06600}"}}}}"#);
    send_all(&cluster, "10,000 runs", batches, |at| batch((0..10_000).map(|n| run(at, n))))?;

    // Up to 200,000 runs are queued at this point, depending on the machine's speed. A new server is started, so that
    // their memory is not attributed to requests.
    drop(cluster);
    let cluster = TestCluster::up()?;
    cluster.apply("{name: none, type: amlcompute, max_instances: 0}")?;
    let blob = vec![7; 256 * MIB];
    let digest = Digest::of(&blob);
    send_all(&cluster, "blobs", &format!("PUT /api/v1/blobs/{digest}"), |_| blob.clone())?;
    let with_code =
        |code: &str| format!(r#"{{"job":{{"compute":"none","command":"true","code":"{code}"}}}}"#);
    send_all(&cluster, "a blob as code", "POST /api/v1/runs", |_| {
        with_code(&format!("tree:{digest}")).into()
    })?;
    for kind in ["zip", "4000"] {
        let archive = archive(kind)?;
        send_all(&cluster, "too long a list of files", "POST /api/v1/folders", |_| archive.clone())?;
    }
    let archive = archive("200")?;
    send_all(&cluster, "folders", "POST /api/v1/folders", |_| archive.clone())?;
    let folder: Value = request(&cluster, "POST /api/v1/folders", &archive)?.json()?;
    let code = folder["path"].as_str().with_context(|| folder.to_string())?;
    send_all(&cluster, "a large directory as code", "POST /api/v1/runs", |_| with_code(code).into())
}

#[test]
fn repeated_large_folder_uploads_do_not_leak_memory() -> Result<()> {
    let cluster = TestCluster::up()?;
    let archive = archive("200")?;
    let clear_refs = format!("/proc/{}/clear_refs", cluster.server_pid().context("no server")?);
    let mut peaks = Vec::new();
    for _ in 0..12 {
        // These concurrent requests keep many server threads alive.
        send_all(&cluster, "empty directories", "POST /api/v1/folders", |_| vec![0; 10_240])?;
        // Writing 5 to `clear_refs` resets the peak memory, so that each upload is measured separately.
        fs::write(&clear_refs, "5")?;
        ensure!(request(&cluster, "POST /api/v1/folders", &archive)?.status == 201);
        peaks.push(peak_kib(&cluster)?);
    }
    println!("peaks: {peaks:?} KiB");
    // The allocator releases pages late, which raises single peaks by up to 50%. A leak would raise all later peaks.
    ensure!(peaks[8..].iter().any(|peak| *peak < peaks[0] * 7 / 5), "the peak grows with each directory");
    Ok(())
}
