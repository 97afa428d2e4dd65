//! Azure ML's public command jobs that need no GPU, unchanged, in their images and environments. Packages come from the index that
//! this machine is set up for. The examples have no programs and no data, so the test has stand-ins for them.

use std::{env, fs, path::Path};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    CommandResult, Podman, TestCluster, TestHome, find_shared_folder, python_tool, tidegate_binary,
};

const IMAGE: &str = "localhost/python:3";
const IN_IMAGE: &str = "localhost/python:3@sha256:";
const IN_SKLEARN: &str = "sklearn-1.5 (made by uv";

/// The end of a file's path, what its run prints last, and what `run show` says about its environment.
const EXPECTED: [(&str, &str, &str); 13] = [
    ("hello-code.yml", "logs\noutputs\n", IN_IMAGE),
    ("hello-dataset.yml", "iris.csv\n", IN_SKLEARN),
    ("hello-git.yml", "branch main\n", IN_IMAGE),
    ("hello-iris-datastore-folder.yml", "accuracy 1.00\n", IN_SKLEARN),
    ("hello-iris-file.yml", "accuracy 1.00\n", IN_SKLEARN),
    ("hello-iris-literal.yml", "accuracy 1.00\n", IN_SKLEARN),
    ("hello-mlflow.yml", "logged 0.5\n", IN_SKLEARN),
    ("hello-model-as-output.yml", "saved the model\n", IN_SKLEARN),
    ("hello-world-env-var.yml", "hello world\n", IN_IMAGE),
    ("hello-world-input.yml", "hello world\n42\n", IN_IMAGE),
    ("hello-world-output.yml", "", IN_IMAGE),
    ("hello-world.yml", "hello world\n", IN_IMAGE),
    ("lightgbm/iris/job.yml", "accuracy 1.00\n", "lightgbm-3.3 (made by uv"),
];

/// The jobs that log by MLflow: the end of a file's path, a metric of its run, and whether it logs a model.
const LOGGED: [(&str, &str, bool); 5] = [
    ("hello-iris-datastore-folder.yml", "training_score", true),
    ("hello-iris-file.yml", "training_score", true),
    ("hello-iris-literal.yml", "training_score", true),
    ("hello-mlflow.yml", "hello_metric", false),
    ("lightgbm/iris/job.yml", "multi_logloss", true),
];

const STAND_INS: [(&str, &str); 6] = [
    ("hello-git.py", include_str!("azure_jobs/hello-git.py")),
    ("hello-iris.py", include_str!("azure_jobs/hello-iris.py")),
    ("hello-mlflow.py", include_str!("azure_jobs/hello-mlflow.py")),
    ("hello-model-as-output.py", include_str!("azure_jobs/hello-model-as-output.py")),
    ("main.py", include_str!("azure_jobs/lightgbm-iris.py")),
    ("../../../assets/model/mlflow-model/weights.json", "[1.0, 2.0]\n"),
];

fn start(podman: &Podman, uv: &Path) -> Result<TestCluster> {
    let data = podman.folder().join("data");
    fs::create_dir(&data)?;
    let rows: String =
        (0..90).map(|row| format!("{}.{},kind{}\n", 2 * (row % 3), row % 10, row % 3)).collect();
    fs::write(data.join("iris.csv"), format!("length,species\n{rows}"))?;
    let of_index = |name: &String| name.starts_with("PIP_") && name != "PIP_FIND_LINKS";
    let passed: Vec<String> = env::vars().map(|(name, _)| name).filter(of_index).collect();
    let config = format!(
        r#"outside = false
[workers]
uv = {uv:?}
pass_environment = {passed:?}
[mirrors]
"library/python:latest" = {IMAGE:?}
"library/python:3.11.6" = {IMAGE:?}
"azureml:sampledata@latest" = {data:?}
"azureml://datastores/workspaceblobstore/paths/example-data/" = {data:?}
"https://azuremlexamples.blob.core.windows.net/datasets/" = {data:?}
"#
    );
    let cluster = podman.server(&config)?.up()?;
    cluster.apply("{name: cpu-cluster, type: amlcompute, size: Standard_D2s_v3}")?;
    Ok(cluster)
}

#[test]
fn public_azure_ml_jobs_find_their_images_packages_and_data() -> Result<()> {
    let test = "public_azure_ml_jobs_find_their_images_packages_and_data";
    let Some(shared) = find_shared_folder(test, "azureml") else { return Ok(()) };
    let (Some(podman), Some(uv)) = (Podman::new(test)?, python_tool(test, "uv")?) else { return Ok(()) };
    podman.make_python_image(IMAGE, &uv.with_file_name("python"))?;
    let cluster = start(&podman, &uv)?;
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let rows = table.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let files = rows
        .filter(|row| row[1] == "job.command" && ["R0", "R1"].iter().any(|class| row[2].starts_with(class)));
    let files: Vec<&str> = files.map(|row| row[0]).collect();
    assert_eq!(files.len(), EXPECTED.len());
    for (number, path) in files.into_iter().enumerate() {
        let expected = EXPECTED.iter().find(|(end, ..)| path.ends_with(&format!("/{end}")));
        let (_, prints, environment) = expected.with_context(|| format!("`EXPECTED` has no {path}"))?;
        let file = cluster.home().write(path, fs::read(shared.join("examples").join(path))?)?;
        for (name, text) in STAND_INS {
            let stand_in = Path::new(path).with_file_name("src").join(name);
            cluster.home().write(&stand_in.display().to_string(), text)?;
        }
        let name = format!("job-{number}");
        let ran = CommandResult::run(
            cluster
                .command()
                .arg("submit")
                .arg(file)
                .args(["--stream", "--name", &name])
                .args(["--env", "MLFLOW_DISABLE_TELEMETRY=true"]),
        )?;
        ensure!(
            ran.code == Some(0) && ran.stdout.replace("main.py\n", "").ends_with(prints),
            "{path}: {ran}"
        );
        let shown = cluster.tidegate(["run", "show", &name])?.succeeded()?;
        ensure!(shown.stdout.contains(environment), "{path}: {shown}");
        let Some((_, metric, has_model)) = LOGGED.iter().find(|(end, ..)| path.ends_with(end)) else {
            continue;
        };
        ensure!(shown.stdout.contains(metric), "{path}: {shown}");
        if *has_model {
            cluster.tidegate(["model", "register", &name, "model", "--run", &name])?.succeeded()?;
            assert_eq!(
                cluster.json(["model", "show", &name])?["definition"]["type"],
                "mlflow_model",
                "{path}"
            );
        }
    }
    Ok(())
}

#[test]
fn the_documented_counts_of_supported_azure_ml_examples_are_current() -> Result<()> {
    let test = "the_documented_counts_of_supported_azure_ml_examples_are_current";
    let (Some(shared), Some(python)) = (find_shared_folder(test, "azureml"), python_tool(test, "python")?)
    else {
        return Ok(());
    };
    let home = TestHome::new()?;
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut count = home.command(&python);
    count.current_dir(home.path()).arg(tests.join("soak/azure_jobs/count_files.py"));
    let table = CommandResult::run(count.arg(tidegate_binary()?).arg(shared))?.succeeded()?.stdout;
    let page = fs::read_to_string(tests.join("soak/azure_jobs/results.md"))?;
    ensure!(page.contains(&format!("---|\n{table}\n")), "results.md must have these rows:\n{table}");
    Ok(())
}
