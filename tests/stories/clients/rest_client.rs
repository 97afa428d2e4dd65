//! Clients that are generated from `/openapi.json`, as users of other languages do.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};
use tidegate_tests::{TestCluster, python_tool};

use crate::{
    bad_input::POOL,
    examples::{keys, refused},
};

/// The program that the client submits as code.
const PROGRAM: &str = "import sys
print('training for', sys.argv[1], 'epochs')
open(sys.argv[2] + '/model.txt', 'w').write('a model')
";

fn run_checked(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let combined =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}: {combined}", output.status);
    Ok(())
}

fn document(cluster: &TestCluster) -> Result<String> {
    let response = cluster.caller()?.send("GET /openapi.json", b"")?;
    ensure!(response.status == 200, "{response:?}");
    Ok(response.body)
}

/// Writes the program and the list of its folder to files that are named by their digests. Returns the address
/// of the folder.
fn write_blobs(folder: &Path) -> Result<String> {
    fs::create_dir(folder)?;
    let digest = Digest::of(PROGRAM.as_bytes());
    let kind = TreeKind::File { digest, size: PROGRAM.len() as u64, executable: false };
    let tree = FolderTree::new(vec![TreeEntry { path: "train.py".to_owned(), kind }])?;
    fs::write(folder.join(digest.to_string()), PROGRAM)?;
    fs::write(folder.join(tree.digest().to_string()), tree.encode())?;
    Ok(format!("tree:{}", tree.digest()))
}

#[test]
fn a_generated_client_submits_code_and_gets_its_results() -> Result<()> {
    let test = "a_generated_client_submits_code_and_gets_its_results";
    let Some(validator) = python_tool(test, "openapi-spec-validator")? else { return Ok(()) };
    let Some(generator) = python_tool(test, "openapi-python-client")? else { return Ok(()) };
    let Some(python) = python_tool(test, "python")? else { return Ok(()) };
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let work = tempfile::tempdir()?;
    let file = work.path().join("openapi.json");
    fs::write(&file, document(&cluster)?)?;
    run_checked(Command::new(validator).arg(&file))?;

    // The generator's post hooks are disabled, because they only format the generated code.
    let settings = work.path().join("settings.yml");
    fs::write(&settings, "post_hooks: []\n")?;
    run_checked(
        Command::new(generator)
            .args(["generate", "--fail-on-warning", "--meta", "none"])
            .arg("--config")
            .arg(&settings)
            .arg("--path")
            .arg(&file)
            .arg("--output-path")
            .arg(work.path().join("tidegate_client")),
    )?;

    let code = write_blobs(&work.path().join("blobs"))?;
    let script = work.path().join("life_of_a_run.py");
    fs::write(&script, include_str!("rest_client/life_of_a_run.py"))?;
    run_checked(Command::new(python).current_dir(work.path()).arg(&script).args([
        cluster.url(),
        cluster.token()?,
        code,
    ]))?;
    Ok(())
}

/// Places of a job's keys, and the schemas that describe them.
const SCHEMAS: [(&str, &str); 9] = [
    ("", "Job"),
    ("resources", "JobResources"),
    ("limits", "JobLimits"),
    ("queue_settings", "JobQueueSettings"),
    ("tidegate", "JobSettings"),
    ("distribution", "JobDistribution"),
    ("inputs", "JobInputData"),
    ("outputs", "JobOutput"),
    ("environment", "JobEnvironmentDefinition"),
];

#[test]
fn the_schema_of_a_job_has_every_supported_key() -> Result<()> {
    let cluster = TestCluster::up()?;
    let document: Value = serde_json::from_str(&document(&cluster)?)?;
    for (place, schema) in SCHEMAS {
        let properties = &document["components"]["schemas"][schema]["properties"];
        let described: BTreeSet<String> =
            properties.as_object().with_context(|| format!("no schema {schema}"))?.keys().cloned().collect();
        let mut supported = keys::of_jobs(place);
        supported.retain(|key| !refused::is_refused(place, key));
        // The keys of a distribution depend on its type.
        if place == "distribution" {
            supported.extend(["parameter_server_count", "worker_count"].map(str::to_owned));
        }
        // One schema describes command jobs, pipelines and sweeps.
        let of_others = match place {
            "" => "component jobs settings trial search_space sampling_algorithm objective early_termination",
            "limits" => "trial_timeout max_total_trials max_concurrent_trials max_cost target",
            _ => "",
        };
        supported.extend(of_others.split_whitespace().map(str::to_owned));
        assert_eq!(described, supported, "{schema}");
    }
    Ok(())
}
