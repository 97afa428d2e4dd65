//! Environments that the real micromamba and uv make.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tidegate_tests::make_packages;
use tidegate_types::message::End;
use tidegate_worker::MappedEnvironment;

use super::{ONE_PACKAGE, job_with};
use crate::agent::node::AgentNode;

/// A program of this machine, also of the Python tools that `make` installs. If it is missing, reports the test as skipped.
fn program(test: &str, name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap();
    let tests = std::env::current_exe().unwrap();
    // The test is at target/PROFILE/build/PACKAGE/HASH/out/worker-HASH.
    let tools = tests.ancestors().nth(6).map(|target| target.join("tools/python/bin"));
    let found =
        std::env::split_paths(&path).chain(tools).map(|folder| folder.join(name)).find(|file| file.is_file());
    if found.is_none() {
        tidegate_skip::report_skipped(test, &format!("there is no {name}"));
    }
    found
}

#[actix_rt::test]
async fn micromamba_builds_an_environment_from_a_local_channel() {
    let test = "micromamba_builds_an_environment_from_a_local_channel";
    let Some(micromamba) = program(test, "micromamba") else { return };
    let mut node = AgentNode::with(|config| {
        let place = config.folder.parent().unwrap();
        make_packages(place).unwrap();
        config.preparation.conda_program = Some(micromamba);
        config.preparation.limit_mib = Some(1000);
        config.preparation.outside.allowed = false;
        let channel = place.join("channel").display().to_string();
        config.preparation.outside.mirrors = [("conda-forge".to_owned(), channel)].into();
    })
    .await;
    node.run_job(1, &job_with(ONE_PACKAGE, "greet")).await;
    let ended = node.controller.wait_ended(1).await;
    let log = node.controller.stdout(&ended);
    assert!(log.ends_with("s]\nhello from conda\n"), "{log}");
    node.run_job(2, &job_with(r#"{"dependencies":["greeter=7"]}"#, "greet")).await;
    let ended = node.controller.wait_ended(2).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains("greeter =7 * does not exist"), "{reason}");
    node.run_job(3, &job_with(r#"{"channels":["bioconda"],"dependencies":["greeter"]}"#, "greet")).await;
    let ended = node.controller.wait_ended(3).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains("`bioconda` is outside"), "{reason}");
}

#[actix_rt::test]
async fn uv_builds_an_environment_once_for_all_runs() {
    let Some(uv) = program("uv_builds_an_environment_once_for_all_runs", "uv") else { return };
    let mut node = AgentNode::with(|config| {
        make_packages(config.folder.parent().unwrap()).unwrap();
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
        let ended = node.controller.wait_ended(fence).await;
        let log = node.controller.stdout(&ended);
        assert!(log.contains("hello from a wheel\n"), "{log}");
        built += log.matches("uv is building the environment").count();
    }
    assert_eq!(built, 1);
    node.run_job(3, &job_with(&packages("nosuch"), "true")).await;
    let ended = node.controller.wait_ended(3).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains("pip install failed") && reason.contains("found for nosuch"), "{reason}");
    node.run_job(4, r#"{"command":"true","environment":"azureml:broken:1"}"#).await;
    let ended = node.controller.wait_ended(4).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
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
        let port = line.split(' ').skip_while(|token| *token != "port").nth(1).unwrap();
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
async fn project_installs_locked_packages_from_the_index_mirror() {
    let test = "project_installs_locked_packages_from_the_index_mirror";
    let Some(uv) = program(test, "uv") else { return };
    let packages = tempfile::tempdir().unwrap();
    make_packages(packages.path()).unwrap();
    let index = PackageIndex::start(&packages.path().join("wheels"));
    let mut node = AgentNode::with(|config| {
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
    let ended = node.controller.wait_ended(1).await;
    assert_eq!(
        *ended.end(),
        End::Succeeded,
        "{:?}",
        ended.artifacts.stdout.as_ref().map(|_| node.controller.stdout(&ended))
    );
    assert!(node.controller.stdout(&ended).ends_with("hello from a wheel\n"));
    node.run_job(2, &job(&lock.replace("packages.example", "other.example"))).await;
    let ended = node.controller.wait_ended(2).await;
    let End::CannotStart { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains("`https://other.example/simple` is outside"), "{reason}");
    // A long lock file is stored as a separate blob instead of inline in the job.
    let address = format!("blob:{}", node.controller.blobs.put(format!("{lock}# long\n")).unwrap());
    node.run_job(3, &job(&address)).await;
    assert_eq!(*node.controller.wait_ended(3).await.end(), End::Succeeded);
}
