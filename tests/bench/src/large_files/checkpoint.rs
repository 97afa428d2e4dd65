//! A checkpoint from a joined machine to its controller, beside `rsync` to an `sshd`. Both go over the loopback interface.

use std::{
    env,
    net::{TcpListener, TcpStream},
    path::Path,
    process::Child,
};

use anyhow::Result;
use tidegate_tests::{FolderMachine, TestCluster, TestHome, wait};

use super::{ROUNDS, median, run, seconds_since, shell, size_mib, write_random};
use crate::report::{BenchFigure, BenchReport, FigureBound};

const NAME: &str = "large_checkpoint";

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    let mib = size_mib()?;
    report.title(&format!(
        "A checkpoint of {mib} MiB in four files over the network, relative to rsync over ssh"
    ));
    let path = env::var("PATH")? + ":/usr/sbin";
    let Some(sshd) =
        env::split_paths(&path).map(|folder| folder.join("sshd")).find(|program| program.exists())
    else {
        report.skipped(NAME, "it needs OpenSSH's sshd");
        return Ok(());
    };
    let home = TestHome::new()?;
    let _server = LoopbackSshd::start(&home, &sshd)?;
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

/// An `sshd` that accepts only a key of its own. Clients connect to it with the file `ssh_config`.
struct LoopbackSshd(Child);

impl LoopbackSshd {
    fn start(home: &TestHome, program: &Path) -> Result<LoopbackSshd> {
        let here = home.path().display();
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        shell(home, "ssh-keygen -q -t ed25519 -N '' -f key && echo \"* $(cat key.pub)\" > known")?;
        let port = address.port();
        home.write("ssh_config", format!("Port {port}\nIdentityFile {here}/key\nIdentityAgent none\nUserKnownHostsFile {here}/known\nBatchMode yes\n"))?;
        let config = format!(
            "ListenAddress {address}\nHostKey {here}/key\nAuthorizedKeysFile {here}/key.pub\nAuthenticationMethods publickey\n\
             StrictModes no\nPidFile none\nLogLevel FATAL\n"
        );
        let server =
            LoopbackSshd(home.command(program).arg("-Def").arg(home.write("sshd_config", config)?).spawn()?);
        wait::until("sshd to listen", || Ok(TcpStream::connect(address).ok()))?;
        Ok(server)
    }
}

impl Drop for LoopbackSshd {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("cannot stop sshd: {error}");
        }
    }
}
