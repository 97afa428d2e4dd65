//! Each hop of a large file by the command line, beside `cp` and `openssl`. `BENCH_DATA_DIVISOR` makes the files smaller.

pub(crate) mod checkpoint;
pub(crate) mod sshd;

use std::{fs, path::Path, time::Instant};

use anyhow::{Context, Result};
use tidegate_tests::{CommandResult, TestCluster, TestHome, percentile};

use crate::report::{BenchFigure, BenchReport, FigureBound};

const HOPS: [&str; 4] = ["stored", "staged", "downloaded", "uploaded"];
/// Each time is the median of this many rounds.
const ROUNDS: usize = 3;

/// The seconds of one round.
struct HopTimes {
    copy: f64,
    hash: f64,
    /// In the order of [`HOPS`].
    hops: [f64; 4],
    /// The peak memory of the controller and the agent together.
    memory_mib: f64,
}

pub(crate) fn hops(report: &mut BenchReport) -> Result<()> {
    let mib = size_mib()?;
    report.title(&format!(
        "Each hop of a file of {mib} MiB, relative to the longer of cp with sync and openssl"
    ));
    let rounds = (0..ROUNDS).map(|_| round(mib)).collect::<Result<Vec<_>>>()?;
    let copy = median(rounds.iter().map(|times| times.copy));
    let hash = median(rounds.iter().map(|times| times.hash));
    let mut figures =
        vec![BenchFigure::new("large_cp_and_sync", copy, "s"), BenchFigure::new("large_openssl", hash, "s")];
    for (index, hop) in HOPS.iter().enumerate() {
        let all: Vec<f64> = rounds.iter().map(|times| times.hops[index]).collect();
        let seconds = median(all.iter().copied());
        figures.extend([
            BenchFigure::new(format!("large_{hop}"), seconds, "s").with("mib", mib).with("rounds", all),
            BenchFigure::new(format!("large_{hop}_ratio"), seconds / copy.max(hash), "ratio")
                .target(FigureBound::Below(1.3)),
        ]);
    }
    report.add("large_hops", figures, None)
}

pub(crate) fn measure_scaling(report: &mut BenchReport) -> Result<()> {
    let mib = size_mib()?;
    report.title(&format!("Each hop of {} MiB, relative to four times that of {mib} MiB", 4 * mib));
    // The small file goes before and after the large one, so that a drift of the machine's speed cancels out.
    let [before, large, after] = [round(mib)?, round(4 * mib)?, round(mib)?];
    let scaled = |name: &str, seconds: &dyn Fn(&HopTimes) -> f64| {
        let small = f64::midpoint(seconds(&before), seconds(&after));
        let figure =
            BenchFigure::new(format!("large_{name}_scaling"), seconds(&large) / (4.0 * small), "ratio");
        figure.with("seconds", seconds(&large)).with("seconds_of_small", small)
    };
    let mut figures =
        vec![scaled("cp_and_sync", &|times| times.copy), scaled("openssl", &|times| times.hash)];
    for (index, hop) in HOPS.iter().enumerate() {
        figures.push(scaled(hop, &|times| times.hops[index]).target(FigureBound::Below(1.2)));
    }
    figures.push(BenchFigure::new("large_memory_small_file", before.memory_mib, "MiB"));
    figures.push(BenchFigure::new("large_memory_large_file", large.memory_mib, "MiB"));
    report.add("large_scaling", figures, None)
}

/// Takes a new file through all hops. Each copy is deleted as soon as it is not needed.
fn round(mib: u64) -> Result<HopTimes> {
    let home = TestHome::new()?;
    let here = home.path().display();
    write_random(&home, "model", mib)?;
    let hash = shell(&home, "openssl dgst -sha256 < model > digest")?;
    let copy = shell(&home, "cp model copy && sync copy")?;
    shell(&home, "rm copy && sync -f .")?;

    let cluster = TestCluster::up()?;
    let write = format!("cp {here}/model ${{{{outputs.model}}}} && rm {here}/model && touch {here}/written");
    run(&cluster, "write", &format!("command: {write}\noutputs: {{model: {{type: uri_folder}}}}"))?;
    let stored = seconds_since(&home.path().join("written"))?;

    let input = "inputs: {model: {path: 'azureml://jobs/write/outputs/model'}}";
    let started = Instant::now();
    run(&cluster, "read", &format!("command: test -s ${{{{inputs.model}}}}/model\n{input}"))?;
    let staged = started.elapsed().as_secs_f64();
    // The node deletes the staged copy in the background.
    let left = format!("test -z \"$(find {} -name model -type f)\" && sync -f .", cluster.data().display());
    tidegate_tests::wait::until("the staged copy to be deleted", || Ok(shell(&home, &left).ok()))?;

    let downloaded =
        time_command(&cluster, &["run", "download", "write", "--all", "--out", &here.to_string()])?;
    let pids = cluster.agents()?.into_iter().map(|agent| agent.pid).chain(cluster.server_pid());
    let memory_mib = pids.map(peak_mib).sum::<Result<f64>>()?;
    drop(cluster);
    shell(&home, "openssl dgst -sha256 < named/model/model | cmp - digest && sync -f .")?;

    let cluster = TestCluster::up()?;
    let job = cluster.job(&format!("command: ls\ninputs: {{model: {{path: {here}/named/model}}}}"))?;
    let uploaded = time_command(&cluster, &["submit", &job, "--hold"])?;
    Ok(HopTimes { copy, hash, hops: [stored, staged, downloaded, uploaded], memory_mib })
}

fn size_mib() -> Result<u64> {
    Ok(2048 / std::env::var("BENCH_DATA_DIVISOR").map_or(Ok(1), |text| text.parse::<u64>())?)
}

fn write_random(home: &TestHome, name: &str, mib: u64) -> Result<()> {
    shell(
        home,
        &format!("openssl enc -aes-128-ctr -pbkdf2 -k x < /dev/zero | head -c {mib}M > {name} && sync -f ."),
    )
    .map(drop)
}

pub(crate) fn run(cluster: &TestCluster, name: &str, yaml: &str) -> Result<()> {
    time_command(cluster, &["submit", &cluster.job(yaml)?, "--name", name, "--wait"]).map(drop)
}

/// The seconds that a `tidegate` command takes.
fn time_command(cluster: &TestCluster, arguments: &[&str]) -> Result<f64> {
    let started = Instant::now();
    cluster.tidegate(arguments)?.succeeded()?;
    Ok(started.elapsed().as_secs_f64())
}

/// The seconds that a script takes.
pub(crate) fn shell(home: &TestHome, script: &str) -> Result<f64> {
    let started = Instant::now();
    CommandResult::run(home.command(Path::new("sh")).args(["-c", script]))?.succeeded()?;
    Ok(started.elapsed().as_secs_f64())
}

fn seconds_since(marker: &Path) -> Result<f64> {
    Ok(marker.metadata()?.modified()?.elapsed()?.as_secs_f64())
}

pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    percentile(&mut values.collect::<Vec<_>>(), 50)
}

fn peak_mib(pid: i32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status
        .split_whitespace()
        .skip_while(|field| *field != "VmHWM:")
        .nth(1)
        .context("no peak of memory")?;
    Ok(kib.parse::<f64>()? / 1024.0)
}
