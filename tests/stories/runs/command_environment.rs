//! Commands find the same environment as on any other machine. One server runs all cases.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use rustix::process::Signal;
use tidegate_tests::{TestCluster, wait};

use crate::runs::{POOL, job};

#[test]
fn commands_behave_as_on_an_ordinary_machine() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let config = temp.path().join("server.toml");
    fs::write(&config, "workers = { pass_environment = [\"STORY_PROXY\"] }\n")?;
    let server = TestCluster::options().argument("--config").argument(config);
    let cluster = server.variable("STORY_PROXY", "http://proxy:1").up()?;
    cluster.apply(POOL)?;
    let passed = cluster.job(&job("echo $STORY_PROXY", ""))?;
    let seen = cluster.tidegate(["submit", &passed, "--stream"])?.succeeded()?;
    assert_eq!(seen.stdout, "http://proxy:1\n", "the variable is not passed on");
    python_output_is_unbuffered(&cluster).context("what Python prints")?;
    thread_counts_follow_the_requested_cpus(&cluster).context("threads")?;
    what_cannot_start_fails_once(&cluster).context("what cannot start")?;
    files_keep_their_names(&cluster).context("names of files")?;
    writes_to_dev_stdout_keep_their_order(&cluster).context("/dev/stdout")?;
    // This case must be last, because it stops the node's keeper.
    what_is_stopped_with_its_node_runs_again(&cluster).context("SIGTERM to all processes")?;
    Ok(())
}

/// All printed lines are in the log, even though the program is killed before Python would have flushed its output.
fn python_output_is_unbuffered(cluster: &TestCluster) -> Result<()> {
    let gate = cluster.home().path().join("python-gate");
    let program = format!(
        "import os, time\nprint('epoch 1')\nwhile not os.path.exists({:?}): time.sleep(0.02)\nprint('epoch 2')\nos.kill(os.getpid(), 9)",
        gate.display().to_string()
    );
    let command = "exec python3 -c \"$PROGRAM\"";
    let more = format!("environment_variables:\n  PROGRAM: {}\n", serde_json::to_string(&program)?);
    cluster.tidegate(["submit", &cluster.job(&job(command, &more))?, "--name", "python"])?.succeeded()?;
    let printed = || Ok(cluster.tidegate(["run", "logs", "python"])?.stdout);
    wait::until_value("the first line", printed, |text| text == "epoch 1\n")?;
    fs::write(gate, "")?;
    assert_eq!(cluster.wait_for_end_of("python")?, "Failed");
    assert_eq!(printed()?, "epoch 1\nepoch 2\n");
    Ok(())
}

fn thread_counts_follow_the_requested_cpus(cluster: &TestCluster) -> Result<()> {
    let threads = |more: &str| -> Result<String> {
        let file = cluster.job(&job("echo $MKL_NUM_THREADS", more))?;
        Ok(cluster.tidegate(["submit", &file, "--stream"])?.succeeded()?.stdout)
    };
    assert_eq!(threads("resources: {cpus: 1}\n")?, "1\n");
    let own = "resources: {cpus: 1}\nenvironment_variables: {MKL_NUM_THREADS: 5}\n";
    assert_eq!(threads(own)?, "5\n");
    Ok(())
}

fn what_cannot_start_fails_once(cluster: &TestCluster) -> Result<()> {
    let mut other = fs::read("/bin/true")?;
    // Changes the CPU architecture in the ELF header to one that this machine cannot execute.
    other[18] = if other[18] == 183 { 62 } else { 183 };
    let programs: [(&str, &[u8], &str); 2] =
        [("orphan", b"#!/no/such/shell\n", "/no/such/shell"), ("other", &other, "built for")];
    for (name, content, expected) in programs {
        let program = cluster.home().write(&format!("{name}/program"), content)?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
        let code = program.parent().context("the path has no parent directory")?.display().to_string();
        let file = cluster.job(&job("./program", &format!("code: {code}\n")))?;
        cluster.tidegate(["submit", &file, "--name", name, "--wait"])?.ended_with(1)?;
        let run = cluster.run(name)?;
        assert_eq!(run["attempts"].as_array().map(Vec::len), Some(1), "{run}");
        assert!([126, 127].map(Some).contains(&run["exit_code"].as_i64()), "{run}");
        assert!(run["notes"].to_string().contains(expected), "{run}");
    }
    let zero = cluster.job("command: \"tr ' ' '\\0'\"\ncompute: small\n")?;
    let refused = cluster.tidegate(["submit", &zero])?.ended_with(2)?;
    assert!(refused.stderr.contains("zero byte"), "{refused}");
    Ok(())
}

fn files_keep_their_names(cluster: &TestCluster) -> Result<()> {
    let folder = cluster.home().path().join("tables");
    cluster.home().write("tables/prices.csv.gz", "1")?;
    cluster.home().write("tables/my table (1).csv", "2")?;
    let inputs = format!(
        "inputs:\n  a: {{type: uri_file, path: {0}/prices.csv.gz}}\n  b: {{path: '{0}/my table (1).csv'}}\n",
        folder.display()
    );
    let command = "basename ${{inputs.a}}; basename ${{inputs.b}}; cat ${{inputs.a}} ${{inputs.b}}";
    let file = cluster.job(&job(command, &inputs))?;
    let seen = cluster.tidegate(["submit", &file, "--name", "tables", "--stream"])?.succeeded()?;
    assert_eq!(seen.stdout, "prices.csv.gz\nmy_table__1_.csv\n12");

    let again = cluster.tidegate(["submit", &file, "--name", "tables"])?.succeeded()?;
    assert!(again.stderr.contains("accepted before"), "{again}");
    let other = cluster.job(&job("cat ${{inputs.a}}", &inputs))?;
    cluster.tidegate(["submit", &other, "--name", "tables"])?.ended_with(3)?;
    Ok(())
}

fn writes_to_dev_stdout_keep_their_order(cluster: &TestCluster) -> Result<()> {
    let command = "echo one; echo two > /dev/stdout; echo three | tee /dev/stderr; echo four";
    let file = cluster.job(&job(command, ""))?;
    let live = cluster.tidegate(["submit", &file, "--name", "outputs", "--stream"])?.succeeded()?;
    let later = cluster.tidegate(["run", "logs", "outputs"])?.succeeded()?;
    for seen in [live, later] {
        assert_eq!(seen.stdout, "one\ntwo\nthree\nfour\n");
    }
    Ok(())
}

fn what_is_stopped_with_its_node_runs_again(cluster: &TestCluster) -> Result<()> {
    let file = cluster.job(&job("[ $TIDEGATE_ATTEMPT != 1 ] || exec sleep 1000", ""))?;
    cluster.tidegate(["submit", &file, "--name", "stopped"])?.succeeded()?;
    let runs = wait::until("the run's process", || {
        let runs = cluster.run_processes()?;
        Ok((cluster.state("stopped")? == "Running" && !runs.is_empty()).then_some(runs))
    })?;
    // Sends SIGTERM to the run's processes and the keepers together, as a service manager does when it stops a unit.
    let keepers = cluster.keepers()?;
    for process in runs.iter().chain(&keepers) {
        process.signal(Signal::TERM)?;
    }
    assert_eq!(cluster.wait_for_end_of("stopped")?, "Completed");
    // There can be more than two attempts: the second may start on another node whose keeper also got SIGTERM.
    let attempts = cluster.run("stopped")?["attempts"].as_array().map_or(0, Vec::len);
    assert!(attempts > 1, "{attempts}");
    Ok(())
}

#[test]
fn a_data_folder_may_have_any_name() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let cluster = TestCluster::options().data(temp.path().join("My (own) data's")).up()?;
    cluster.apply(POOL)?;
    cluster.home().write("table.csv", "a b\n")?;
    let path = cluster.home().path().join("table.csv").display().to_string();
    let more = format!("inputs:\n  a: {{type: uri_file, path: {path}}}\noutputs:\n  copy:\n");
    let command = "cat ${{inputs.a}} && cp ${{inputs.a}} ${{outputs.copy}}/ && cd $(pwd)/outputs && echo ${{outputs.copy}}";
    let file = cluster.job(&job(command, &more))?;
    let seen = cluster.tidegate(["submit", &file, "--name", "blanks", "--stream"])?.succeeded()?;
    let output = seen.stdout.strip_prefix("a b\n").with_context(|| seen.to_string())?;
    drop(cluster);
    // The server keeps the symlink `/var/tmp/NAME` for later starts with this data directory, so the test has to remove
    // it.
    let link: PathBuf = Path::new(output).components().take(4).collect();
    fs::remove_file(&link).with_context(|| link.display().to_string())
}
