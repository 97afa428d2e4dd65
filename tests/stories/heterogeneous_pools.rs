//! Unequal machines in one pool, their maintenance and their health checks. Each machine is a folder on this host.

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, FolderMachine, TestCluster, wait, wait_for_machine};

fn submit(cluster: &TestCluster, name: &str, resources: &str, command: &str) -> Result<CommandResult> {
    let job =
        cluster.job(&format!("command: {}\ncompute: lab\nresources: {{{resources}}}\n", json!(command)))?;
    cluster.tidegate(["submit", &job, "--name", name])
}

/// The nodes of a run's attempts, the oldest first.
fn fetch_nodes(cluster: &TestCluster, run: &str) -> Result<Vec<Value>> {
    Ok(cluster.caller()?.attempts(run, 0)?.iter().map(|attempt| attempt["node"].clone()).collect())
}

#[test]
fn an_exclusive_script_gets_a_whole_machine_with_its_gpus() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _large = FolderMachine::join(&cluster, "large", (16, 4), &[])?;
    let _small = FolderMachine::join(&cluster, "small", (4, 0), &[])?;
    let submit = |options: &str| {
        let script = format!("#SBATCH -p lab {options}\necho $SLURM_CPUS_ON_NODE $SLURM_GPUS_ON_NODE\n");
        let script = cluster.home().write("project/job.sbatch", script)?;
        let mut command = cluster.command();
        CommandResult::run(command.current_dir(script.with_file_name("")).args([
            "submit",
            "job.sbatch",
            "--stream",
        ]))
    };
    assert_eq!(submit("--exclusive --gres=gpu:2")?.succeeded()?.stdout, "16 4\n");
    assert_eq!(submit("--mem=0 -c2")?.succeeded()?.stdout, "4\n");
    submit("--exclusive -G1 -c96")?.ended_with(3)?;
    submit("--exclusive -G8")?.ended_with(3)?;
    Ok(())
}

#[test]
fn scripts_and_jobs_run_on_the_machines_that_their_constraints_select() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _old =
        FolderMachine::join_with_models(&cluster, "old", 4, &["Tesla V100"], &["--label", "disk=fast"])?;
    let _new = FolderMachine::join_with_models(&cluster, "new", 4, &["NVIDIA A100"], &[])?;
    let project = cluster
        .home()
        .write("project/job.sbatch", "#SBATCH -p lab\nsrun printenv TIDEGATE_NODE | sort | xargs\n")?;
    let run = |line: &str| {
        CommandResult::run(cluster.command().current_dir(project.with_file_name("")).args(line.split(' ')))
    };
    let find_node = |machine: &str| -> Result<String> {
        let output = run(&format!("submit job.sbatch --stream --machines {machine}"))?.succeeded()?;
        Ok(output.stdout.trim().to_owned())
    };
    let (old, new) = (find_node("old")?, find_node("new")?);
    assert_ne!(old, new);
    let both = format!("{old} {new}");
    for (options, expected, warning) in [
        ("--exclude=old", &new, ""),
        ("--nodelist=new", &new, ""),
        ("-G1 --constraint=a100", &new, ""),
        ("--constraint=fast&v100", &old, ""),
        ("--nodes=2", &both, ""),
        ("--nodes=2 --nodelist=new", &both, "so the job is bound to new,old"),
        ("--gpus=2", &both, ""),
    ] {
        let submitted = run(&format!("sbatch --parsable --wait {options} job.sbatch"))?.succeeded()?;
        assert!(submitted.stderr.contains(warning), "{options}: {submitted}");
        assert_eq!(
            cluster.tidegate(["logs", submitted.stdout.trim()])?.stdout.trim(),
            expected.as_str(),
            "{options}"
        );
    }
    for (options, reason) in [
        ("--nodes=3", "needs 3 of the machines of pool lab, but 2 suit"),
        ("--gres=gpu:h100:1", "but 0 suit"),
        ("--exclude=old,gone", "--exclude names gone"),
        ("-G1 --constraint=a100|h100", "`h100`"),
        ("--nodelist=new --constraint=v100", "all features of its --constraint"),
    ] {
        let refused = run(&format!("sbatch {options} job.sbatch"))?.ended_with(1)?;
        assert!(refused.stderr.contains(reason), "{options}: {refused}");
    }

    run("node drain old")?.succeeded()?;
    let job = run("sbatch --parsable --nodes=2 job.sbatch")?.succeeded()?.stdout.trim().to_owned();
    let resize = |nodes: u32| run(&format!("as-slurm -- scontrol update JobId={job} NumNodes={nodes}"));
    resize(3)?.succeeded()?;
    assert_eq!(run(&format!("as-slurm -- squeue -h -j {job} -o %D"))?.stdout, "3\n");
    assert!(resize(1)?.stderr.contains("keeps at least 2"));
    resize(2)?.succeeded()?;
    // A later job gets the one machine, on which the first would already be if its nodes could share it.
    run("sbatch --wait job.sbatch")?.succeeded()?;
    assert_eq!(cluster.state(&job)?, "Queued");
    run("node resume old")?.succeeded()?;
    run(&format!("run wait {job}"))?.succeeded()?;
    assert_eq!(cluster.tidegate(["logs", &job])?.stdout.trim(), both);
    Ok(())
}

#[test]
fn a_job_whose_machine_is_merely_busy_waits_for_resources() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _machine = FolderMachine::join(&cluster, "m1", (2, 0), &[])?;
    cluster
        .home()
        .write("project/job.sh", "#!/bin/sh\n#SBATCH -p lab -w m1 -c 2\necho > ../begun; sleep 600\n")?;
    let lines = "mkfifo ../begun; exec 3<>../begun; tidegate sbatch -Q job.sh; read -u 3
        tidegate sbatch -Q job.sh; tidegate as-slurm -- squeue -h -t PD -o %r";
    assert_eq!(crate::cli_usability::sh(&cluster, lines)?.succeeded()?.stdout, "Resources\n");
    Ok(())
}

#[test]
fn a_script_works_in_place_if_its_machines_see_a_marker_and_its_user_can_write() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _machine = FolderMachine::join(&cluster, "m1", (4, 0), &[])?;
    cluster.home().write("project/job.sh", "#!/bin/sh\n#SBATCH -p lab -o out\ntouch result\n")?;
    // Through this link, every process has another directory under the same path.
    let lines = "ln -s /proc/self/cwd ../own; tidegate sbatch --hold --chdir=../own job.sh >&2
        TIDEGATE_TOKEN=$(tidegate user create ann) tidegate sbatch --hold job.sh >&2
        tidegate sbatch -Q --wait job.sh; ls -A";
    let output = crate::cli_usability::sh(&cluster, lines)?.succeeded()?;
    assert_eq!(output.stdout, "job.sh\nout\nresult\n", "{output}");
    let notes = Vec::from_iter(output.stderr.lines().filter(|line| line.contains("works in a copy")));
    assert!(notes.len() == 2 && notes.iter().all(|note| note.contains("on machine m1")), "{output}");
    assert!(notes[0].contains("another directory") && !notes[1].contains("another directory"), "{output}");
    Ok(())
}

#[test]
fn mixed_runs_fill_heterogeneous_machines_and_an_oversized_run_is_reported() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{type: amlcompute, name: lab, tidegate: {provider: static}}")?;
    submit(&cluster, "early", "cpus: 100", "true")?.succeeded()?;
    let _large = FolderMachine::join(&cluster, "large", (64, 4), &[])?;
    let _medium = FolderMachine::join(&cluster, "medium", (16, 1), &[])?;
    let _small = FolderMachine::join(&cluster, "small", (4, 0), &[])?;

    let largest = "no machine of pool lab has that; the largest: large (64 vCPU, 65536 MiB, 4 GPU)";
    let refused = submit(&cluster, "late", "gpus: 8", "true")?.ended_with(3)?;
    assert!(refused.stderr.contains(largest), "{refused}");
    let explained = cluster.tidegate(["run", "explain", "early"])?.succeeded()?;
    assert!(explained.stdout.contains(largest), "{explained}");

    for (name, resources) in [
        ("prepare", "cpus: 4"),
        ("tune", "cpus: 12, gpus: 1"),
        ("train", "cpus: 30, gpus: 2, instance_count: 2"),
        ("rest", "cpus: 4, instance_count: 2"),
    ] {
        submit(&cluster, name, resources, "sleep 600")?.succeeded()?;
        cluster.wait_for_state(name, "Running")?;
    }
    let figures = |node: &Value| {
        json!([node["vcpu"], node["gpus"], node["free_vcpu"], node["free_gpus"], node["runs"]])
    };
    let nodes: Vec<Value> = cluster.caller()?.list("/nodes?pool=lab")?.iter().map(figures).collect();
    let expected = json!([
        [64, 4.0, 0, 0.0, ["train[0]", "train[1]", "rest[0]"]],
        [16, 1.0, 0, 0.0, ["tune", "rest[1]"]],
        [4, 0.0, 0, 0.0, ["prepare"]],
    ]);
    assert_eq!(json!(nodes), expected);

    let pool = cluster
        .tidegate(["pool", "apply", "--name", "lab", "--set", "tidegate.order=strict"])?
        .succeeded()?;
    assert!(
        ["1 with 4 vCPU, 4 GiB\n", "1 with 64 vCPU, 64 GiB, 4 GPU\n"]
            .iter()
            .all(|size| pool.stdout.contains(size)),
        "{pool}"
    );
    let quotas: Value = cluster.caller()?.get("/quotas")?.json()?;
    let quotas = quotas["items"].as_array().context("no list of quotas")?;
    assert!(quotas.iter().any(|quota| quota["family"] == "lab" && quota["used"] == 84), "{quotas:?}");
    Ok(())
}

#[test]
fn a_run_checkpoints_at_the_drain_deadline_and_resumes_elsewhere() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let _small = FolderMachine::join(&cluster, "small", (1, 0), &[])?;
    let _large = FolderMachine::join(&cluster, "large", (2, 0), &[])?;
    let command = "cd $TIDEGATE_CHECKPOINT_DIR; cat saved && exit 0; \
                   trap 'cp $TIDEGATE_NOTICE_FILE saved; exit 0' TERM; echo ready; sleep 600 & wait";
    submit(&cluster, "train", "cpus: 1", command)?.succeeded()?;
    let log = |cluster: &TestCluster| Ok(cluster.tidegate(["run", "logs", "train"])?.stdout);
    wait::until_value("the run to be ready", || log(&cluster), |log| log.contains("ready"))?;

    let drained = cluster.json(["node", "drain", "small", "--deadline", "2h", "--reason", "new disks"])?;
    cluster.kill_controller()?;
    cluster.restart()?;
    let node = wait_for_machine(&cluster, "small", "drained")?;
    assert!(
        node["drain_deadline"].is_string() && node["drain_deadline"] == drained["drain_deadline"],
        "{node}"
    );
    let listed = cluster.tidegate(["node", "list"])?.succeeded()?;
    assert!(listed.stdout.contains("draining: new disks; its runs are stopped in "), "{listed}");

    cluster.tidegate(["node", "drain", "small", "--deadline", "400d"])?.ended_with(3)?;
    cluster.tidegate(["node", "drain", "small", "--deadline", "1s"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    assert_eq!(fetch_nodes(&cluster, "train")?, ["n1", "n2"]);
    assert!(log(&cluster)?.contains(r#""why":"leaving""#), "the checkpoint has the notice");
    Ok(())
}

#[test]
fn a_checkpoint_saved_while_a_machine_leaves_is_restored_elsewhere() -> Result<()> {
    let cluster = TestCluster::up()?;
    let small = FolderMachine::join(&cluster, "small", (1, 0), &[])?;
    let _large = FolderMachine::join(&cluster, "large", (2, 0), &[])?;
    let command = "cd $TIDEGATE_CHECKPOINT_DIR; cat saved && exit 0; \
                   trap 'cp $TIDEGATE_NOTICE_FILE saved; exit 0' TERM; echo ready; sleep 600 & wait";
    submit(&cluster, "train", "cpus: 1", command)?.succeeded()?;
    let log = || Ok(cluster.tidegate(["run", "logs", "train"])?.stdout);
    wait::until_value("the run to be ready", log, |log| log.contains("ready"))?;
    drop(small);
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    assert!(log()?.contains(r#""why":"leaving""#), "the checkpoint has the notice");
    Ok(())
}

#[test]
fn a_failed_health_check_takes_the_machine_out_of_service_without_harming_runs() -> Result<()> {
    let cluster = TestCluster::up()?;
    let check = r#"cd "$MARKS"; call="n$TIDEGATE_NODE-$TIDEGATE_HEALTH_CHECK"; echo "$call $TIDEGATE_RUN" >> calls
        if [ -e "$call" ]; then . "./$call"; fi"#;
    let _small = FolderMachine::join(&cluster, "small", (1, 0), &["--health-check", check])?;
    let _large = FolderMachine::join(
        &cluster,
        "large",
        (2, 0),
        &["--health-check", check, "--health-check-timeout", "3s"],
    )?;
    let broken = cluster.home().write("n1-before", "echo checking; echo /data is not mounted >&2; exit 1")?;
    cluster.home().write("n2-after", "sleep 600")?;

    submit(&cluster, "train", "cpus: 1", "true")?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    assert_eq!(fetch_nodes(&cluster, "train")?, ["n1", "n2"]);
    for (machine, why) in
        [("small", "before a run: /data is not mounted"), ("large", "after a run: it took more than 3 s")]
    {
        let node = wait_for_machine(&cluster, machine, "unusable")?;
        assert!(node["reason"].as_str().is_some_and(|reason| reason.ends_with(why)), "{node}");
    }
    let calls = fs::read_to_string(cluster.home().path().join("calls"))?;
    assert!(calls.starts_with("n1-start \nn2-start \nn1-before train\nn2-before train\n"), "{calls}");
    assert!(calls.contains("n2-after train\n") && !calls.contains("n1-after"), "{calls}");

    submit(&cluster, "next", "cpus: 1", "true")?.succeeded()?;
    fs::remove_file(broken)?;
    fs::remove_file(cluster.home().path().join("n2-after"))?;
    assert_eq!(cluster.wait_for_end_of("next")?, "Completed");
    assert_eq!(fetch_nodes(&cluster, "next")?, ["n1"]);
    Ok(())
}
