//! Files of Azure Batch AI, and its own clients: releases 2.0.0 and 7.0.0.

use std::{fs, process::Command};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::lab::{Lab, MPI_PROBE, POOL};
use tidegate_tests::{CommandResult, Podman, TestCluster, TestHome, tool_in};

/// A server, and the folder that its workspaces may use.
fn with_folder() -> Result<(TestCluster, TestHome)> {
    let folder = TestHome::new()?;
    let file =
        folder.write("server.toml", format!("[[datastores.allow]]\nfolders = [{:?}]\n", folder.path()))?;
    Ok((TestCluster::options().argument("--config").argument(file).up()?, folder))
}

#[test]
fn both_batch_ai_sdks_manage_the_lifecycle_of_a_cluster_and_its_jobs() -> Result<()> {
    let (cluster, _folder) = with_folder()?;
    for client in ["batchai2", "batchai7"] {
        let Some(python) =
            tool_in(client, "both_batch_ai_sdks_manage_the_lifecycle_of_a_cluster_and_its_jobs", "python")?
        else {
            continue;
        };
        let user = cluster.json(["user", "create", client, "--role", "operator", "--workspace", client])?;
        let mut command = Command::new(python);
        command
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stories/clients/batch_ai/life.py"))
            .envs([("URL", cluster.url()), ("TOKEN", cluster.token()?)]);
        command.envs([
            ("WORKSPACE", client),
            ("OPERATOR", user["token"].as_str().context("a new user has a token")?),
        ]);
        CommandResult::run(&mut command)?.succeeded()?;
    }
    Ok(())
}

/// Two nodes, whose jobs mount the share `files`.
struct PairWithShare {
    cluster: TestCluster,
    share: TestHome,
}

impl PairWithShare {
    fn up() -> Result<PairWithShare> {
        let (cluster, folder) = with_folder()?;
        let pool = json!({"vmSize": "STANDARD_D1", "scaleSettings": {"manual": {"targetNodeCount": 2}}});
        folder.write("pair.json", json!({"properties": pool}).to_string())?;
        folder.write("data.json", "[1]")?;
        folder.write(
            "files.yml",
            json!({"name": "files", "type": "folder", "path": folder.path()}).to_string(),
        )?;
        cluster.tidegate(["apply", &folder.path().display().to_string()])?.succeeded()?;
        Ok(PairWithShare { cluster, share: folder })
    }

    fn submit(&self, name: &str, mut job: Value) -> Result<CommandResult> {
        let url = "https://<AZURE_BATCHAI_STORAGE_ACCOUNT>.file.core.windows.net/files";
        job["mountVolumes"] = json!({"azureFileShares": [{"azureFileUrl": url, "relativeMountPath": "a/b"}]});
        job["inputDirectories"] = json!([{"id": "CODE", "path": "$AZ_BATCHAI_JOB_MOUNT_ROOT/a/b"}]);
        job["stdOutErrPathPrefix"] = "$AZ_BATCHAI_JOB_MOUNT_ROOT/a/b/logs".into();
        job["nodeCount"] = 2.into();
        let file = self.share.write("job.json", json!({"properties": job}).to_string())?;
        self.cluster.tidegate([
            "submit",
            &file.display().to_string(),
            "--pool",
            "pair",
            "--name",
            name,
            "--stream",
        ])
    }

    /// The sorted lines of a log file in the share.
    fn lines(&self, name: &str, file: &str) -> Result<Vec<String>> {
        let folders = fs::read_dir(self.share.path().join("logs/workspaces/default/jobs").join(name))?;
        let text = folders
            .flatten()
            .find_map(|entry| fs::read_to_string(entry.path().join("stdouterr").join(file)).ok());
        let mut lines: Vec<String> =
            text.context(format!("{name} has no {file}"))?.lines().map(str::to_owned).collect();
        lines.sort();
        Ok(lines)
    }
}

#[test]
fn workers_reach_their_parameter_servers_which_end_with_the_job() -> Result<()> {
    let pair = PairWithShare::up()?;
    pair.share.write("task.py", include_str!("batch_ai/task.py"))?;
    let mut job = json!({"tensorFlowSettings": {
        "pythonScriptFilePath": "$AZ_BATCHAI_INPUT_CODE/task.py", "workerCount": 3, "parameterServerCount": 2,
        "masterCommandLineArgs": "master 0", "workerCommandLineArgs": "worker $AZ_BATCHAI_TASK_INDEX",
        "parameterServerCommandLineArgs": "ps $AZ_BATCHAI_TASK_INDEX",
    }});
    pair.submit("good", job.clone())?.succeeded()?;
    for (index, role) in ["master", "worker", "worker"].iter().enumerate() {
        assert_eq!(pair.lines("good", &format!("stdout-wk-{index}.txt"))?, [format!("{role} 0 1")]);
    }
    // Only the parameter server on the second node fails. The job must fail, or all workers would keep waiting for that
    // server.
    job["tensorFlowSettings"]["parameterServerCommandLineArgs"] = "ps 0".into();
    pair.submit("bad", job)?;
    assert_eq!(pair.cluster.state("bad")?, "Failed");
    assert!(pair.lines("bad", "stderr-ps-1.txt")?.contains(&"AssertionError".to_owned()));
    Ok(())
}

#[test]
fn toolkits_start_their_processes_on_prepared_nodes() -> Result<()> {
    let pair = PairWithShare::up()?;
    pair.share
        .write("rank.sh", "echo $1 of $WORLD_SIZE on $(cat $MARK) $KEY $(ls $AZ_BATCHAI_SHARED_JOB_TEMP)")?;
    let job = |toolkit: &str| {
        json!({
            toolkit: {
                "pythonInterpreterPath": "sh", "pythonScriptFilePath": "$AZ_BATCHAI_INPUT_CODE/rank.sh",
                "commandLineArgs": "$AZ_BATCHAI_TASK_INDEX", "processCount": 3,
            },
            "jobPreparation": {"commandLine": "false; echo $NODE_RANK | tee $MARK $AZ_BATCHAI_SHARED_JOB_TEMP/n$NODE_RANK"},
            "environmentVariables": [{"name": "MARK", "value": "$AZ_BATCHAI_JOB_TEMP/$mark"}],
            "secrets": [{"name": "KEY", "value": "it's"}],
        })
    };
    let expected = ["0 of 3 on 0 it's n0 n1", "1 of 3 on 0 it's n0 n1", "2 of 3 on 1 it's n0 n1"];
    pair.submit("torch", job("pyTorchSettings"))?.succeeded()?;
    for (rank, line) in expected.into_iter().enumerate() {
        assert_eq!(pair.lines("torch", &format!("stdout-{rank}.txt"))?, [line]);
    }
    // Only the first line is checked, because the preparation runs again if another test's server occupies the nodes'
    // port.
    assert_eq!(pair.lines("torch", "stdout-job_prep-1.txt")?[0], "1");
    if Command::new("mpirun").arg("--version").output().is_err() {
        tidegate_skip::report_skipped(
            "toolkits_start_their_processes_on_prepared_nodes",
            "Open MPI is missing",
        );
        return Ok(());
    }
    pair.submit("horovod", job("horovodSettings"))?.succeeded()?;
    assert_eq!(pair.lines("horovod", "stdout.txt")?, expected);
    let line =
        "echo once; mpirun --hostfile $AZ_BATCHAI_MPI_HOST_FILE printenv NODE_RANK AZ_BATCHAI_NUM_GPUS";
    pair.submit("custom", json!({"customToolkitSettings": {"commandLine": line}}))?.succeeded()?;
    assert_eq!(pair.lines("custom", "stdout.txt")?, ["0", "0", "0", "1", "once"]);
    Ok(())
}

#[test]
fn no_command_starts_on_a_node_whose_setup_task_fails() -> Result<()> {
    let cluster = TestCluster::up()?;
    let task = json!({"commandLine": "echo no $WHAT; exit 4", "environmentVariables": [{"name": "WHAT", "value": "driver"}]});
    cluster
        .apply(&json!({"name": "broken", "properties": {"nodeSetup": {"setupTask": task}}}).to_string())?;
    cluster
        .tidegate(["submit", &cluster.job("{name: r, compute: broken, command: 'true'}")?])?
        .succeeded()?;
    assert_eq!(cluster.wait_for_end_of("r")?, "Failed");
    let result = cluster.run("r")?["result"].to_string();
    assert!(result.contains("no driver"), "{result}");
    Ok(())
}

#[test]
fn job_preparation_runs_in_the_same_container_as_the_job() -> Result<()> {
    let Some(podman) = Podman::new("job_preparation_runs_in_the_same_container_as_the_job")? else {
        return Ok(());
    };
    podman.make_image("localhost/small:1", "image")?;
    let cluster = podman.server("outside = false\n[preparation]\ncontainers = true\n")?.up()?;
    let job = json!({"properties": {
        "nodeCount": 2, "stdOutErrPathPrefix": "$AZ_BATCHAI_MOUNT_ROOT",
        "containerSettings": {"imageSourceRegistry": {"image": "localhost/small:1"}},
        "jobPreparation": {"commandLine": "echo prepared >>/marker"},
        "pyTorchSettings": {"pythonInterpreterPath": "cat", "pythonScriptFilePath": "/marker"},
    }});
    let file = cluster.home().write("job.json", job.to_string())?.display().to_string();
    let run = cluster.tidegate(["submit", &file, "--stream"])?.succeeded()?;
    assert!(run.stdout.ends_with("image\nprepared\n"), "{run}");
    Ok(())
}

/// A part of the story about several hosts, whose runs have different folders.
pub(crate) fn ranks_find_their_script_on_each_host(lab: &Lab) -> Result<()> {
    let client = lab.client()?;
    let probe = "python3 $AZ_BATCHAI_JOB_TEMP/probe.py";
    let own = format!(
        "mpirun --hostfile $AZ_BATCHAI_MPI_HOST_FILE -mca btl_tcp_if_include $GLOO_SOCKET_IFNAME {probe}"
    );
    for (toolkit, line) in [("customMpiSettings", probe), ("customToolkitSettings", own.as_str())] {
        let job = json!({"properties": {
            "nodeCount": 2, "stdOutErrPathPrefix": "$AZ_BATCHAI_MOUNT_ROOT", "constraints": {"maxWallClockTime": "PT45S"},
            "jobPreparation": {"commandLine": format!("cat >$AZ_BATCHAI_JOB_TEMP/probe.py <<'END'{MPI_PROBE}END")},
            toolkit: {"commandLine": line},
        }});
        fs::write(client.disk().join("tmp/batch-ai.json"), job.to_string())?;
        let output = client.run(&format!("tidegate submit /tmp/batch-ai.json --pool {POOL} --stream"))?;
        // Each rank prints both addresses.
        assert_eq!(output.matches(',').count(), 2, "{toolkit}: {output}");
    }
    Ok(())
}
