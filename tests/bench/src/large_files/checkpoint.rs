//! A checkpoint from a joined machine to its controller, beside `rsync` to an `sshd`. Both go over the loopback interface.

use anyhow::Result;
use tidegate_tests::{FolderMachine, TestCluster, TestHome};

use super::sshd::LoopbackSshd;
use super::{ROUNDS, median, run, seconds_since, shell, size_mib, write_random};
use crate::report::{BenchFigure, BenchReport, FigureBound};

const NAME: &str = "large_checkpoint";

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    let mib = size_mib()?;
    report.title(&format!(
        "A checkpoint of {mib} MiB in four files over the network, relative to rsync over ssh"
    ));
    let home = TestHome::new()?;
    let Some(_server) = LoopbackSshd::start(&home)? else {
        report.skipped(NAME, "it needs OpenSSH's sshd");
        return Ok(());
    };
    let rounds = (0..ROUNDS).map(|_| round(&home, mib)).collect::<Result<Vec<_>>>()?;
    let rsync = median(rounds.iter().map(|times| times.rsync));
    let synced = median(rounds.iter().map(|times| times.rsync + times.sync));
    let stored = median(rounds.iter().map(|times| times.stored));
    let figures = vec![
        BenchFigure::new("large_rsync", rsync, "s"),
        BenchFigure::new("large_rsync_and_sync", synced, "s"),
        BenchFigure::new(NAME, stored, "s").with("mib", mib),
        BenchFigure::new("large_checkpoint_ratio", stored / rsync, "ratio").target(FigureBound::Below(1.5)),
    ];
    report.add(NAME, figures, None)
}

/// The seconds of one round.
struct CheckpointRoundTimes {
    rsync: f64,
    sync: f64,
    /// From the end of a command until its checkpoint is stored.
    stored: f64,
}

fn round(home: &TestHome, mib: u64) -> Result<CheckpointRoundTimes> {
    let here = home.path().display();
    (0..4).try_for_each(|shard| write_random(home, &format!("shard-{shard}"), mib / 4))?;
    let rsync = shell(home, &format!("rsync -e 'ssh -F ssh_config' shard-* 127.0.0.1:{here}/copy/"))?;
    let sync = shell(home, "sync copy/*")?;
    shell(home, "rm -r copy && sync -f .")?;

    let cluster = TestCluster::up()?;
    let _machine = FolderMachine::join(&cluster, "machine", (2, 0), &[])?;
    run(
        &cluster,
        "save",
        &format!("command: mv {here}/shard-* $TIDEGATE_CHECKPOINT_DIR && touch {here}/saved\ncompute: lab"),
    )?;
    Ok(CheckpointRoundTimes { rsync, sync, stored: seconds_since(&home.path().join("saved"))? })
}
