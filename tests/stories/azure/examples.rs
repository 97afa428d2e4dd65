//! Runs all example job files. Each must end and print as its comment says.

mod soak;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde_json::Value;
use tidegate_tests::{CommandResult, TestCluster};

/// A job file with extra arguments for `submit`, the expected exit code, and a check of its output.
struct ExampleJob {
    file: &'static str,
    more: &'static [&'static str],
    code: i32,
    prints: fn(&str) -> bool,
}

const fn completes(file: &'static str, prints: fn(&str) -> bool) -> ExampleJob {
    ExampleJob { file, more: &["--stream"], code: 0, prints }
}

/// All example job files. Some are checked further in the tests below.
const EXPECTED: &[ExampleJob] = &[
    ExampleJob { file: "values.yml", more: &[], code: 0, prints: |text| text == "values\n" },
    ExampleJob {
        file: "array.yml",
        more: &["--count", "8", "--stream"],
        code: 0,
        prints: |text| text.contains("element 0 of 8"),
    },
    completes("careful.yml", |text| text == "writing to a resource that allows only one writer\n"),
    ExampleJob {
        file: "checkpoint.yml",
        more: &["--set", "inputs.pause=0", "--stream"],
        code: 0,
        prints: |text| text == "starting from the beginning\ndone\n",
    },
    completes("checkpoint-dir.yml", |text| text == "resuming at step 15\n"),
    completes("on-resume.yml", |text| text == "resuming at step 15\n"),
    completes("env-vars.yml", |text| {
        text.starts_with("GREETING=good morning RETRIES=3 DEBUG=") && text.contains("TIDEGATE_RUN=env-vars")
    }),
    completes("input-paths.yml", |text| text == "Minka\nTom\n"),
    completes("container.yml", |text| text.starts_with("hello from ")),
    completes("debug-class.yml", |text| text == "at most 30 minutes, at high priority\n"),
    completes("environment.yml", |text| text.starts_with("Python 3.")),
    ExampleJob {
        file: "failing.yml",
        more: &["--stream"],
        code: 1,
        prints: |text| text == "reading the data\n",
    },
    completes("gang.yml", |text| text == "member 0 of 3 had 0, and all have 10.0\n"),
    completes("hello.yml", |text| text.starts_with("Hello from run hello on Linux")),
    ExampleJob {
        file: "after.yml",
        more: &["--count", "8", "--stream"],
        code: 0,
        prints: |text| text.contains("part 0 of 8, after hello and failing"),
    },
    ExampleJob {
        file: "inputs.yml",
        more: &["--set", "inputs.rounds=5", "--stream"],
        code: 0,
        prints: |text| {
            text.starts_with("rounds=5 ") && text.contains("label='two words'") && !text.contains("comment")
        },
    },
    // This server has no container engine.
    ExampleJob { file: "image.yml", more: &["--stream"], code: 3, prints: str::is_empty },
    completes("in-time.yml", |text| text == "starting from the beginning\ndone\n"),
    completes("srun.yml", |text| text == "2\n2\n"),
    completes("begin.yml", |text| text == "started\n"),
    completes("keep.yml", str::is_empty),
    completes("near-each-other.yml", |text| text == "one of two\n"),
    completes("not-to-be-stopped.yml", |text| text == "never preempted\n"),
    completes("part-of-a-gpu.yml", |text| text == "using half a GPU\n"),
    completes("serverless.yml", |text| text == "on the cheapest node\n"),
    completes("one-process.yml", |text| text.starts_with("rank 0 of 1, master ")),
    completes("one-process-tensorflow.yml", |text| text.contains("worker")),
    completes("organised.yml", |text| text.starts_with("mean price ")),
    completes("outputs.yml", str::is_empty),
    completes("part-of-a-node.yml", |text| text.ends_with(" processors available\n")),
    completes("prepare.yml", |text| text == "prepared\n"),
    completes("printed-metrics.yml", |text| text.ends_with("step 300: train loss 0.6\n")),
    completes("priority.yml", |text| text == "important\n"),
    completes("publish.yml", str::is_empty),
    completes("retries.yml", |text| text.ends_with("attempt 3\nsucceeded\n")),
    completes("services.yml", |text| text == "waiting for visitors\n"),
    completes("session.yml", str::is_empty),
    completes("several-processes.yml", |text| text.contains("member 0 of 4 had 0, and all have 15.0\n")),
    ExampleJob {
        file: "timeout.yml",
        more: &["--stream"],
        code: 1,
        prints: |text| text.starts_with("step 1\n") && text.ends_with("told to stop: saving\n"),
    },
    completes("train/train.yml", |text| text.lines().count() >= 20),
];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples")
}

/// The name of the run for an example.
fn name(file: &str) -> &str {
    file.rsplit('/').next().unwrap_or(file).trim_end_matches(".yml")
}

fn submit(cluster: &TestCluster, expected: &ExampleJob) -> Result<CommandResult> {
    let file = folder().join(expected.file).display().to_string();
    let arguments = ["submit", &file, "--name", name(expected.file)];
    cluster.tidegate(arguments.into_iter().chain(expected.more.iter().copied()))
}

#[test]
fn every_example_job_ends_as_described() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(&fs::read_to_string(folder().join("pools/limited.yml"))?)?;
    cluster.map_environments(&["debian", "slim-python"])?;
    for expected in EXPECTED {
        let ended = submit(&cluster, expected)?.ended_with(expected.code)?;
        assert!((expected.prints)(&ended.stdout), "{}: {ended}", expected.file);
    }
    let run = |file| cluster.run(name(file));
    assert_eq!(run("failing.yml")?["exit_code"], 42);
    let failed = cluster.tidegate(["run", "logs", "failing"])?.succeeded()?;
    assert_eq!(failed.stderr, "no such column: price\n");
    assert_eq!(attempts(&run("retries.yml")?), 3);
    assert_eq!(run("array.yml")?["elements"]["completed"], 8);
    cluster.tidegate(["run", "release", "values"])?.succeeded()?;
    let values = cluster.tidegate(["logs", "values", "--all", "--follow"])?.succeeded()?;
    assert_eq!(values.stdout, "rate 0.1\nrate 0.03\nrate 0.01\n");
    assert_eq!(run("priority.yml")?["priority"], 90);
    let after = run("after.yml")?;
    let awaited = after["after"].as_array().context("the run has no `after`")?;
    let failing =
        awaited.iter().find(|run| run["run"] == "failing").context("the run `failing` is not in `after`")?;
    assert_eq!((&after["team"], &failing["ended"]), (&"nlp".into(), &"Failed".into()), "{after}");
    let timeout = run("timeout.yml")?;
    assert!(timeout["result"].to_string().contains("time"), "{timeout}");
    check_metadata(&run("organised.yml")?);
    let list = cluster.json(["run", "list", "--experiment", "house-prices"])?;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(1), "{list}");
    let mapped = run("environment.yml")?;
    assert!(mapped["attempts"][0]["environment"].to_string().contains("slim-python: "), "{mapped}");
    check_child(&cluster)?;
    check_outputs(&cluster)
}

fn check_child(cluster: &TestCluster) -> Result<()> {
    cluster.tidegate(["submit", "--name", "driver", "--hold", "--", "true"])?.succeeded()?;
    let file = folder().join("child.yml").display().to_string();
    cluster.tidegate(["submit", &file, "--name", "child"])?.succeeded()?;
    cluster.tidegate(["run", "release", "driver"])?.succeeded()?;
    cluster.tidegate(["run", "wait", "driver"])?.succeeded()?;
    assert_eq!(cluster.tidegate(["logs", "child"])?.succeeded()?.stdout, "a part of driver\n");
    Ok(())
}

fn attempts(run: &Value) -> usize {
    run["attempts"].as_array().map_or(0, Vec::len)
}

fn check_metadata(run: &Value) {
    assert_eq!(run["display_name"], "House prices, baseline");
    assert_eq!(
        (&run["tags"]["stage"], &run["properties"]["dataset"]),
        (&"baseline".into(), &"prices.csv".into())
    );
}

fn check_outputs(cluster: &TestCluster) -> Result<()> {
    let to = cluster.home().path().join("fetched");
    let read = |path: &str| fs::read_to_string(to.join(path)).with_context(|| path.to_owned());
    let fetch = |run: &str| {
        let folder = to.join(run).display().to_string();
        cluster.tidegate(["run", "download", run, "--all", "--path", &folder])?.succeeded()
    };
    fetch("outputs")?;
    assert_eq!(read("outputs/outputs/note.txt")?, "saved by default\n");
    assert_eq!(read("outputs/named/numbers/numbers.txt")?.lines().count(), 10);
    fetch("timeout")?;
    assert_eq!(
        read("timeout/outputs/checkpoint")?,
        "17\n",
        "the command must have saved it in the grace period"
    );
    fetch("train")?;
    let model: Value = serde_json::from_str(&read("train/outputs/model.json")?)?;
    assert!(model.is_object(), "{model}");
    assert!(to.join("train/named/metrics").is_dir());
    Ok(())
}

#[test]
fn every_example_job_is_tested() -> Result<()> {
    let mut found = Vec::new();
    for part in ["", "train/"] {
        for entry in fs::read_dir(folder().join(part))? {
            let entry = entry?.file_name().to_string_lossy().into_owned();
            if entry.ends_with(".yml") {
                found.push(format!("{part}{entry}"));
            }
        }
    }
    found.sort();
    let mut expected: Vec<_> = EXPECTED.iter().map(|expected| expected.file.to_owned()).collect();
    // This example needs a joined machine with a GPU.
    expected.push("gpu-model.yml".to_owned());
    // This example needs a parent run, so `check_child` submits it.
    expected.push("child.yml".to_owned());
    // These examples need Open MPI and Ray. Other tests start their programs on several hosts.
    expected.extend(["mpi.yml".to_owned(), "ray.yml".to_owned()]);
    expected.sort();
    assert_eq!(found, expected);
    Ok(())
}
