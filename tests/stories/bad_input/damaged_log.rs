//! The durable log after a crash: an incomplete last write is dropped and reported; damage to acknowledged
//! data is refused.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use tidegate_tests::TestCluster;

use crate::bad_input::assert_contains;

/// Starts a server, submits `count` runs that quota keeps from starting, and kills the server.
fn kill_with_runs(count: usize) -> Result<TestCluster> {
    let mut cluster = TestCluster::up()?;
    cluster.apply("{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}")?;
    let family = cluster.json(["pool", "show", "small"])?["family"]
        .as_str()
        .context("the pool has no family")?
        .to_owned();
    cluster.tidegate(["quota", "set", &family, "0"])?.succeeded()?;
    let file = cluster.job("command: echo\nenvironment: host\ncompute: small\n")?;
    for at in 0..count {
        cluster.tidegate(["submit", &file, "--name", &format!("run-{at}")])?.succeeded()?;
    }
    cluster.kill_controller()?;
    Ok(cluster)
}

/// The newest file of the log, its content, and the end of the written data.
fn newest_file(cluster: &TestCluster) -> Result<(PathBuf, Vec<u8>, usize)> {
    let mut files: Vec<PathBuf> = Vec::new();
    for entry in fs::read_dir(cluster.data().join("log"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "raftlog") {
            files.push(path);
        }
    }
    let newest = files.into_iter().max().context("the log has no file")?;
    let bytes = fs::read(&newest)?;
    let end = bytes.iter().rposition(|byte| *byte != 0).context("the log is empty")? + 1;
    Ok((newest, bytes, end))
}

/// All files below a folder, except lock files.
fn contents(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => all.extend(contents(&entry.path())?),
            kind if kind.is_file() && entry.file_name() != "lock" => {
                all.insert(entry.path(), fs::read(entry.path())?);
            }
            _ => {}
        }
    }
    Ok(all)
}

#[test]
fn an_incomplete_last_write_is_dropped_and_reported() -> Result<()> {
    for garbled in [false, true] {
        let mut cluster = kill_with_runs(5)?;
        let (file, mut bytes, end) = newest_file(&cluster)?;
        if garbled {
            bytes[end - 6..end].fill(0xA5);
            fs::write(&file, bytes)?;
        } else {
            fs::write(&file, &bytes[..end - 3])?
        }
        cluster.restart()?;
        assert_contains(
            &cluster.log(),
            &["last write was cut short by a crash", "are dropped", &file.display().to_string()],
        );
        for at in 0..4 {
            assert_eq!(cluster.state(&format!("run-{at}"))?, "Queued", "garbled: {garbled}");
        }
        let again = cluster.job("command: echo\nenvironment: host\ncompute: small\n")?;
        cluster.tidegate(["submit", &again, "--name", "later"])?.succeeded()?;
        let reports = cluster.log().matches("cut short").count();
        cluster.kill_controller()?;
        cluster.restart()?;
        assert_eq!(cluster.state("later")?, "Queued");
        assert_eq!(cluster.log().matches("cut short").count(), reports, "it must be reported only once");
    }
    Ok(())
}

#[test]
fn damaged_acknowledged_data_is_refused_and_not_changed() -> Result<()> {
    let mut cluster = kill_with_runs(8)?;
    let (file, original, end) = newest_file(&cluster)?;
    for position in [end / 3, end / 2] {
        let mut bytes = original.clone();
        bytes[position] ^= 0x10;
        fs::write(&file, &bytes)?;
        let before = contents(cluster.data())?;
        // The messages of the previous start must not satisfy the checks below.
        cluster.home().write("server.log", "")?;
        cluster.launch()?;
        let status = cluster.wait_for_end()?;
        assert_eq!(status.code(), Some(2), "{}", cluster.log());
        let expected =
            ["the log is damaged", &file.display().to_string(), "a valid one follows", "nothing was deleted"];
        assert_contains(&cluster.log(), &expected);
        assert_contains(&cluster.log(), &["Restore the data directory from a backup"]);
        let after = contents(cluster.data())?;
        let changed: Vec<_> = before
            .iter()
            .filter(|(path, bytes)| after.get(*path) != Some(bytes))
            .map(|(path, _)| path)
            .collect();
        assert!(changed.is_empty() && after.len() == before.len(), "changed: {changed:?}");
    }
    // With the original file, the server starts again and has all runs.
    fs::write(&file, original)?;
    cluster.restart()?;
    for at in 0..8 {
        assert_eq!(cluster.state(&format!("run-{at}"))?, "Queued");
    }
    Ok(())
}
