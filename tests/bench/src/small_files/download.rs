//! The download of a checkpoint with many small files, in turns with `rsync` from an `sshd`. Both go over the loopback
//! interface. `BENCH_DATA_DIVISOR` makes the files fewer.

use std::{env, fs, time::Instant};

use anyhow::Result;
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};
use tidegate_tests::{CommandResult, TestCluster, TestHome};

use crate::{
    large_files::{median, run, shell, sshd::LoopbackSshd},
    report::{BenchFigure, BenchReport, FigureBound},
};

const NAME: &str = "small_download";
const FILES: u32 = 20_000;
const FILES_IN_FOLDER: u32 = 200;
const MAX_FILE_BYTES: usize = 4096;
const ROUNDS: u32 = 3;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    let files = FILES / env::var("BENCH_DATA_DIVISOR").map_or(Ok(1), |text| text.parse::<u32>())?;
    report.title(&format!("Downloading a checkpoint of {files} small files, relative to rsync over ssh"));
    let home = TestHome::new()?;
    let Some(_server) = LoopbackSshd::start(&home)? else {
        report.skipped(NAME, "it needs OpenSSH's sshd");
        return Ok(());
    };

    let here = home.path().display();
    write_files(&home, files)?;
    let cluster = TestCluster::up()?;
    run(&cluster, "save", &format!("command: cp -r {here}/set $TIDEGATE_CHECKPOINT_DIR"))?;

    // The server checks each file's access for a reader, but not for the cluster's owner.
    let reader = cluster.tidegate(["user", "create", "reader", "--role", "reader"])?.succeeded()?.stdout;
    let tokens = [cluster.token()?, reader.trim().to_owned()];

    // The copies stay until the end, because a file system is slow to reuse the inodes of deleted files.
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        shell(&home, "sync -f .")?;
        let rsync =
            shell(&home, &format!("rsync -a -e 'ssh -F ssh_config' 127.0.0.1:{here}/set rsync-{round}"))?;
        let owner = time_download(&cluster, &home, &tokens[0], &format!("owner-{round}"))?;
        let reader = time_download(&cluster, &home, &tokens[1], &format!("reader-{round}"))?;
        rounds.push([rsync, owner, reader]);
    }

    let mut figures = Vec::new();
    for (column, name) in ["small_rsync", NAME, "small_download_by_reader"].into_iter().enumerate() {
        let seconds: Vec<f64> = rounds.iter().map(|round| round[column]).collect();
        let figure = BenchFigure::new(name, median(seconds.iter().copied()), "s");
        figures.push(figure.with("files", files).with("rounds", seconds));
        if column > 0 {
            let ratio = median(rounds.iter().map(|round| round[column] / round[0]));
            figures.push(
                BenchFigure::new(format!("{name}_ratio"), ratio, "ratio").target(FigureBound::Below(1.0)),
            );
        }
    }
    report.add(NAME, figures, None)
}

/// Downloads the checkpoint to `folder`, checks it against the original, and returns the seconds of the download.
fn time_download(cluster: &TestCluster, home: &TestHome, token: &str, folder: &str) -> Result<f64> {
    let mut command = cluster.command();
    command
        .env("TIDEGATE_TOKEN", token)
        .args(["download", "save", "--checkpoint", "--out"])
        .arg(home.path().join(folder));

    shell(home, "sync -f .")?;
    let started = Instant::now();
    CommandResult::run(&mut command)?.succeeded()?;
    let seconds = started.elapsed().as_secs_f64();

    shell(home, &format!("diff -r set {folder}/checkpoint/set"))?;
    Ok(seconds)
}

/// Fills the directory `set` with files of random sizes and contents, which are the same in every measurement.
fn write_files(home: &TestHome, files: u32) -> Result<()> {
    let mut random = StdRng::seed_from_u64(1);
    for number in 0..files {
        let folder = home.path().join(format!("set/part-{}", number / FILES_IN_FOLDER));
        fs::create_dir_all(&folder)?;
        let mut content = vec![0; random.random_range(1..=MAX_FILE_BYTES)];
        random.fill_bytes(&mut content);
        fs::write(folder.join(format!("{number}.bin")), content)?;
    }
    Ok(())
}
