//! The scripts of `examples/slurm` on two machines: under Debian's Slurm, and under Tidegate.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    lab::{Lab, LabPlan},
    tool_in,
};

const NODES: [&str; 2] = ["w1", "w2"];
const SCRIPTS: &str = "serial threads gpu array chain tasks steps mpirun mpi torchrun lightning";

#[test]
fn scripts_print_the_same_under_slurm_and_tidegate() -> Result<()> {
    let test = "scripts_print_the_same_under_slurm_and_tidegate";
    let Some(sbatch) = tool_in("slurm", test, "sbatch")? else { return Ok(()) };
    let plan = LabPlan {
        controllers: &["c1"],
        spare: &NODES,
        node: "cpus: 2, memory: 2Gi, gpus: 2",
        lost_after: 60,
        ..LabPlan::default()
    };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    let machines = lab.machines();
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (from, to) in [
        (sbatch.ancestors().nth(2).context("a directory")?.to_owned(), "slurm"),
        (tests.join("../examples/slurm"), "theirs"),
        (tests.join("../examples/slurm"), "ours"),
        (tests.join("stories/clients/distributed/slurm/examples.sh"), "examples.sh"),
        (tests.join("soak/slurm/node.sh"), "node.sh"),
    ] {
        ensure!(Command::new("cp").arg("-a").arg(from).arg(machines.shared().join(to)).status()?.success());
    }
    let hosts: String =
        machines.all().iter().map(|machine| format!("{} {}\n", machine.address(), machine.name())).collect();
    fs::write(machines.shared().join("hosts"), hosts + "127.0.0.1 localhost\n")?;
    lab.client()?.run("chmod 777 /shared/ours; umask 077; head -c 128 /dev/urandom > /shared/munge.key")?;
    let join = lab.worker_join_commands(NODES.len())?;
    for name in NODES {
        machines.get(name)?.run(&format!("bash /shared/node.sh; {join}"))?;
    }
    lab.wait_until_ready(&NODES)?;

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
