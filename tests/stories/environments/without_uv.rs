//! `--environment` works on a server without uv, as every test server is.

use std::{env, fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::{Result, ensure};
use tidegate_tests::TestCluster;

/// Writes an index with the package `greeting` into the directory that is its argument.
const MAKE_INDEX: &str = r#"
import pathlib, sys, zipfile
project, name = pathlib.Path(sys.argv[1], "greeting"), "greeting-1-py3-none-any.whl"
project.mkdir()
(project / "index.html").write_text(f"<a href='{name}'>{name}</a>")
with zipfile.ZipFile(project / name, "w") as wheel:
    wheel.writestr("greeting.py", "print('hello')")
    wheel.writestr("greeting-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: greeting\nVersion: 1\n")
    wheel.writestr("greeting-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
    wheel.writestr("greeting-1.dist-info/RECORD", "")
"#;

#[test]
fn a_run_uses_the_hosts_programs_if_python_lacks_venv() -> Result<()> {
    let programs = tempfile::tempdir()?;
    let python = programs.path().join("python3");
    fs::write(&python, "#!/bin/sh\ncase $* in *ensurepip*) exit 1;; esac\necho own Python\n")?;
    fs::set_permissions(&python, fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", programs.path().display(), env::var("PATH")?);
    let cluster = TestCluster::options().variable("PATH", path).up()?;
    let list = cluster.home().write("requirements.txt", "--no-index\nabsent\n")?.display().to_string();
    let job = cluster.job("command: python3 train.py")?;
    let ran = cluster
        .tidegate(["submit", &job, "--name=plain", "--stream", "--environment", &list])?
        .succeeded()?;
    assert_eq!(ran.stdout, "own Python\n");
    ensure!(ran.stderr.contains("host's own programs"), "{ran}");
    let shown = super::show(&cluster, "plain")?;
    ensure!(shown.contains("python3-venv"), "{shown}");
    Ok(())
}

#[test]
fn no_environment_is_built_if_the_python_version_does_not_match() -> Result<()> {
    let cluster = TestCluster::up()?;
    let file = cluster.home().write("conda.yml", "dependencies: [python=3.1]")?.display().to_string();
    let job = cluster.job("command: 'true'")?;
    cluster.tidegate(["submit", &job, "--name=other", "--wait", "--environment", &file])?.succeeded()?;
    let shown = super::show(&cluster, "other")?;
    ensure!(shown.contains("no Python 3.1 with `venv`"), "{shown}");
    Ok(())
}

mod soak {
    use super::*;

    #[test]
    fn venv_installs_packages_of_the_environment_option_but_not_of_a_job_file() -> Result<()> {
        let cluster = TestCluster::up()?;
        let wheels = tempfile::tempdir()?;
        ensure!(Command::new("python3").args(["-c", MAKE_INDEX]).arg(wheels.path()).status()?.success());
        let list = format!("--index-url file://{}\ngreeting\n", wheels.path().display());
        let list = cluster.home().write("requirements.txt", &list)?.display().to_string();

        let job = cluster.job("command: python3 -c 'import greeting'")?;
        let typed = cluster.tidegate(["submit", &job, "--stream", "--environment", &list])?.succeeded()?;
        ensure!(typed.stdout.contains("venv is building") && typed.stdout.ends_with("hello\n"), "{typed}");
        ensure!(!typed.stderr.contains("host's own programs"), "{typed}");

        let job = cluster.job(&format!("command: python3 -c 'import greeting'\nenvironment: file:{list}"))?;
        let from_file = cluster.tidegate(["submit", &job, "--stream"])?.ended_with(1)?;
        ensure!(from_file.stderr.contains("host's own programs"), "{from_file}");
        Ok(())
    }
}
