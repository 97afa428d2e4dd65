//! A submission is one request, and prints what it prints when it takes several.

mod proxy;

use std::sync::atomic::Ordering;

use anyhow::Result;
use tidegate_tests::{CommandResult, TestCluster, wait};

use super::{assert_contains, sh};
use proxy::ListingProxy;

const SUBMISSION: &str = "POST /submissions";

struct ProxiedCluster {
    cluster: TestCluster,
    proxy: ListingProxy,
}

impl ProxiedCluster {
    fn start() -> Result<ProxiedCluster> {
        let cluster = TestCluster::up()?;
        let version = || Ok(cluster.json(["status"])?["machine_version"].as_u64());
        wait::until_value("the newest machine version", version, |version| *version >= Some(7))?;
        cluster.home().write("project/job.sh", "#!/bin/sh\necho $KEY\n")?;
        let proxy = ListingProxy::start(cluster.address())?;
        Ok(ProxiedCluster { cluster, proxy })
    }

    /// Executes `lines` with the proxy as their server.
    fn run(&self, lines: &str) -> Result<CommandResult> {
        let settings = format!(
            "unset XDG_CACHE_HOME VIRTUAL_ENV CONDA_PREFIX; export TIDEGATE_SERVER=http://{} TIDEGATE_TOKEN={}",
            self.proxy.address,
            self.cluster.token()?
        );
        sh(&self.cluster, &format!("{settings}\n{lines}"))
    }

    /// Returns the requests of `lines`, which must succeed.
    fn list_requests(&self, lines: &str) -> Result<Vec<String>> {
        self.proxy.take_requests();
        self.run(lines)?.succeeded()?;
        Ok(self.proxy.take_requests())
    }
}

#[test]
fn a_repeated_submission_is_one_request() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    proxied.cluster.home().write("venv/pyvenv.cfg", "")?;
    for line in [
        "tidegate submit --hold -- true",
        "tidegate submit --hold --pool default --begin 2099-01-01 -- true",
        "VIRTUAL_ENV=$HOME/venv tidegate submit --hold -- true",
        "tidegate sbatch --hold job.sh",
        "tidegate sbatch --hold --array 1-3 --mem 10M job.sh",
        "for n in $(seq 300); do [ -e f$n ] || echo $n > f$n; done; tidegate submit --hold -- true",
    ] {
        proxied.run(line)?.succeeded()?;
        assert_eq!(proxied.list_requests(line)?, [SUBMISSION], "{line}");
    }

    // A slow run gets further requests, which wait again or ask why it has not started.
    let requests = proxied.list_requests("tidegate submit --name short --wait -- true")?;
    let others: Vec<&String> = requests.iter().filter(|line| !line.starts_with("GET /runs/short")).collect();
    assert_eq!(others, [SUBMISSION]);
    assert!(requests.iter().all(|line| !line.ends_with("timeout_s=0")), "{requests:?}");
    Ok(())
}

#[test]
fn changed_code_and_the_shell_reach_the_run() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    let lines = "for word in one two; do echo $word > file; tidegate submit --stream -- cat file; done
        for n in $(seq 300); do echo $n > f$n; done; tidegate submit --stream -- cat f300
        for word in three four; do tidegate logs $(KEY=$word tidegate sbatch --parsable --wait job.sh); done";
    assert_eq!(proxied.run(lines)?.succeeded()?.stdout, "one\ntwo\n300\nthree\nfour\n");
    Ok(())
}

#[test]
fn a_job_is_built_again_if_the_cached_settings_have_changed() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    proxied.run("tidegate sbatch --hold job.sh")?.succeeded()?;
    proxied.run("tidegate pool apply --name default --set tidegate.slurm.cluster_name=lab")?.succeeded()?;

    let submitted = proxied.run("tidegate sbatch --hold --parsable job.sh")?.succeeded()?;
    assert_eq!(submitted.stderr.matches("code: ").count(), 1, "{submitted}");
    let run = proxied.cluster.run(submitted.stdout.trim())?;
    assert_eq!(run["job"]["environment_variables"]["SLURM_CLUSTER_NAME"], "lab");
    assert_eq!(proxied.cluster.json(["status"])?["open_runs"], 2);
    assert_eq!(proxied.list_requests("tidegate sbatch --hold job.sh")?, [SUBMISSION]);

    // The cached settings would refuse this partition without asking the server to submit.
    proxied.cluster.apply("{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}")?;
    proxied.run("tidegate sbatch --hold -p small job.sh")?.succeeded()?;
    proxied.run("tidegate pool apply --name default --set tidegate.slurm.cluster_name=new")?.succeeded()?;
    proxied.run("tidegate sbatch --hold --clusters new job.sh")?.succeeded()?;
    Ok(())
}

#[test]
fn a_lost_answer_does_not_double_a_script() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    proxied.run("tidegate sbatch --hold job.sh")?.succeeded()?;
    proxied.proxy.take_requests();

    proxied.proxy.state.lost_responses.store(1, Ordering::SeqCst);
    let submitted = proxied.run("tidegate sbatch --hold --parsable job.sh")?.succeeded()?;
    assert_eq!(proxied.proxy.take_requests(), [SUBMISSION, SUBMISSION]);
    assert_eq!(proxied.cluster.state(submitted.stdout.trim())?, "Queued");
    assert_eq!(proxied.cluster.json(["status"])?["open_runs"], 2);
    Ok(())
}

#[test]
fn a_submission_without_an_answer_has_its_own_error_with_the_name_of_the_run() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    proxied.run("tidegate submit --hold -- true")?.succeeded()?;

    proxied.proxy.state.lost_responses.store(2, Ordering::SeqCst);
    let lost = proxied.run("TIDEGATE_ERROR_FORMAT=json tidegate submit --hold -- true")?.ended_with(7)?;
    let error: serde_json::Value = serde_json::from_str(lost.stderr.lines().last().unwrap_or_default())?;
    assert_eq!(error["type"], "in-doubt");
    let name = error["run"].as_str().unwrap_or_default();
    assert_eq!(proxied.cluster.state(name)?, "Queued");

    proxied.run(&format!("tidegate submit --hold --name {name} -- true"))?.succeeded()?;
    assert_eq!(proxied.cluster.json(["status"])?["open_runs"], 2);
    Ok(())
}

#[test]
fn a_script_that_gets_no_job_number_is_not_submitted() -> Result<()> {
    let proxied = ProxiedCluster::start()?;
    proxied.proxy.state.hides_route.store(true, Ordering::SeqCst);
    proxied.proxy.state.hides_job_numbers.store(true, Ordering::SeqCst);
    proxied.run("tidegate sbatch --hold --array 1-3 job.sh")?.ended_with(1)?;
    assert_eq!(proxied.cluster.json(["status"])?["open_runs"], 0);
    Ok(())
}

/// Submissions with each kind of note, warning and refusal. The second round has cached settings.
const CASES: &str = r#"exec 2>&1
    t() { tidegate "$@" && echo "exit zero" || echo "exit $? " | tr 0-9 a-j; }
    tidegate pool apply --name default --set tidegate.defaults.time=1h > /dev/null
    tidegate quota set memory 1 > /dev/null
    for round in first second; do
      t sbatch --hold job.sh
      t sbatch --hold --mem 2G job.sh
      t sbatch --hold --partition missing job.sh
      t submit --name $round --hold --begin 2099-01-01 -- true
      t submit --name $round --hold --begin 2099-01-01 -o json -- true
      t submit --name $round --hold -- false
      t submit --name $round-env --hold --environment azureml:unknown:1 -- true
      t submit --hold --pool missing -- true
      [ $round = second ] || tidegate drain > /dev/null 2>&1
    done"#;

#[test]
fn one_request_prints_the_same_as_several() -> Result<()> {
    let mut outputs = Vec::new();
    for is_hidden in [false, true] {
        let proxied = ProxiedCluster::start()?;
        proxied.proxy.state.hides_route.store(is_hidden, Ordering::SeqCst);
        let output = proxied.run(CASES)?.succeeded()?.stdout;

        // Ports, job numbers and temporary directories differ between the two servers.
        let output = output.replace(&*proxied.cluster.home().path().to_string_lossy(), "HOME");
        outputs.push(output.replace(|c: char| c.is_ascii_digit(), ""));
    }
    assert_eq!(outputs[0], outputs[1]);
    let expected = [
        "defaults of pool",
        "a quota allows",
        "no earlier than",
        "What differs",
        "is draining",
        "there is no environment",
    ];
    assert_contains(&outputs[0], &expected);
    Ok(())
}
