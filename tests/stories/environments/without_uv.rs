//! Python packages are installed on a server without uv, as every test server is.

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
fn a_run_does_not_start_if_python_lacks_venv() -> Result<()> {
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
        .ended_with(1)?;
    assert_eq!(ran.stdout, "");
    let shown = super::show(&cluster, "plain")?;
    ensure!(shown.contains("python3-venv"), "{shown}");
    Ok(())
}

#[test]
fn a_run_does_not_start_if_the_python_version_does_not_match() -> Result<()> {
    let cluster = TestCluster::up()?;
    let file = cluster.home().write("conda.yml", "dependencies: [python=3.1]")?.display().to_string();
    let job = cluster.job("command: 'true'")?;
    cluster.tidegate(["submit", &job, "--name=other", "--wait", "--environment", &file])?.ended_with(1)?;
    let shown = super::show(&cluster, "other")?;
    ensure!(shown.contains("no Python 3.1 with `venv`"), "{shown}");
    Ok(())
}

mod soak {
    use super::*;

    #[test]
    fn venv_installs_the_packages_of_a_job_file() -> Result<()> {
        let cluster = TestCluster::up()?;
        let wheels = tempfile::tempdir()?;
        ensure!(Command::new("python3").args(["-c", MAKE_INDEX]).arg(wheels.path()).status()?.success());
        let list = format!("--index-url file://{}\ngreeting\n", wheels.path().display());
        let list = cluster.home().write("requirements.txt", &list)?.display().to_string();

        let job = cluster.job(&format!("command: python3 -c 'import greeting'\nenvironment: file:{list}"))?;
        let ran = cluster.tidegate(["submit", &job, "--stream"])?.succeeded()?;
        ensure!(ran.stdout.contains("venv is building") && ran.stdout.ends_with("hello\n"), "{ran}");
        Ok(())
    }
}
