//! The real Lightning, torchrun, submitit, Hydra and Snakemake take Tidegate for Slurm.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    CommandResult, TestCluster,
    lab::{Lab, LabPlan},
    tidegate_binary, tool_in,
};

const SET_UP: &str = r#"mkdir bin; PATH=$PWD/bin:$ACTIVATED:$PATH
    for name in tidegate sbatch squeue sacct scancel sinfo srun; do ln -s "$PROGRAM" bin/$name; done
    cp -r "$TESTS/soak/slurm" project; cd project"#;

/// Executes lines in a shell that has activated the environment of this Python. The server has not.
fn run_in_venv(python: &Path, lines: &str) -> Result<CommandResult> {
    let cluster = TestCluster::up()?;
    let mut bash = cluster.home().command("bash".as_ref());
    bash.current_dir(cluster.home().path()).env("ACTIVATED", python.parent().context("a directory")?);
    bash.env("PROGRAM", tidegate_binary()?).env("TESTS", env!("CARGO_MANIFEST_DIR"));
    CommandResult::run(bash.args(["-ec", &format!("{SET_UP}\n{lines}")]))?.succeeded()
}

#[test]
fn lightning_requeues_and_resumes_across_three_time_limits() -> Result<()> {
    let Some(python) =
        tool_in("trainers", "lightning_requeues_and_resumes_across_three_time_limits", "python")?
    else {
        return Ok(());
    };
    let lines = r#"printf '#!/bin/bash\n#SBATCH --time=2 --signal=USR1@30 --requeue\nsrun python with_lightning.py\n' > job.sh
        copy=$(tidegate submit job.sh --env PATH)
        python with_lightning.py | grep weights
        in_place=$(sbatch --parsable job.sh)
        for job in $copy $in_place; do
          tidegate run wait $job >&2
          for attempt in 1 2 3 4; do tidegate logs $job --attempt $attempt | grep -E '^(begins|weights)'; done
        done"#;
    let output = run_in_venv(&python, lines)?;
    let (weights, of_jobs) = output.stdout.split_once('\n').context("a line")?;
    let starts = [0, 10, 20, 30].map(|step| format!("begins at step {step}\n")).concat();
    ensure!(of_jobs == format!("{starts}{weights}\n").repeat(2), "{output}");
    Ok(())
}

#[test]
fn submitit_and_hydra_run_jobs_and_arrays() -> Result<()> {
    let Some(python) = tool_in("slurm-tools", "submitit_and_hydra_run_jobs_and_arrays", "python")? else {
        return Ok(());
    };
    let lines = "python with_submitit.py
        python with_hydra.py --multirun hydra/launcher=submitit_slurm +number=5,6 >&2; cat square-*";
    let output = run_in_venv(&python, lines)?;
    ensure!(
        output.stdout == "slurm tidegate\n[4, 9, 16]\nTrue\n2\n['PENDING', 'CANCELLED']\n0: 25\n1: 36\n",
        "{output}"
    );
    Ok(())
}

#[test]
fn snakemake_runs_three_rules() -> Result<()> {
    let Some(python) = tool_in("slurm-tools", "snakemake_runs_three_rules", "python")? else { return Ok(()) };
    let lines = "snakemake --executor slurm --jobs 2 --slurm-init-seconds-before-status-checks 5 >&2
        cat summary.txt; sacct -XnP -o State";
    let output = run_in_venv(&python, lines)?;
    ensure!(output.stdout == "tidegate 1 4 9\nCOMPLETED\nCOMPLETED\nCOMPLETED\n", "{output}");
    Ok(())
}

/// Brings the environment `$0` and the examples to where all machines see them.
const SHARE_TORCH: &str = r#"cp -al "$0" torch || cp -aT "$0" torch; cp -r "$1/../examples/slurm" project
    printf '#!/bin/sh\nexec /shared/torch/bin/python -B -m torch.distributed.run "$@"\n' > torchrun; chmod 755 torchrun"#;

#[test]
fn torchrun_starts_on_hosts_that_know_only_their_own_name() -> Result<()> {
    let test = "torchrun_starts_on_hosts_that_know_only_their_own_name";
    let Some(python) = tool_in("trainers", test, "python")? else { return Ok(()) };
    let plan = LabPlan {
        controllers: &["c1"],
        workers: &["w1", "w2"],
        node: "cpus: 2, memory: 2Gi",
        lost_after: 60,
        ..LabPlan::default()
    };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    let mut share = Command::new("sh");
    share.args(["-ec", SHARE_TORCH]).arg(python.ancestors().nth(2).context("a directory")?);
    CommandResult::run(share.arg(env!("CARGO_MANIFEST_DIR")).current_dir(lab.machines().shared()))?
        .succeeded()?;
    lab.machines().get("w1")?.run("grep -q '^127.0.1.1.w1' /etc/hosts")?;
    let output = lab.client()?.output(
        "cd /shared/project; PATH=/shared:$PATH; tidegate logs -f $(tidegate sbatch --parsable -p lab -t 5 torchrun.sbatch)",
    )?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let under_slurm = include_str!("../stories/clients/distributed/slurm/printed.txt");
    let expected = under_slurm.split("torchrun.out\n").nth(1).and_then(|rest| rest.split("==").next());
    ensure!(expected == Some(&printed), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    lab.finish();
    Ok(())
}
