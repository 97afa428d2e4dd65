//! Runs with several processes on several hosts, which meet at the address of the first one.

mod failures;
mod rendezvous;
mod slurm;

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{
    TestCluster, TestHome, has_programs,
    lab::{Lab, LabPlan, MPI_PROBE, POOL},
};

/// Seconds after which the runs of a silent machine start elsewhere.
const LOST_AFTER: u64 = 5;

#[test]
fn ranks_on_several_hosts_rendezvous_and_end_together() -> Result<()> {
    let test = "ranks_on_several_hosts_rendezvous_and_end_together";
    let plan = LabPlan {
        controllers: &["c1"],
        workers: &["w1", "w2", "w3"],
        lost_after: LOST_AFTER,
        ..LabPlan::default()
    };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    rendezvous::two_runs_on_the_same_hosts_meet_at_different_ports(&lab)?;
    rendezvous::mpi_needs_no_ssh(&lab)?;
    lab.check_mpi(&json!({}))?;
    super::batch_ai::ranks_find_their_script_on_each_host(&lab)?;
    failures::the_rank_that_fails_first_is_named_and_all_others_end(&lab)?;
    failures::a_host_that_is_cut_off_is_replaced_and_its_peers_are_not_blamed(&lab)?;
    lab.finish();
    Ok(())
}

#[test]
fn mpi_ranks_on_one_host_agree_on_which_share_memory() -> Result<()> {
    if !has_programs("mpi_ranks_on_one_host_agree_on_which_share_memory", &["mpirun"], "and openmpi-bin")? {
        return Ok(());
    }
    let cluster = TestCluster::options().up()?;
    let folder = TestHome::new()?;
    let job = json!({
        "command": format!("python3 {}", folder.write("probe.py", MPI_PROBE)?.display()),
        "distribution": {"type": "mpi", "process_count_per_instance": 2},
        "resources": {"instance_count": 2}, "limits": {"timeout": 45},
    });
    let file = folder.write("job.json", job.to_string())?.display().to_string();
    cluster.tidegate(["submit", &file, "--name", "near", "--wait"])?.succeeded()?;
    for rank in ["0", "1", "2", "3"] {
        let log = cluster.tidegate(["run", "logs", "near", "--rank", rank])?.succeeded()?;
        ensure!(log.stdout.ends_with(" 2\n"), "rank {rank}: {log}");
    }
    Ok(())
}

/// Submits a job in the pool of the lab, with a folder of the examples as its code.
fn submit(lab: &Lab, name: &str, code: &str, mut job: Value) -> Result<()> {
    let client = lab.client()?;
    let folder = client.disk().join("tmp").join(name);
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
    fs::create_dir(&folder)?;
    for entry in fs::read_dir(format!("{examples}/{code}"))? {
        let entry = entry?;
        fs::copy(entry.path(), folder.join(entry.file_name()))?;
    }
    job["code"] = json!(".");
    job["compute"] = json!(format!("azureml:{POOL}"));
    fs::write(folder.join("job.json"), job.to_string())?;
    client.run(&format!("tidegate submit /tmp/{name}/job.json --name {name}")).map(drop)
}

/// Two instances with two ranks each, which share their hosts with other runs.
fn two_pairs(kind: &str, command: &str) -> Value {
    json!({
        "command": command,
        "distribution": {"type": kind, "process_count_per_instance": 2},
        "resources": {"instance_count": 2, "cpus": 1},
    })
}
