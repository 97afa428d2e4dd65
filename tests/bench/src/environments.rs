//! Seconds from a submission to the first line of its command, if the run needs an environment. Each kind is measured when it is new,
//! when the machine has it, and when another machine has it; and beside its usual program.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{Podman, TestCluster, TestRegistry, make_packages};

use crate::{
    python,
    report::{BenchFigure, BenchReport},
};

const NAME: &str = "environments";
/// From the index that the machine is set up for.
const PACKAGE: &str = "numpy";
const FIRST_LINE: &str = "import numpy; print('hello')";

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("From a submission to the first line of a command that needs an environment");
    let (Some(author), Some(registry)) = (Podman::new(NAME)?, TestRegistry::start(NAME)?) else {
        report.skipped(NAME, "it needs root, podman and docker-registry");
        return Ok(());
    };
    let tools = python::install(&["py-rattler", "uv"], "rattler")?;
    let folder = author.folder();
    let uv = tools.with_file_name("uv");
    make_packages(folder)?;
    author.make_python_image("localhost/python:3", &tools)?;
    let image = registry.push(&author, "localhost/python:3", "python:3")?;
    let config = format!(
        "outside = false\nworkers.uv = {uv:?}\nmirrors.conda-forge = {:?}\n\
         [preparation]\nconda = true\ncontainers = true\nshared_folder = {folder:?}\n",
        folder.join("channel")
    );
    let packages = |list: Value| json!({"conda_file": {"dependencies": list}});
    let project = format!("[project]\nname = 'p'\nversion = '1'\ndependencies = ['{PACKAGE}']\n");
    let jobs = [
        ("uv", format!("python -c \"{FIRST_LINE}\""), json!({"project": {"pyproject": project}})),
        ("conda", "greet".to_owned(), packages(json!(["greeter"]))),
        ("image", "echo hello".to_owned(), json!({"image": image})),
    ];
    let mut figures = Vec::new();
    for cases in [&["new", "known"][..], &["known_elsewhere"]] {
        let podman = Podman::new(NAME)?.context("podman is gone")?;
        podman.trust(registry.address())?;
        let cluster = podman.server(&config)?.up()?;
        registry.log_in(&cluster, TestRegistry::LOGIN)?;
        // This first run boots the node, so that the measurements exclude the boot time.
        submit(&cluster, &json!({"command": "echo hello"}))?;
        for (kind, command, environment) in &jobs {
            for case in cases {
                let seconds = submit(&cluster, &json!({"command": command, "environment": environment}))?;
                figures.push(BenchFigure::new(format!("{kind}_{case}"), seconds, "s"));
            }
        }
    }
    figures.extend(by_hand(&author, &registry, &image, &tools)?);
    report.add(NAME, figures, None)
}

fn submit(cluster: &TestCluster, job: &Value) -> Result<f64> {
    seconds_to_hello(cluster.command().args(["submit", &cluster.job(&job.to_string())?, "--stream"]))
}

/// The same commands without Tidegate.
fn by_hand(author: &Podman, registry: &TestRegistry, image: &str, python: &Path) -> Result<Vec<BenchFigure>> {
    let folder = author.folder();
    let mut uv = Command::new(python.with_file_name("uv"));
    uv.args(["run", "--no-project", "--with", PACKAGE, "python", "-c", FIRST_LINE])
        .env("UV_CACHE_DIR", folder.join("uv"));
    let mut rattler = Command::new(python);
    rattler.args(["-c", include_str!("rattler_run.py")]).arg(folder);
    let podman = Podman::new(NAME)?.context("podman is gone")?;
    podman.trust(registry.address())?;
    // In podman 4, `run` reads registry credentials only from a file.
    let logins = folder.join("logins.json");
    let (user, password) = TestRegistry::LOGIN.split_once(':').context("the login has no password")?;
    let mut login = Command::new("podman");
    login.args(["login", "--username", user, "--password", password, registry.address()]);
    let done = login.envs(podman.variables()).env("REGISTRY_AUTH_FILE", &logins).output()?;
    ensure!(done.status.success(), "podman login: {}", String::from_utf8_lossy(&done.stderr));
    let mut run = Command::new("podman");
    run.args(["run", "--rm", "--network=host", "--entrypoint=echo", image, "hello"]);
    run.envs(podman.variables()).env("REGISTRY_AUTH_FILE", &logins);
    let mut figures = Vec::new();
    for (name, mut command) in [("uv_run", uv), ("rattler", rattler), ("podman_run", run)] {
        for case in ["new", "known"] {
            figures.push(BenchFigure::new(format!("{name}_{case}"), seconds_to_hello(&mut command)?, "s"));
        }
    }
    Ok(figures)
}

/// Seconds until a command prints a line that begins with `hello`.
fn seconds_to_hello(command: &mut Command) -> Result<f64> {
    let started = Instant::now();
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut lines =
        BufReader::new(child.stdout.take().context("its output is no pipe")?).lines().map_while(Result::ok);
    let has_greeted = lines.any(|line| line.starts_with("hello"));
    let seconds = started.elapsed().as_secs_f64();
    let ended = child.wait_with_output()?;
    ensure!(has_greeted && ended.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(seconds)
}
