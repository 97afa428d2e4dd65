//! `tidegate up` offers the cores, memory and GPUs of its machine.

use std::{fs, thread};

use anyhow::Result;
use tidegate_tests::{TestCluster, TestHome, wait};

/// A job without `compute`.
fn job(command: &str, more: &str) -> String {
    format!("command: |\n  {command}\n{more}")
}

#[test]
fn four_single_gpu_runs_take_turns_on_two_gpus() -> Result<()> {
    let driver = TestHome::new()?;
    let cluster = TestCluster::options().with_mock_gpus(&driver, 2)?.up()?;
    let status = cluster.tidegate(["status"])?.succeeded()?;
    assert!(status.stdout.contains("2 GPUs"), "{status}");
    assert!(cluster.log().contains("2 GPUs"), "{}", cluster.log());

    let sees = cluster.job(&job("echo ${CUDA_VISIBLE_DEVICES-all}", ""))?;
    let before = cluster.tidegate(["submit", &sees, "--stream"])?.succeeded()?;
    assert_eq!(before.stdout, "0\n", "it takes one of the free GPUs");

    // Each run locks its GPU with `mkdir`, so it fails if another run was given the same GPU.
    let used = cluster.home().path().join("used");
    fs::create_dir(&used)?;
    let command = format!(
        "cd {}; mkdir gpu$CUDA_VISIBLE_DEVICES || exit 1; until test -e go; do sleep 0.05; done; rmdir gpu$CUDA_VISIBLE_DEVICES",
        used.display()
    );
    let one = cluster.job(&job(&command, "resources: {gpus: 1}\n"))?;
    cluster.tidegate(["submit", &one, "--name", "four", "--count", "4"])?.succeeded()?;
    wait::until("both GPUs to be in use", || {
        Ok((used.join("gpu0").exists() && used.join("gpu1").exists()).then_some(()))
    })?;
    let elements = &cluster.run("four")?["elements"];
    assert_eq!((&elements["running"], &elements["queued"]), (&2.into(), &2.into()), "{elements}");
    let meanwhile = cluster.tidegate(["submit", &sees, "--stream"])?.succeeded()?;
    assert_eq!(meanwhile.stdout, "\n", "no GPU is free");

    fs::write(used.join("go"), "")?;
    assert_eq!(cluster.wait_for_end_of("four")?, "Completed");
    let three = cluster.job(&job("true", "resources: {gpus: 3}\n"))?;
    let refused = cluster.tidegate(["submit", &three])?.ended_with(3)?;
    assert!(refused.stderr.contains("3 GPU") && refused.stderr.contains("2 GPU"), "{refused}");
    Ok(())
}

#[test]
fn commands_without_a_number_take_turns_on_one_gpu_and_other_runs_see_none() -> Result<()> {
    const SEES: &str = "echo \"[${CUDA_VISIBLE_DEVICES-all}]\"";
    let driver = TestHome::new()?;
    let cluster = TestCluster::options().with_mock_gpus(&driver, 1)?.up()?;
    let sees = |more: &str| -> Result<String> {
        Ok(cluster.tidegate(["submit", &cluster.job(&job(SEES, more))?, "--stream"])?.succeeded()?.stdout)
    };
    assert_eq!(sees("resources: {cpus: 1}")?, "[0]\n");
    for more in ["properties: {tidegate.purpose: interactive}", "resources: {instance_type: Standard_D2s_v5}"]
    {
        assert_eq!(sees(more)?, "[]\n", "{more}");
    }

    let gate = driver.path().join("gate");
    let child = format!("tidegate submit --set parent_job_name=$TIDEGATE_RUN --stream -- '{SEES}'");
    let parent = format!("{SEES}; {child}; until test -e {}; do sleep 0.05; done", gate.display());
    cluster.tidegate(["submit", &cluster.job(&job(&parent, ""))?, "--name", "first"])?.succeeded()?;
    let log = |name| Ok(cluster.tidegate(["run", "logs", name])?.stdout);
    let seen = wait::until_value("the output of the child", || log("first"), |log| log.contains("[]\n"))?;
    assert!(seen.starts_with("[0]\n"), "{seen}");

    cluster.tidegate(["submit", &cluster.job(&job(SEES, ""))?, "--name", "second"])?.succeeded()?;
    assert_eq!(sees("resources: {gpus: 0}")?, "[]\n");
    assert_eq!(cluster.state("second")?, "Queued");
    let explained = cluster.tidegate(["run", "explain", "second"])?.succeeded()?;
    assert!(explained.stdout.contains("`--gpus 0`"), "{explained}");
    fs::write(gate, "")?;
    assert_eq!(cluster.wait_for_end_of("second")?, "Completed");
    assert_eq!(log("second")?, "[0]\n");
    Ok(())
}

#[test]
fn an_optional_gpu_and_its_refusal_leave_a_run_all_cores_and_the_same_share() -> Result<()> {
    let driver = TestHome::new()?;
    let cluster = TestCluster::options().with_mock_gpus(&driver, 1)?.up()?;
    for more in ["", "resources: {gpus: 0}"] {
        let threads =
            cluster.tidegate(["submit", &cluster.job(&job("echo $GOMAXPROCS", more))?, "--stream"])?;
        assert_eq!(threads.succeeded()?.stdout.trim(), thread::available_parallelism()?.to_string());
    }
    let hold = cluster.job(&job("exec sleep 600", "resources: {gpus: 0}"))?;
    cluster.tidegate(["submit", &hold, "--name", "many", "--count", "5"])?.succeeded()?;
    let elements = || Ok(cluster.run("many")?["elements"].clone());
    wait::until_value("four of five elements", elements, |now| now["running"] == 4 && now["queued"] == 1)?;
    Ok(())
}

#[test]
fn a_command_starts_without_the_gpu_that_an_outside_process_has_filled() -> Result<()> {
    let driver = TestHome::new()?;
    driver.write("used", "69632")?;
    driver.write("processes", format!("GPU-0, {}, 69632\n", std::process::id()))?;
    let cluster = TestCluster::options().with_mock_gpus(&driver, 1)?.up()?;
    let sees = |more| cluster.job(&job("echo \"[$CUDA_VISIBLE_DEVICES]\"", more));
    let without = cluster.tidegate(["submit", &sees("")?, "--name", "without", "--stream"])?.succeeded()?;
    assert_eq!(without.stdout, "[]\n");
    assert!(without.stderr.contains("`--gpus 1` waits for one"), "{without}");
    let shown = cluster.run("without")?["notes"].to_string();
    assert!(shown.contains("started without a GPU"), "{shown}");

    cluster.tidegate(["submit", &sees("resources: {gpus: 1}")?, "--name", "train"])?.succeeded()?;
    let explained = cluster.tidegate(["run", "explain", "train"])?.succeeded()?;
    assert!(explained.stdout.contains("is used outside Tidegate (process"), "{explained}");
    driver.write("processes", "")?;
    driver.write("used", "0")?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    assert_eq!(cluster.tidegate(["run", "logs", "train"])?.stdout, "[0]\n");
    Ok(())
}

#[test]
fn runs_get_the_cores_of_this_machine() -> Result<()> {
    let cluster = TestCluster::up()?;
    let cores = thread::available_parallelism()?.get();
    // The request must also exceed two cores, because the smallest imitated node has two cores on any machine.
    let too_many = cluster.job(&job("true", &format!("resources: {{cpus: {}}}\n", cores.max(2) + 1)))?;
    let refused = cluster.tidegate(["submit", &too_many])?.ended_with(3)?;
    assert!(refused.stderr.contains(&format!("pool default have {cores} vCPU")), "{refused}");

    let gate = cluster.home().path().join("gate");
    let hold = format!("until test -e {}; do sleep 0.05; done", gate.display());
    let all = cluster.job(&job(&hold, &format!("resources: {{cpus: {cores}}}\n")))?;
    cluster.tidegate(["submit", &all, "--name", "all"])?.succeeded()?;
    cluster.tidegate(["submit", &all, "--name", "next"])?.succeeded()?;
    cluster.wait_for_state("all", "Running")?;
    assert_eq!(cluster.state("next")?, "Queued", "the cores are in use");
    fs::write(gate, "")?;
    for name in ["all", "next"] {
        assert_eq!(cluster.wait_for_end_of(name)?, "Completed", "{name}");
    }
    Ok(())
}

fn count(cluster: &TestCluster, command: &str) -> Result<usize> {
    Ok(cluster.json(command.split(' '))?["items"].as_array().map_or(0, Vec::len))
}

#[test]
fn ordinary_runs_share_the_local_node_and_only_gangs_get_imitated_nodes() -> Result<()> {
    let cluster = TestCluster::up()?;
    let gate = cluster.home().path().join("gate");
    let hold = format!("command: echo $GOMAXPROCS; until test -e {}; do sleep 0.05; done", gate.display());
    let output =
        cluster.tidegate(["submit", &cluster.job(&hold)?, "--name", "plain", "--count", "5"])?.succeeded()?;
    assert!(!output.stderr.contains("overbooked"), "{output}");
    let running = || Ok(cluster.run("plain")?["elements"]["running"].clone());
    wait::until_value("four runs without `resources`", running, |running| *running == 4)?;
    assert_eq!(cluster.run("plain")?["elements"]["queued"], 1);
    let explained = cluster.tidegate(["run", "explain", "plain"])?.succeeded()?;
    assert!(explained.stdout.contains("four run at a time"), "{explained}");
    for list in ["pool list", "node list", "node list --pool this-machine", "run list --pool this-machine"] {
        assert_eq!(count(&cluster, list)?, 1, "{list}");
    }
    fs::write(gate, "")?;
    assert_eq!(cluster.wait_for_end_of("plain")?, "Completed");
    let threads = cluster.tidegate(["run", "logs", "plain", "--element", "0"])?.succeeded()?.stdout;
    assert_eq!(threads.trim(), thread::available_parallelism()?.to_string(), "a share is no limit");

    cluster
        .tidegate("pool apply --name this-machine --set idle_time_before_scale_down=9".split(' '))?
        .succeeded()?;
    assert_eq!(cluster.json(["pool", "show", "default"])?["idle_time_before_scale_down"], 9.0);
    for (name, keys, pool) in [
        ("whole", "compute: this-machine", "default"),
        ("gang", "compute: default\nresources: {instance_count: 2}", "serverless-imitated"),
    ] {
        cluster
            .tidegate(["submit", &cluster.job(&job("true", keys))?, "--name", name, "--wait"])?
            .succeeded()?;
        assert_eq!(cluster.run(name)?["pool"], pool);
    }
    Ok(())
}

#[test]
fn the_default_pool_tracks_the_machine_size_and_keeps_its_settings() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("server.toml");
    let offer = |vcpu: u32| {
        fs::write(
            &config,
            format!("sizes = [{{name = 'this-machine', family = 'own', vcpu = {vcpu}, memory_mib = 4096}}]"),
        )
    };
    offer(4)?;
    let mut cluster = TestCluster::options().argument("--config").argument(&config).up()?;
    cluster.tidegate("pool apply --name default --set tidegate.order=strict".split(' '))?.succeeded()?;
    cluster.kill_controller()?;
    offer(8)?;
    cluster.restart()?;
    let pool = cluster.json(["pool", "show", "default"])?;
    assert!(pool["vcpu"] == 8 && pool["order"] == "strict", "{pool}");
    assert_eq!(count(&cluster, "pool list")?, 1);
    Ok(())
}

#[test]
fn runs_in_the_pool_this_machine_execute_one_at_a_time() -> Result<()> {
    let cluster = TestCluster::up()?;
    let hold = cluster.job("command: sleep 1000")?;
    for name in ["first", "second"] {
        cluster.tidegate(["submit", &hold, "--name", name, "--pool", "this-machine"])?.succeeded()?;
    }
    cluster.wait_for_state("first", "Running")?;
    assert_eq!(cluster.state("second")?, "Queued");
    Ok(())
}
