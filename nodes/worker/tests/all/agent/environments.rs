//! Environments that a node makes for runs: by scripts in place of the programs, and by the real ones.

use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tidegate_scheduler::message::End;
use tidegate_tests::make_packages;
use tidegate_wire::bulk::{BulkReply, LogStream};
use tidegate_worker::MappedEnvironment;

use crate::agent::node::{AgentNode, lines, until};

/// A job in an environment with these packages.
fn job_with(conda_file: &str, command: &str) -> String {
    format!(r#"{{"command":"{command}","environment":{{"image":"ubuntu","conda_file":{conda_file}}}}}"#)
}

const ONE_PACKAGE: &str = r#"{"name":"e","dependencies":["greeter=1.2"]}"#;

/// A node whose conda program is a script. Its last argument but three is the folder to make.
async fn node_with(script: &str) -> AgentNode {
    AgentNode::with(|config| {
        let program = config.folder.parent().unwrap().join("conda");
        fs::write(&program, format!("#!/bin/sh\n[ $1 != config ] || exit\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        config.preparation.conda = true;
        config.preparation.conda_program = Some(program);
    })
    .await
}

#[actix_rt::test]
async fn the_log_of_a_run_begins_with_its_preparation_and_can_be_followed_meanwhile() {
    let script = r#"echo solving; while [ ! -e "$0.go" ]; do sleep 0.01; done; shift 4; mkdir -p "$1/bin""#;
    let mut node = node_with(script).await;
    node.run_job(1, &job_with(ONE_PACKAGE, "echo the command; echo $CONDA_PREFIX >&2")).await;
    let mut log = node.controller.log(1, LogStream::Stdout, 0, true).await;
    let begin = log.until("solving\n").await;
    assert_eq!(begin, "[tidegate: conda makes the environment `conda:e`]\nsolving\n");
    fs::write(node.path("conda.go"), "").unwrap();
    let (rest, end) = log.rest().await;
    assert!(matches!(end, BulkReply::LogEnd { complete: true, .. }), "{end:?}");
    let ended = node.controller.ended(1).await;
    assert_eq!(*ended.end(), End::Succeeded);
    let stored = node.controller.stdout(&ended);
    assert_eq!(begin + std::str::from_utf8(&rest).unwrap(), stored);
    assert!(
        stored.contains("[tidegate: the environment is ready after") && stored.ends_with("s]\nthe command\n")
    );
    assert!(node.controller.stderr(&ended).contains("/envs/"));
    assert!(ended.artifacts.environment.starts_with("conda:e (made by conda"), "{:?}", ended.artifacts);
    node.controller.acknowledge(1).await;
    until("its folder is gone", || !node.attempt(1).exists()).await;
    node.run_job(2, &job_with(ONE_PACKAGE, "echo the command")).await;
    let second = node.controller.ended(2).await;
    assert_eq!(node.controller.stdout(&second), "the command\n", "the environment is there");
}

#[actix_rt::test]
async fn a_preparation_that_fails_ends_the_run_with_its_reason_and_its_log() {
    let mut node = node_with("seq 30000; echo greeter 1.2 does not exist >&2; exit 1").await;
    node.run_job(1, &job_with(ONE_PACKAGE, "echo never")).await;
    let ended = node.controller.ended(1).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(
        reason.contains("conda create failed") && reason.ends_with("greeter 1.2 does not exist"),
        "{reason}"
    );
    let log = node.controller.stdout(&ended);
    assert!(log.contains("\n30000\ngreeter 1.2 does not exist\n"));
    let live = node.controller.log(1, LogStream::Stdout, 0, true).await.rest().await.0;
    assert_eq!(String::from_utf8(live).unwrap(), log);
    node.controller.acknowledge(1).await;
    until("its folder is gone", || !node.attempt(1).exists()).await;
}

#[actix_rt::test]
async fn an_agent_that_is_killed_leaves_no_build_and_the_next_builds_again() {
    let script = r#"echo $$ >> "$0.builds"; [ $(wc -l < "$0.builds") = 1 ] && exec sleep 600; shift 4; mkdir -p "$1/bin""#;
    let mut node = node_with(script).await;
    let job = job_with(ONE_PACKAGE, "echo done");
    node.run_job(1, &job).await;
    let builds = node.path("conda.builds");
    until("the build has begun", || lines(&builds) == 1).await;
    let process = fs::read_to_string(&builds).unwrap();
    node.kill_agent();
    let command_line = format!("/proc/{}/cmdline", process.trim());
    until("the build is killed", || fs::read(&command_line).unwrap_or_default().is_empty()).await;
    node.start_agent();
    assert_eq!(node.controller.accept().await.1, [], "the attempt was not started");
    node.run_job(1, &job).await;
    let ended = node.controller.ended(1).await;
    assert_eq!((ended.end(), lines(&builds)), (&End::Succeeded, 2));
    assert!(node.controller.stdout(&ended).ends_with("done\n"));
}

/// A program of this machine, also of the Python tools that `make` installs. If it is missing, reports the test as skipped.
fn program(test: &str, name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap();
    let tests = std::env::current_exe().unwrap();
    let tools = tests.ancestors().nth(3).map(|target| target.join("tools/python/bin"));
    let found =
        std::env::split_paths(&path).chain(tools).map(|folder| folder.join(name)).find(|file| file.is_file());
    if found.is_none() {
        tidegate_skip::skipped(test, &format!("there is no {name}"));
    }
    found
}

#[actix_rt::test]
async fn micromamba_makes_an_environment_from_a_local_channel() {
    let test = "micromamba_makes_an_environment_from_a_local_channel";
    let Some(micromamba) = program(test, "micromamba") else { return };
    let mut node = AgentNode::with(|config| {
        let place = config.folder.parent().unwrap();
        make_packages(place).unwrap();
        config.preparation.conda = true;
        config.preparation.conda_program = Some(micromamba);
        config.preparation.limit_mib = Some(1000);
        config.preparation.outside.allowed = false;
        let channel = place.join("channel").display().to_string();
        config.preparation.outside.mirrors = [("conda-forge".to_owned(), channel)].into();
    })
    .await;
    node.run_job(1, &job_with(ONE_PACKAGE, "greet")).await;
    let ended = node.controller.ended(1).await;
    let log = node.controller.stdout(&ended);
    assert!(log.ends_with("s]\nhello from conda\n"), "{log}");
    node.run_job(2, &job_with(r#"{"dependencies":["greeter=7"]}"#, "greet")).await;
    let End::CannotStart { reason } = node.controller.ended(2).await.end().clone() else { panic!() };
    assert!(reason.contains("greeter =7 * does not exist"), "{reason}");
    node.run_job(3, &job_with(r#"{"channels":["bioconda"],"dependencies":["greeter"]}"#, "greet")).await;
    let End::CannotStart { reason } = node.controller.ended(3).await.end().clone() else { panic!() };
    assert!(reason.contains("`bioconda` is outside"), "{reason}");
}

#[actix_rt::test]
async fn uv_makes_an_environment_once_for_all_runs_that_need_it() {
    let Some(uv) = program("uv_makes_an_environment_once_for_all_runs_that_need_it", "uv") else { return };
    let mut node = AgentNode::with(|config| {
        make_packages(config.folder.parent().unwrap()).unwrap();
        config.preparation.conda = true;
        config.uv = Some(uv);
        let packages = vec!["/no-such-wheel-1.0-py3-none-any.whl".to_owned()];
        config.environments.insert("broken".to_owned(), MappedEnvironment::Built { packages, python: None });
    })
    .await;
    let wheels = node.path("wheels");
    let packages = |more: &str| {
        let wheels = wheels.display();
        format!(
            r#"{{"dependencies":["python","pip",{{"pip":["--no-index","--find-links {wheels}","{more}"]}}]}}"#
        )
    };
    let job = job_with(&packages("greeting==1.0"), "python -c 'import greeting'; which pip || true");
    node.run_job(1, &job).await;
    node.run_job(2, &job).await;
    let mut built = 0;
    for fence in [1, 2] {
        let ended = node.controller.ended(fence).await;
        let log = node.controller.stdout(&ended);
        assert!(log.contains("hello from a wheel\n"), "{log}");
        built += log.matches("uv makes the environment").count();
    }
    assert_eq!(built, 1);
    node.run_job(3, &job_with(&packages("nosuch"), "true")).await;
    let End::CannotStart { reason } = node.controller.ended(3).await.end().clone() else { panic!() };
    assert!(reason.contains("pip install failed") && reason.contains("found for nosuch"), "{reason}");
    node.run_job(4, r#"{"command":"true","environment":"azureml:broken:1"}"#).await;
    let End::CannotStart { reason } = node.controller.ended(4).await.end().clone() else { panic!() };
    assert!(reason.contains("uv pip install failed") && reason.contains("no-such-wheel"), "{reason}");
}

/// A server of packages on this machine, which ends with the test.
struct PackageIndex {
    server: Child,
    address: String,
}

impl PackageIndex {
    fn start(wheels: &Path) -> Self {
        let mut command = Command::new("python3");
        command.args(["-u", "-m", "http.server", "0", "--bind", "127.0.0.1", "--directory"]).arg(wheels);
        let mut server = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(server.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let port = line.split(' ').skip_while(|word| *word != "port").nth(1).unwrap();
        Self { address: format!("http://127.0.0.1:{port}/"), server }
    }
}

impl Drop for PackageIndex {
    fn drop(&mut self) {
        let _ended = self.server.kill();
        let _reaped = self.server.wait();
    }
}

#[actix_rt::test]
async fn a_project_gets_its_locked_packages_from_the_local_address_of_their_index() {
    let test = "a_project_gets_its_locked_packages_from_the_local_address_of_their_index";
    let Some(uv) = program(test, "uv") else { return };
    let packages = tempfile::tempdir().unwrap();
    make_packages(packages.path()).unwrap();
    let index = PackageIndex::start(&packages.path().join("wheels"));
    let mut node = AgentNode::with(|config| {
        config.preparation.conda = true;
        config.preparation.outside.allowed = false;
        config.preparation.outside.mirrors =
            [("https://packages.example/".to_owned(), index.address.clone())].into();
        config.uv = Some(uv);
    })
    .await;
    let pyproject = "[project]\nname = \"p\"\nversion = \"1\"\ndependencies = [\"greeting\"]\n\
                     [project.urls]\nHome = \"https://elsewhere.example\"\n";
    let lock = r#"version = 1
requires-python = ">=3.8"
[[package]]
name = "greeting"
version = "1.0"
source = { registry = "https://packages.example/simple" }
wheels = [{ url = "https://packages.example/greeting-1.0-py3-none-any.whl" }]
[[package]]
name = "p"
version = "1"
source = { virtual = "." }
dependencies = [{ name = "greeting" }]
[package.metadata]
requires-dist = [{ name = "greeting" }]
"#;
    let job = |lock: &str| {
        let project = serde_json::json!({"pyproject": pyproject, "lock": lock});
        serde_json::json!({"command": "python -c 'import greeting'", "environment": {"project": project}})
            .to_string()
    };
    node.run_job(1, &job(lock)).await;
    let ended = node.controller.ended(1).await;
    assert_eq!(
        *ended.end(),
        End::Succeeded,
        "{:?}",
        ended.artifacts.stdout.as_ref().map(|_| node.controller.stdout(&ended))
    );
    assert!(node.controller.stdout(&ended).ends_with("hello from a wheel\n"));
    node.run_job(2, &job(&lock.replace("packages.example", "other.example"))).await;
    let End::CannotStart { reason } = node.controller.ended(2).await.end().clone() else { panic!() };
    assert!(reason.contains("`https://other.example/simple` is outside"), "{reason}");
    // A long lock file is not part of the job.
    let address = format!("blob:{}", node.controller.blobs.put(format!("{lock}# long\n")).unwrap());
    node.run_job(3, &job(&address)).await;
    assert_eq!(*node.controller.ended(3).await.end(), End::Succeeded);
}
