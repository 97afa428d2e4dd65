//! Azure ML's public files of data and datastores, and its jobs that need such data. A local web server stands for Azure's hosts.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

use anyhow::{Context, Result};
use tidegate_tests::{TestCluster, find_shared_folder};

use crate::azure::stand_ins;
use crate::data::{OWN, run_stdout, start_with_config};

/// A mock of `python`: prints the files among its arguments, and writes a file into `--output_data`.
const PYTHON: &str = r#"#!/bin/sh
for word; do
  case $last in --output_data) test -d "$word" && echo from a step > "$word/hello-world.txt" ;;
    *) case $word in /*) find -L "$word" -type f -exec cat {} + || exit 1 ;; esac ;;
  esac
  last=$word
done
"#;
const SCORING: &str = "cli/endpoints/batch/deploy-pipelines/batch-scoring-with-preprocessing";

/// The end of a file's path, the step whose output counts, and what it prints.
const EXPECTED: [(&str, &str, &str); 8] = [
    ("hello-dataset.yml", "", "iris.csv"),
    ("hello-iris-datastore-folder.yml", "", "from a directory"),
    ("hello-iris-file.yml", "", "from the web"),
    ("hello-iris-literal.yml", "", "--iris-csv: https://"),
    ("iris/job.yml", "", "from the web"),
    ("4b_datastore_datapath_uri/pipeline.yml", "-component_file", "from a step"),
    ("4c_web_url_input/pipeline.yml", "-hello_python_world_job", "from the web"),
    ("pipeline-job.yml", "-score_job", "from a directory"),
];

fn web_server() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let body =
                if head.first().is_some_and(|line| line.starts_with("HEAD")) { "" } else { "from the web\n" };
            let _gone =
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: 13\r\nConnection: close\r\n\r\n{body}");
        }
    });
    Ok(address)
}

/// Registers the examples' data assets, and the models, environment and component that their jobs name.
fn register(cluster: &TestCluster, rows: &[Vec<&str>]) -> Result<()> {
    let home = cluster.home();
    for file in ["iris.csv", "mltable-sample/MLTable"] {
        home.write(&format!("sample/{file}"), "from a directory\n")?;
    }
    run_stdout(cluster, &format!("data cp sample {OWN}/example-data"))?;
    run_stdout(cluster, &format!("data cp sample {OWN}/azureml"))?;
    for row in rows.iter().filter(|row| row[1].starts_with("data.")) {
        let keys = tidegate_spec::read_keys(&home.path().join(row[0]))?;
        let name = keys["name"].as_str().unwrap_or_default();
        let path = keys["path"].as_str().unwrap_or_default();
        if !path.contains(':') {
            home.write(
                &format!("{}/{path}/MLTable", row[0].rsplit_once('/').unwrap_or_default().0),
                "paths: []",
            )?;
        }
        assert_eq!(run_stdout(cluster, &format!("data apply {}", row[0]))?, format!("{name}:1\n"));
        assert_eq!(cluster.json(["data", "show", name])?["definition"]["type"], keys["type"]);
    }
    run_stdout(cluster, "data register sampledata sample")?;
    run_stdout(cluster, "model register heart-classifier sample")?;
    run_stdout(cluster, "model register heart-classifier-transforms sample")?;
    run_stdout(cluster, &format!("environment apply {SCORING}/environment/xgboost-sklearn-py38.yml"))?;
    let prepare = format!("{SCORING}/components/prepare/prepare.yml");
    stand_ins::make(&home.path().join(&prepare), home.path())?;
    run_stdout(cluster, &format!("component apply {prepare}")).map(drop)
}

#[test]
fn public_jobs_with_data_run_unchanged() -> Result<()> {
    let Some(shared) = find_shared_folder("public_jobs_with_data_run_unchanged", "azureml") else {
        return Ok(());
    };
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let web = web_server()?;
    let programs = tempfile::tempdir()?;
    let rows: Vec<Vec<&str>> = table.lines().skip(1).map(|line| line.split('\t').collect()).collect();
    let hosts = ["https://azuremlexamples", "https://dprepdata", "wasbs://account-name"];
    let mirrors = hosts.map(|host| format!("'{host}.blob.core.windows.net/' = 'http://{web}/'\n")).concat();
    let config = programs.path().join("server.toml");
    let python = programs.path().join("python");
    fs::write(
        &config,
        format!(
            "outside = false\n{}[[datastores.allow]]\nhosts = ['{web}']\n[mirrors]\n{mirrors}",
            tidegate_tests::WITHOUT_BUILD_TOOLS
        ),
    )?;
    fs::write(&python, PYTHON)?;
    fs::set_permissions(python, fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH")?);
    let cluster = TestCluster::options().variable("PATH", path).argument("--config").argument(config).up()?;
    stand_ins::map_environments(&cluster)?;
    for pool in ["cpu-cluster", "batch-cluster"] {
        cluster
            .apply(&format!("{{name: {pool}, type: amlcompute, size: Standard_D4s_v3, max_instances: 2}}"))?;
    }
    let root = cluster.home().path();
    let conda = format!("{SCORING}/environment/conda.yml");
    for file in rows.iter().map(|row| row[0]).chain([conda.as_str()]) {
        cluster.home().write(file, fs::read(shared.join("examples").join(file))?)?;
    }
    register(&cluster, &rows)?;

    // Sweeps, and pipelines that need only registered components, are covered by other tests.
    let is_wanted =
        |row: &&Vec<&str>| row[1] != "job.sweep" && (row[2].ends_with("+data") || row[2] == "R1+registered");
    let files: Vec<&str> = rows.iter().filter(is_wanted).map(|row| row[0]).collect();
    assert_eq!(files.len(), EXPECTED.len());
    for (number, file) in files.iter().enumerate() {
        stand_ins::make(&root.join(file), root)?;
        // The scoring pipeline expects its input to be given at submission.
        let input = if file.starts_with(SCORING) { " --input input_data=azureml:sampledata:1" } else { "" };
        run_stdout(&cluster, &format!("submit {file} --name j{number}{input}"))?;
    }
    for (number, file) in files.iter().enumerate() {
        let (_, step, prints) =
            EXPECTED.iter().find(|(ending, ..)| file.ends_with(*ending)).context(file.to_string())?;
        let name = format!("j{number}");
        assert_eq!(cluster.wait_for_end_of(&name)?, "Completed", "{file}: {}", cluster.run(&name)?);
        let log = run_stdout(&cluster, &format!("run logs {name}{step}"))?;
        assert!(log.contains(prints), "{file}: {log}");
    }
    Ok(())
}

/// Adding a datastore connects to nothing.
#[test]
fn public_datastores_are_added_with_their_keys_as_secrets() -> Result<()> {
    let Some(shared) = find_shared_folder("public_datastores_are_added", "azureml") else { return Ok(()) };
    let (cluster, _folder) = start_with_config("[[datastores.allow]]\nhosts = ['*.core.windows.net']\n")?;
    let folder = shared.join("examples/cli/resources/datastore");
    let output = run_stdout(&cluster, &format!("apply {}", folder.display()))?;
    assert_eq!(output.lines().filter(|line| line.ends_with(" created")).count(), 6, "{output}");
    assert_eq!(cluster.json(["secret", "list"])?["items"].as_array().map(Vec::len), Some(5));
    assert!(!cluster.json(["datastore", "list"])?.to_string().to_lowercase().contains("xxxx"));
    Ok(())
}
