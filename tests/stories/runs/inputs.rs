//! Values and code folders arrive at the run unchanged.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::runs::{POOL, job};

#[test]
fn values_that_look_like_numbers_are_not_changed() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let more = "environment_variables: {COMMIT: none}\ninputs: {build: none}\ntags: {commit: none}\n";
    let file = cluster.job(&job("echo $COMMIT ${{inputs.build}}", more))?;
    for typed in ["6063e25", "12345678901234567890", "0012345", "3.10"] {
        let sets = ["environment_variables.COMMIT", "inputs.build", "tags.commit"];
        let sets = sets.iter().flat_map(|key| ["--set".to_owned(), format!("{key}={typed}")]);
        let args = ["submit".to_owned(), file.clone(), "--stream".to_owned()];
        let ran = cluster.tidegate(args.into_iter().chain(sets))?.succeeded()?;
        assert_eq!(ran.stdout, format!("{typed} {typed}\n"));
    }
    Ok(())
}

#[test]
fn the_code_folder_is_uploaded_without_ignored_files() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let big = cluster.home().write("elsewhere/part", "far away\n")?;
    let file = cluster.job(&job("find . -type f | sort; cat data/part", "code: src\n"))?;
    let src = Path::new(&file).with_file_name("src");
    for path in
        [".venv/bin/activate", ".git/config", "lib/__pycache__/a.pyc", "lib/a.py", "log/1", "log/kept"]
    {
        let path = src.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&src))?;
        fs::write(path, "")?;
    }
    symlink("/usr/bin/python3", src.join(".venv/bin/python"))?;
    symlink(big.parent().unwrap_or(&big), src.join("data"))?;
    let ran = cluster.tidegate(["submit", &file, "--stream"])?.succeeded()?;
    assert_eq!(ran.stdout, "./data/part\n./lib/a.py\n./log/1\n./log/kept\nfar away\n");
    assert!(ran.stderr.contains(".venv/") && ran.stderr.contains(".amlignore"), "{ran}");

    fs::write(src.join(".amlignore"), "log/\n!log/kept\n")?;
    let ran = cluster.tidegate(["submit", &file, "--stream"])?.succeeded()?;
    assert_eq!(ran.stdout, "./.amlignore\n./data/part\n./lib/a.py\n./log/kept\nfar away\n");
    let dry = cluster.tidegate(["submit", &file, "--dry-run"])?.succeeded()?;
    assert!(dry.stderr.contains("log/1 (.amlignore line 1: log/)"), "{dry}");
    Ok(())
}

#[test]
fn runs_that_wait_for_a_failure_are_cancelled_when_the_dependency_succeeds() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let gate = cluster.home().path().join("gate");
    let file = cluster.job(&job(&format!("while [ ! -e {} ]; do sleep 0.05; done", gate.display()), ""))?;
    cluster.tidegate(["submit", &file, "--name", "try-0"])?.succeeded()?;
    for number in 1..4 {
        let name = format!("try-{number}");
        let after = format!("try-{}:failed", number - 1);
        cluster.tidegate(["submit", &file, "--name", &name, "--after", &after])?.succeeded()?;
    }
    fs::write(gate, "")?;
    assert_eq!(cluster.wait_for_end_of("try-0")?, "Completed");
    for number in 1..4 {
        assert_eq!(cluster.wait_for_end_of(&format!("try-{number}"))?, "Canceled");
    }
    Ok(())
}
