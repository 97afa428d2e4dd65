//! Runs those command jobs among Azure ML's public examples that need only a shell.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, find_shared_folder};

use crate::azure::stand_ins;

/// The expected output of a job file, and the files that it saves.
struct PublicJob {
    file: &'static str,
    prints: &'static str,
    leaves: &'static [(&'static str, &'static str)],
}

/// Follows from the commands in the files and the stand-ins for missing programs.
const EXPECTED: [PublicJob; 5] = [
    PublicJob { file: "hello-code.yml", prints: "logs\nmain.py\noutputs\n", leaves: &[] },
    PublicJob { file: "hello-world-env-var.yml", prints: "hello world\n", leaves: &[] },
    PublicJob { file: "hello-world-input.yml", prints: "hello world\n42\n", leaves: &[] },
    PublicJob {
        file: "hello-world-output.yml",
        prints: "",
        leaves: &[("outputs/helloworld.txt", "hello world\n")],
    },
    PublicJob { file: "hello-world.yml", prints: "hello world\n", leaves: &[] },
];

/// Paths of the files with command jobs that need only a shell (class R0).
fn plain_jobs(table: &str) -> Vec<PathBuf> {
    let rows = table.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let plain = rows.filter(|row| row.get(1) == Some(&"job.command") && row.get(2) == Some(&"R0"));
    plain.map(|row| PathBuf::from(row[0])).collect()
}

#[test]
fn public_azure_ml_examples_run_unchanged() -> Result<()> {
    let Some(shared) = find_shared_folder("public_azure_ml_examples_run_unchanged", "azureml") else {
        return Ok(());
    };
    let files = plain_jobs(&fs::read_to_string(shared.join("dev.tsv"))?);
    assert!(!files.is_empty(), "dev.tsv lists no command job of class R0");
    // Jobs without `compute` run on the default pool of `tidegate up`.
    let cluster = TestCluster::up()?;
    stand_ins::map_environments(&cluster)?;
    for path in files {
        let name =
            path.file_name().and_then(|name| name.to_str()).context("the file name is not valid UTF-8")?;
        let expected = EXPECTED.iter().find(|expected| expected.file == name);
        let expected = expected.with_context(|| format!("`EXPECTED` has no entry for {}", path.display()))?;
        check(&cluster, &shared.join("examples").join(&path), &path, expected)
            .with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn check(cluster: &TestCluster, original: &Path, path: &Path, expected: &PublicJob) -> Result<()> {
    let root = cluster.home().path().join("copies").join(expected.file);
    let copy = root.join(path);
    fs::create_dir_all(copy.parent().context("the path has no parent directory")?)?;
    fs::copy(original, &copy)?;
    stand_ins::make(&copy, &root)?;

    let name = expected.file.trim_end_matches(".yml");
    let live = cluster
        .command()
        .current_dir(&root)
        .arg("submit")
        .arg(path)
        .args(["--stream", "--name", name])
        .output()?;
    let printed = String::from_utf8_lossy(&live.stderr);
    assert!(live.status.success(), "{name}: {printed}");
    assert_eq!(String::from_utf8_lossy(&live.stdout), expected.prints, "{name}");
    let kept = cluster.tidegate(["run", "logs", name])?.succeeded()?;
    assert_eq!((kept.stdout.as_str(), kept.stderr.as_str()), (expected.prints, ""), "{name}");
    let run = cluster.run(name)?;
    assert_eq!(run["state"], "Completed", "{run}");
    let environment = run["attempts"][0]["environment"].to_string();
    assert!(environment.contains("python: "), "{name} must record its environment: {run}");
    let to = root.join("fetched");
    cluster.tidegate(["run", "download", name, "--path", &to.display().to_string()])?.succeeded()?;
    for (file, content) in expected.leaves {
        assert_eq!(fs::read_to_string(to.join(file)).with_context(|| format!("{name}: {file}"))?, *content);
    }
    assert_eq!(to.exists() && to.join("outputs").exists(), !expected.leaves.is_empty(), "{name}");
    Ok(())
}
