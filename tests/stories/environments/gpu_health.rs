//! Single GPUs that are sick, used by a stranger or denied to a run. A script and character devices stand in for the driver.

use std::fs;

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, FolderMachine, TestCluster, TestHome, wait};

use super::accelerators::MachineWithDevices;

/// Two GPUs, whose files are `nvidia2` and `nvidia0`. Files in `$GPU_MOCK` change what the driver reports.
const NVIDIA_SMI: &str = r#"cd "$GPU_MOCK"
case $1 in
  -L) printf 'GPU 0: A100 (UUID: GPU-a)\nGPU 1: A100 (UUID: GPU-b)\n' ;;
  -q) printf 'GPU 0:1:0\n  GPU UUID : GPU-a\n  Minor Number : 2\nGPU 0:2:0\n  GPU UUID : GPU-b\n  Minor Number : 0\n'
      [ ! -e sick ] || printf '  Remapped Rows\n    Pending : Yes\n' ;;
  --query-gpu=*) printf '0, GPU-a, 100, %s, 81920\n1, GPU-b, 0, 0, 81920\n' "$(cat used || echo 0)" ;;
  --query-compute-apps=*) cat processes ;;
esac"#;
/// Prints the GPUs that a run is told to use, and the numbers of the device files that it can open.
const OPENS: &str =
    "echo $CUDA_VISIBLE_DEVICES $(for n in 0 1 2; do (: < /dev/nvidia$n) 2>/dev/null && echo $n; done)";

fn join(mock: &TestHome, settings: &str) -> Result<Option<MachineWithDevices>> {
    let options = TestCluster::options().variable("GPU_MOCK", mock.path().display().to_string());
    MachineWithDevices::join_with_driver(options, settings, NVIDIA_SMI)
}

fn submit(cluster: &TestCluster, name: &str, options: &[&str], script: &str) -> Result<CommandResult> {
    let start = ["submit", "--pool", "lab", "--cpus", "1", "--name", name];
    cluster.tidegate([&start, options, &["--", "sh", "-c", script]].concat())?.succeeded()
}

#[test]
fn an_isolated_run_opens_only_its_own_gpu_also_through_exec_and_srun() -> Result<()> {
    let mock = TestHome::new()?;
    let Some(machine) = join(&mock, "nvidia, isolate_gpus: true")? else { return Ok(()) };
    let cluster = &machine.cluster;
    let end = mock.path().join("end");
    submit(
        cluster,
        "first",
        &["--gpus", "1"],
        &format!("{OPENS}; until [ -e {} ]; do sleep 0.05; done", end.display()),
    )?;
    let log = || Ok(cluster.tidegate(["run", "logs", "first"])?.stdout);
    assert_eq!(wait::until_value("the output of first", log, |log| !log.is_empty())?, "0 2\n");
    let entered = cluster.tidegate(["run", "exec", "first", "--", "sh", "-c", OPENS])?.succeeded()?;
    assert_eq!(entered.stdout, "0 2\n");

    let step = format!("srun sh -c '{OPENS}'");
    cluster
        .tidegate([
            "sbatch",
            "--wait",
            "-p",
            "lab",
            "--gres=gpu:1",
            "-o",
            &format!("{}/step", mock.path().display()),
            "--wrap",
            &step,
        ])?
        .succeeded()?;
    assert_eq!(fs::read_to_string(mock.path().join("step"))?, "0 0\n");
    assert_eq!(submit(cluster, "none", &["--stream"], OPENS)?.stdout, "\n");
    fs::write(end, "")?;
    assert_eq!(submit(cluster, "both", &["--gpus", "2", "--stream"], OPENS)?.stdout, "0,1 0 2\n");
    Ok(())
}

#[test]
fn without_any_setting_a_contributor_opens_only_their_own_gpu() -> Result<()> {
    let mock = TestHome::new()?;
    let Some(machine) = join(&mock, "nvidia")? else { return Ok(()) };
    let cluster = &machine.cluster;
    submit(cluster, "first", &["--gpus", "1"], "exec sleep 600")?;
    cluster.wait_for_state("first", "Running")?;
    let token = cluster.tidegate(["user", "create", "ann"])?.succeeded()?.stdout;
    let mut command = cluster.command();
    command.env("TIDEGATE_TOKEN", token.trim());
    command.args(["submit", "--pool", "lab", "--cpus", "1", "--gpus", "1", "--stream", "--", OPENS]);
    assert_eq!(CommandResult::run(&mut command)?.succeeded()?.stdout, "0 0\n");
    cluster.tidegate(["run", "cancel", "first"])?.succeeded()?;
    cluster.wait_for_end_of("first").map(drop)
}

#[test]
fn isolated_amd_gpus_are_numbered_from_zero_in_the_chosen_variable() -> Result<()> {
    let mock = TestHome::new()?;
    let settings = "amd, isolate_gpus: true, gpu_variable: HIP_VISIBLE_DEVICES";
    let Some(machine) = join(&mock, settings)? else { return Ok(()) };
    let cluster = &machine.cluster;
    submit(cluster, "first", &["--gpus", "1"], "exec sleep 600")?;
    let script = "env | grep _VISIBLE_; for file in /dev/dri/* /dev/kfd; do (: < $file) 2>/dev/null && echo $file; done";
    let second = submit(cluster, "second", &["--gpus", "1", "--stream"], script)?;
    assert_eq!(second.stdout, "HIP_VISIBLE_DEVICES=0\n/dev/dri/renderD128\n/dev/kfd\n");
    let options = ["--gpus", "1", "--stream", "--set", "tidegate.gpu_variable=ROCR_VISIBLE_DEVICES"];
    assert_eq!(
        submit(cluster, "third", &options, "env | grep _VISIBLE_")?.stdout,
        "ROCR_VISIBLE_DEVICES=0\n"
    );
    cluster.tidegate(["run", "cancel", "first"])?.succeeded()?;
    cluster.wait_for_end_of("first").map(drop)
}

#[test]
fn an_unhealthy_gpu_gets_no_run_and_use_of_an_unassigned_gpu_is_reported() -> Result<()> {
    let mock = TestHome::new()?;
    let foreign_pid = std::process::id();
    mock.write("sick", "")?;
    mock.write("used", "9000")?;
    let processes = mock.write("processes", format!("GPU-a, {foreign_pid}, 9000\n"))?;
    let Some(machine) = join(&mock, "nvidia")? else { return Ok(()) };
    let cluster = &machine.cluster;
    let (processes, end) = (processes.display(), mock.path().join("end"));
    let script = format!(
        "echo $CUDA_VISIBLE_DEVICES; printf 'GPU-a, %s, 700\\nGPU-b, %s, 500\\n' $$ $$ >> {processes}; \
         until [ -e {} ]; do sleep 0.05; done",
        end.display()
    );
    submit(cluster, "train", &["--gpus", "1"], &script)?;
    let gpus = || Ok(cluster.run("train")?["attempts"][0]["usage"]["gpus"].clone());
    let assigned_gpu =
        wait::until_value("the run on both GPUs", gpus, |gpus| gpus[1].is_object())?[0].clone();
    ensure!(
        assigned_gpu["memory_mib"]["peak"] == 700.0 && assigned_gpu["load_percent"].is_null(),
        "{assigned_gpu}"
    );
    machine.wait_until_shown("waiting to be remapped")?;
    fs::write(end, "")?;
    let notes = cluster.tidegate(["run", "wait", "train"])?.succeeded()?.to_string();
    ensure!(notes.contains("used GPU 1 of its machine, which it was not given"), "{notes}");
    assert_eq!(cluster.tidegate(["run", "logs", "train"])?.stdout, "0\n");
    Ok(())
}

fn join_dgx(cluster: &TestCluster) -> Result<FolderMachine> {
    // The machine's folder is in the directory from which runs are submitted, and its sockets cannot be uploaded.
    cluster.home().write(".gitignore", "*\n")?;
    FolderMachine::join_with_eight_gpus(cluster, "dgx")
}

#[test]
fn an_array_of_fifty_completes_although_one_of_eight_gpus_is_lost() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _machine = join_dgx(&cluster)?;
    let lost = cluster.home().path().join("dgx-bin/lost-2");
    let script = format!("case $CUDA_VISIBLE_DEVICES in *2) touch {}; exit 1; esac", lost.display());
    submit(&cluster, "many", &["--gpus", "1", "--count", "50", "--wait"], &script)?;
    let unhealthy = cluster.json(["gpu", "list", "--state", "unhealthy"])?;
    ensure!(unhealthy["items"][0]["device"] == 2 && unhealthy["items"][1].is_null(), "{unhealthy}");
    Ok(())
}

#[test]
fn a_run_says_that_its_gpu_is_throttled_and_that_torchrun_trains_alone() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("dgx-bin/hot-5", "")?;
    let _machine = join_dgx(&cluster)?;
    let end = cluster.home().path().join("end");
    let script = format!("GROUP_WORLD_SIZE=1 sh -c 'until [ -e {} ]; do sleep 0.1; done'", end.display());
    submit(&cluster, "train", &["--gpus", "4", "--nodes", "2"], &script)?;
    let notes = || Ok(cluster.run("train")?["notes"].to_string());
    let has_both = |notes: &String| notes.contains("throttled GPU 5 for") && notes.contains("trains alone");
    wait::until_value("the notes of the running run", notes, has_both)?;
    fs::write(end, "")?;
    cluster.wait_for_end_of("train")?;
    wait::until_value("the notes of the ended run", notes, has_both)?;
    let line =
        ["submit", "--pool", "lab", "--cpus", "1", "--nodes", "2", "--dry-run", "--", "torchrun", "train.py"];
    let tried = cluster.tidegate(line)?.to_string();
    ensure!(tried.contains("trains alone"), "{tried}");
    Ok(())
}
