//! A Dockerfile gives here what it gives in podman, and its build can be cancelled.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, Podman, TestCluster, TestRegistry, wait};

use super::{CONFIG, Setting, job};

const COMMAND: &str = "cat /made; echo $HOME $SAID";
/// Each Dockerfile, and what the command prints in its image; `None` if it cannot be built. Docker Hub's `team/` stands for the
/// test's registry, in both tools.
const DOCKERFILES: [(&str, Option<&str>); 9] = [
    ("ARG V=1\nARG NAME=${OTHER:-team/x}\nFROM ${NAME}:$V\nRUN cat /marker > /made", Some("base\n/\n")),
    (
        "FROM team/x:1\nSHELL [\"/bin/env\", \"A=shell\", \"sh\", \"-c\"]\nRUN echo $A > /made; echo root:x:0:0::/root:/bin/sh > /etc/passwd",
        Some("shell\n/root\n"),
    ),
    (
        "FROM team/x:1\nRUN echo \"\\\n# why\nfrom transformers import X\" > /made",
        Some("from transformers import X\n/\n"),
    ),
    (
        "FROM \\\r\n team/x:1\r\nCOPY --from=team/tools:1 /marker /made\r\nENV HOME=/data\r\n",
        Some("tools\n/data\n"),
    ),
    (
        "FROM team/absent:1 AS unused\nFROM team/tools:1 AS one\nFROM team/x:1\nRUN --mount=from=one,dst=/a \\\n \
         --mount=type=bind,from=team/x:1,dst=/b cat /a/marker /b/marker > /made",
        Some("tools\nbase\n/\n"),
    ),
    (
        "# escape=`\nFROM team/x:1\nENV SAID=`\nfrom\nCOPY . /c\nRUN ls /c > /made\nVOLUME /data",
        Some("Dockerfile\n/ from\n"),
    ),
    (
        "FROM team/x:1\nRUN echo app:x:1000:1000::/home/app:/bin/sh > /etc/passwd; touch /made\nUSER 1000:1000",
        Some("/home/app\n"),
    ),
    ("FROM team/absent:1", None),
    ("FROM team/x:1\nRUN cat /missing", None),
];

/// A server for which `team/` on Docker Hub is in the registry.
fn server(setting: &Setting, more: &str) -> Result<TestCluster> {
    let address = setting.registry.address();
    let mirrors = format!("[mirrors]\n\"docker.io/team/\" = \"{address}/team/\"\n");
    let cluster = setting.node.server(&format!("{CONFIG}{more}{mirrors}"))?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    Ok(cluster)
}

/// Returns the file in which podman keeps its login.
fn log_in(podman: &Podman, registry: &TestRegistry) -> Result<String> {
    let file = podman.folder().join("logins.json").display().to_string();
    let (user, password) = TestRegistry::LOGIN.split_once(':').unwrap_or_default();
    podman.execute(&[
        "login",
        "--tls-verify=false",
        "--authfile",
        &file,
        "-u",
        user,
        "-p",
        password,
        registry.address(),
    ])?;
    Ok(file)
}

fn submit(cluster: &TestCluster, dockerfile: &str, options: &[&str]) -> Result<CommandResult> {
    cluster.home().write("image/Dockerfile", dockerfile)?;
    let file = cluster
        .home()
        .write("job.yml", format!("command: {COMMAND}\nenvironment: {{build: {{path: image}}}}\n"))?;
    cluster.tidegate([&["submit", &file.display().to_string()], options].concat())
}

#[test]
fn dockerfiles_give_what_they_give_in_podman() -> Result<()> {
    let Some(setting) = Setting::new("dockerfiles_give_what_they_give_in_podman")? else { return Ok(()) };
    let Setting { registry, author, node } = &setting;
    setting.publish("base")?;
    author.make_image("localhost/tools:1", "tools")?;
    registry.push(author, "localhost/tools:1", "team/tools:1")?;
    let hub = format!(
        "unqualified-search-registries = [\"docker.io\"]\n[[registry]]\nprefix = \"docker.io\"\nlocation = \"{}\"\ninsecure = true\n",
        registry.address()
    );
    fs::write(author.folder().join("registries.conf"), hub)?;
    let logins = log_in(author, registry)?;
    let cluster = server(&setting, "")?;
    cluster.home().write("image/.dockerignore", ".dockerignore\nleft-out\n")?;
    let context = cluster.home().write("image/left-out", "")?.with_file_name("").display().to_string();
    for (dockerfile, expected) in DOCKERFILES {
        let here = submit(&cluster, dockerfile, &["--stream"])?;
        // What the command prints follows the log of the preparation.
        let printed = here.stdout.rsplit("]\n").next().filter(|_| here.code == Some(0));
        let there = author
            .execute(&["build", "--format=docker", "--authfile", &logins, "--tag=built", &context])
            .and_then(|_| {
                author.execute(&[
                    "run",
                    "--rm",
                    "--network=none",
                    "--entrypoint=sh",
                    "localhost/built",
                    "-c",
                    COMMAND,
                ])
            });
        assert_eq!((printed, there.as_deref().ok()), (expected, expected), "{dockerfile}\n{here}\n{there:?}");
    }
    assert_eq!(node.execute(&["volume", "ls", "--quiet"])?, "");

    // A tag that has moved means another image, and one that has not the same.
    let again = submit(&cluster, DOCKERFILES[0].0, &["--stream"])?.succeeded()?;
    ensure!(!again.stdout.contains("building the image"), "{again}");
    setting.publish("newer")?;
    let moved = submit(&cluster, DOCKERFILES[0].0, &["--stream"])?.succeeded()?;
    ensure!(moved.stdout.ends_with("]\nnewer\n/\n"), "{moved}");
    let outside = submit(&cluster, "FROM team/x:1\nCOPY --from=other/x / /", &["--stream"])?.ended_with(1)?;
    ensure!(
        outside.stderr.contains("line 2 of the Dockerfile: `docker.io/other/x:latest` is outside"),
        "{outside}"
    );
    Ok(())
}

#[test]
fn a_cancelled_build_leaves_no_step_and_no_container() -> Result<()> {
    let Some(setting) = Setting::new("a_cancelled_build_leaves_no_step_and_no_container")? else {
        return Ok(());
    };
    setting.publish("base")?;
    let cluster = server(&setting, "")?;
    let mark = format!("step-of-{}", setting.registry.address());
    submit(&cluster, &format!("FROM team/x:1\nRUN sleep 100; echo {mark}"), &["--name", "slow"])?
        .succeeded()?;
    let has_step = || -> Result<bool> {
        let mut lines = fs::read_dir("/proc")?
            .flatten()
            .filter_map(|process| fs::read(process.path().join("cmdline")).ok());
        Ok(lines.any(|line| String::from_utf8_lossy(&line).contains(&mark)))
    };
    wait::until("the step to start", || Ok(has_step()?.then_some(())))?;
    cluster.tidegate(["run", "cancel", "slow"])?.succeeded()?;
    wait::until("the step and its container to be gone", || {
        let containers = setting.node.execute(&["ps", "--all", "--external", "--quiet"])?;
        Ok((!has_step()? && containers.is_empty()).then_some(()))
    })
}

#[test]
fn a_pull_is_tried_again_and_with_the_login_of_the_node() -> Result<()> {
    let Some(setting) = Setting::new("a_pull_is_tried_again_and_with_the_login_of_the_node")? else {
        return Ok(());
    };
    let (image, folder) = (setting.publish("base")?, setting.node.folder());
    let logins = log_in(&setting.node, &setting.registry)?;
    let program = folder.join("flaky");
    let script = format!(
        "#!/bin/sh\nif [ $1 = pull ] && mkdir $0.failed 2>/dev/null; then echo 'Error: unexpected EOF' >&2; exit 125; fi\n\
         REGISTRY_AUTH_FILE=${{REGISTRY_AUTH_FILE:-{logins}}} exec podman \"$@\"\n"
    );
    fs::write(&program, script)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    let cluster = server(&setting, &format!("container_program = {program:?}\n"))?;

    // The password expires while the run waits.
    cluster.tidegate(["drain"])?.succeeded()?;
    let file = cluster.job(&job(&image, "cat /marker", ""))?;
    cluster.tidegate(["submit", &file, "--name", "late"])?.succeeded()?;
    setting.registry.log_in(&cluster, "ada:expired")?;
    cluster.tidegate(["resume"])?.succeeded()?;
    let ran = cluster.tidegate(["submit", &file, "--name", "late", "--stream"])?.succeeded()?;
    ensure!(
        ["trying again", "trying the node's own", "]\nbase\n"].iter().all(|text| ran.stdout.contains(text)),
        "{ran}"
    );
    Ok(())
}
