//! A project that works in the user's shell works in a run, or the failure names the remedy.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{assert_contains, run_stdout, sh};

/// Creates and activates an environment with a program that the server's `PATH` does not have.
const ACTIVATE: &str = r#"
mkdir -p ../lab/bin && touch ../lab/pyvenv.cfg && printf '#!/bin/sh\necho "in $VIRTUAL_ENV"\n' > ../lab/bin/python
chmod +x ../lab/bin/python && cp ../lab/bin/python ../lab/bin/lab-only
export VIRTUAL_ENV=$(realpath ../lab); export PATH=$VIRTUAL_ENV/bin:$PATH
"#;

const REPOSITORY: &str = r"
git init -q -b main . && git config user.name ann && git config user.email ann@example.org
git remote add origin https://ann:password@example.org/x
printf 'data/\n__pycache__/\n' > .gitignore && echo '[tool.setuptools_scm]' > pyproject.toml
echo HF_TOKEN=hf_1 > .env && mkdir data __pycache__ sub && echo 1,2 > data/a.csv
git add . && git commit -qm first && git tag v1.2.0 && git commit -q --allow-empty -m second
";

#[test]
fn a_run_uses_the_active_python_environment_by_default() -> Result<()> {
    let cluster = TestCluster::up()?;
    let active = |line: &str| sh(&cluster, &format!("{ACTIVATE}{line}"));
    let expected = active("python")?.succeeded()?.stdout;
    for line in [
        "tidegate submit --stream --environment active -- python",
        "tidegate submit --stream --environment ../lab -- python",
        "tidegate submit --stream -- python",
        "tidegate submit --stream -- lab-only",
        "echo 'command: lab-only' | tidegate submit --stream -",
        "echo '{jobs: {a: {command: lab-only}}}' | tidegate submit - -n steps --wait >&2; tidegate logs steps-a",
        "tidegate sweep -n tune -- lab-only '{1,2}' >&2; tidegate logs tune-1",
    ] {
        assert_eq!(active(line)?.succeeded()?.stdout, expected, "{line}");
    }
    let script = r"printf '#!/bin/sh\n#SBATCH -n1\nlab-only\n' > s.sbatch; tidegate submit --wait s.sbatch";
    active(script)?.succeeded()?;
    let in_file = "echo '{command: command -v lab-only || echo absent, environment: host}' > host.yml
                   tidegate submit --stream host.yml";
    assert_eq!(active(in_file)?.succeeded()?.stdout, "absent\n");
    let on_host = "tidegate submit --stream --environment host -- 'command -v lab-only || echo absent'";
    assert_eq!(active(on_host)?.succeeded()?.stdout, "absent\n");

    let conda = "mkdir -p ../c/{conda-meta,etc/conda/activate.d}; echo 'export JAVA_HOME=$CONDA_PREFIX/jvm' > ../c/etc/conda/activate.d/j.sh
                 tidegate submit --stream --environment ../c -- printenv JAVA_HOME";
    assert_contains(&run_stdout(&cluster, conda)?, &["/c/jvm\n"]);
    for (environment, code, message) in [
        ("venv:/nowhere", 1, "no usable virtual or conda environment at /nowhere"),
        ("active", 2, "no virtual or conda environment is active"),
        ("azureml:other@latest", 3, "there is no environment other@latest"),
        ("trian", 3, "did you mean `train`?"),
        ("..", 3, "holds no virtual or conda environment"),
    ] {
        let line = format!(
            "unset VIRTUAL_ENV CONDA_PREFIX; echo six > r.txt; tidegate environment apply r.txt --name train
             tidegate submit --wait --environment {environment} -- true"
        );
        assert_contains(&sh(&cluster, &line)?.ended_with(code)?.stderr, &[message]);
    }
    let dry =
        sh(&cluster, "tidegate submit --dry-run --environment library/python:3 -- true")?.ended_with(3)?;
    assert_contains(&dry.stderr, &["needs podman or docker"]);
    Ok(())
}

#[test]
fn a_failure_lists_files_omitted_from_the_upload_and_suggests_a_working_fix() -> Result<()> {
    let cluster = TestCluster::up()?;
    if !sh(&cluster, "git --version")?.stdout.starts_with("git") {
        tidegate_skip::report_skipped(
            "a_failure_lists_files_omitted_from_the_upload_and_suggests_a_working_fix",
            "there is no git",
        );
        return Ok(());
    }
    let early =
        sh(&cluster, "git init -q -b main .; tidegate submit --include .git -- true")?.ended_with(2)?;
    assert_contains(&early.stderr, &["has no commit yet"]);
    run_stdout(&cluster, REPOSITORY)?;
    for (command, path) in [("cat data/a.csv", "data"), ("git log -1 --format=%H%s", ".git")] {
        let failed = sh(&cluster, &format!("tidegate submit --wait -- {command}"))?.ended_with(1)?;
        assert_contains(
            &failed.stderr,
            &["the run lacks data/, .git (", &format!("submit with `--include {path}`")],
        );
        let cured = format!("tidegate submit --stream --include {path} -- {command}");
        assert_eq!(run_stdout(&cluster, &cured)?, run_stdout(&cluster, command)?);
    }
    let above = sh(&cluster, "cd sub; tidegate submit --wait -- cat ../pyproject.toml")?.ended_with(1)?;
    assert_contains(&above.stderr, &["lacks ../pyproject.toml, because only the directory"]);

    // `--include .git` uploads neither the history nor credentials, and the same commit gives the same code digest.
    let submit = "tidegate submit --name shallow --stream --include .git -- \
                  'git rev-list --count HEAD; git remote -v; git cat-file -e HEAD:.env || tail -n 1 PKG-INFO'";
    let commit = run_stdout(&cluster, "git rev-parse HEAD")?;
    assert_eq!(run_stdout(&cluster, submit)?, format!("1\nVersion: 1.2.1.dev1+g{}\n", &commit[..9]));
    assert_contains(
        &sh(&cluster, &format!("touch data/b.csv; {submit}"))?.succeeded()?.stderr,
        &["accepted before"],
    );
    assert_eq!(cluster.run("shallow")?["outputs"], serde_json::json!([]));
    Ok(())
}

#[test]
fn repeating_a_run_lists_the_files_that_have_changed_since() -> Result<()> {
    let cluster = TestCluster::up()?;
    sh(&cluster, "echo 'exit 1' > t.sh; touch same; tidegate submit --name old --wait -- sh t.sh")?
        .ended_with(1)?;
    let like = "tidegate submit --like old --dry-run";
    assert!(!sh(&cluster, like)?.succeeded()?.stderr.contains("changed here"));
    for line in [like, "tidegate retry old"] {
        let repeated = sh(&cluster, &format!("echo 'exit 0' > t.sh; {line}"))?.succeeded()?;
        assert_contains(&repeated.stderr, &["warning: t.sh changed here"]);
    }
    Ok(())
}
