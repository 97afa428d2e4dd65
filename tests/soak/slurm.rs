//! The cases of `slurm/cases.txt` and the scripts of `examples/slurm` on two machines: under Debian's Slurm, and under Tidegate.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    lab::{Lab, LabPlan},
    tool_in,
};

const NODES: [&str; 2] = ["w1", "w2"];
const SCRIPTS: &str = "serial threads gpu array chain tasks steps mpirun mpi torchrun lightning";

fn share(lab: &Lab, from: &Path, to: &str) -> Result<()> {
    ensure!(Command::new("cp").arg("-a").arg(from).arg(lab.machines().shared().join(to)).status()?.success());
    Ok(())
}

/// Starts two machines that are nodes of both systems. `pool` has the settings of Tidegate's pool.
fn start_both(test: &str, pool: &str) -> Result<Option<Lab>> {
    let Some(sbatch) = tool_in("slurm", test, "sbatch")? else { return Ok(None) };
    let plan =
        LabPlan { controllers: &["c1"], spare: &NODES, node: pool, lost_after: 60, ..LabPlan::default() };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(None) };
    let machines = lab.machines();
    share(&lab, sbatch.ancestors().nth(2).context("a directory")?, "slurm")?;
    share(&lab, &Path::new(env!("CARGO_MANIFEST_DIR")).join("soak/slurm"), "tests")?;
    let hosts: String =
        machines.all().iter().map(|machine| format!("{} {}\n", machine.address(), machine.name())).collect();
    fs::write(machines.shared().join("hosts"), hosts + "127.0.0.1 localhost\n")?;
    lab.client()?.run("umask 077; head -c 128 /dev/urandom > /shared/munge.key")?;
    let join = lab.worker_join_commands(NODES.len())?;
    for name in NODES {
        machines.get(name)?.run(&format!("bash /shared/tests/node.sh; {join}"))?;
    }
    lab.wait_until_ready(&NODES)?;
    Ok(Some(lab))
}

#[test]
fn slurm_test_cases_print_their_recorded_output_on_slurm_and_tidegate() -> Result<()> {
    let test = "slurm_test_cases_print_their_recorded_output_on_slurm_and_tidegate";
    let Some(lab) = start_both(test, "cpus: 2, memory: 2Gi, gpus: 2, shared_directories: [/shared]")? else {
        return Ok(());
    };
    let links = "for name in sbatch squeue sacct sinfo scancel scontrol srun salloc; do ln -s /usr/bin/tidegate /usr/local/bin/$name; done";
    lab.client()?.run(links)?;
    let mut wrong = String::new();
    for (system, machine) in [("slurm", lab.machines().get("w1")?), ("tidegate", lab.client()?)] {
        let output =
            machine.output(&format!("bash /shared/tests/run-cases.sh {system} /shared/{system}-cases"))?;
        if !output.status.success() {
            wrong += &String::from_utf8_lossy(&[output.stdout, output.stderr].concat());
        }
    }
    ensure!(wrong.is_empty(), "{wrong}");
    lab.finish();
    Ok(())
}

#[test]
fn scripts_print_the_same_under_slurm_and_tidegate() -> Result<()> {
    let test = "scripts_print_the_same_under_slurm_and_tidegate";
    let Some(lab) = start_both(test, "cpus: 2, memory: 2Gi, gpus: 2")? else { return Ok(()) };
    let machines = lab.machines();
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    share(&lab, &tests.join("../examples/slurm"), "theirs")?;
    share(&lab, &tests.join("../examples/slurm"), "ours")?;
    share(&lab, &tests.join("stories/clients/distributed/slurm/examples.sh"), "examples.sh")?;
    lab.client()?.run("chmod 777 /shared/ours")?;

    let theirs =
        "cd /shared/theirs; fetch() { :; }; export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1";
    let ours = "cd /shared/ours; fetch() { tidegate run download $1 >&2; }; ln -s /usr/bin/tidegate /usr/local/bin/sbatch";
    let mut wrong = String::new();
    for (system, machine, set_up) in
        [("Slurm", machines.get("w1")?, theirs), ("Tidegate", lab.client()?, ours)]
    {
        let output = machine.output(&format!(
            "{set_up}; . /shared/examples.sh {SCRIPTS}; find -name '*.log' -exec tail {{}} + >&2"
        ))?;
        if output.stdout != fs::read(tests.join("stories/clients/distributed/slurm/printed.txt"))? {
            wrong += &format!(
                "{system} has printed:\n{}",
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            );
        }
    }
    ensure!(wrong.is_empty(), "{wrong}");
    lab.finish();
    Ok(())
}

#[test]
fn converted_clusters_answer_as_slurm_does() -> Result<()> {
    let test = "converted_clusters_answer_as_slurm_does";
    let Some(lab) = start_both(test, "cpus: 2, memory: 2Gi, gpus: 2")? else { return Ok(()) };
    let output =
        lab.machines().get("w1")?.output("python3 /shared/tests/compare_conversion.py /usr/bin/tidegate")?;
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{report}");
    println!("{report}");
    lab.finish();
    Ok(())
}
