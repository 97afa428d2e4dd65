//! `tidegate sweep`, `run best` and the table of trials; and what `tidegate automl` does before FLAML has started.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster, TestHome, find_shared_folder, tidegate_binary};

/// Its loss is lowest at step 1, and there at rate 0.2. Rate 0.4 diverges.
const TRAIN: &str = r#"
case $1 in 0.2) loss=0.1 last=9;; 0.4) loss=nan last=nan;; *) loss=0.5 last=0.5;; esac
tidegate metric loss=$loss --step 1 && tidegate metric loss=$last --step 2
mkdir -p outputs && echo "$@" > outputs/model.txt
"#;

/// Types a line in a folder with the program and a table. No word has a blank.
fn run_line(cluster: &TestCluster, line: &str) -> Result<CommandResult> {
    cluster.home().write("work/train.sh", TRAIN)?;
    let rows: String = (0..40).map(|row| format!("{row},5;{};{row},25\n", row % 2)).collect();
    cluster.home().write("work/rows.csv", format!("size;kind;price\n{rows}"))?;
    CommandResult::run(
        cluster.command().current_dir(cluster.home().path().join("work")).args(line.split(' ')),
    )
}

#[test]
fn the_sweep_command_finds_the_best_trial_and_downloads_its_model() -> Result<()> {
    let cluster = TestCluster::up()?;
    let line = "sweep -n s --cpus 1 --minimize loss -- sh train.sh {rate=0.1..0.4..0.1} --norm={a,007} {rate} {\"a\":1,\"b\":2}";
    let ran = run_line(&cluster, line)?.succeeded()?;
    let rows: Vec<Vec<&str>> = ran.stdout.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0][..6], ["TRIAL", "STATE", "loss", "STEP", "rate", "norm"], "{ran}");
    assert_eq!(rows[1][1..5], ["Completed", "0.1", "1", "0.2"], "{ran}");
    assert_eq!(rows[8][1..5], ["Completed", "-", "-", "0.4"], "NaN comes last: {ran}");
    ensure!(ran.stdout.contains("8 of 8 trials ended; best loss 0.1"), "{ran}");

    let best = run_line(&cluster, "run best last --out best")?.succeeded()?;
    ensure!(best.stdout.contains("loss   0.1 at step 1\nlast   9 at step 2\nrate   0.2\n"), "{best}");
    ensure!(best.stderr.contains("ended with loss 9, so"), "{best}");
    let values = cluster.json(["run", "best", "s", "--no-download"])?["values"].clone();
    let model = fs::read_to_string(cluster.home().path().join("work/best/outputs/model.txt"))?;
    assert_eq!(
        model,
        format!("0.2 --norm={} 0.2 {{\"a\":1,\"b\":2}}\n", values["norm"].as_str().unwrap_or("?"))
    );
    ensure!(run_line(&cluster, "run show s")?.succeeded()?.stdout.contains("8 of 8 trials ended"));
    assert_eq!(cluster.json(["run", "trials", "s"])?["items"].as_array().map(Vec::len), Some(8));
    Ok(())
}

#[test]
fn sweep_samples_within_the_given_ranges_and_shows_a_live_table_of_trials() -> Result<()> {
    let cluster = TestCluster::up()?;
    let gate = cluster.home().path().join("gate");
    let wait = format!("until [ -e {} ]; do sleep 0.05; done; tidegate metric loss=$1", gate.display());
    cluster.home().write("work/wait.sh", wait)?;
    let line = "sweep --detach -n s --cpus 1 --minimize loss --trials 3 -- sh wait.sh {log:1e-5..1e-1} --layers {2..4}";
    let submitted = run_line(&cluster, line)?.succeeded()?;
    assert_eq!(submitted.stderr.matches(" scale").count(), 1, "the range is printed once: {submitted}");
    // The trials end only once the terminal has shown one of them running.
    let watch = "import os, pty, sys\n\
                 def read(fd):\n  seen = os.read(fd, 65536)\n  if b'TRIAL' in seen and b'Running' in seen: open(sys.argv[1], 'w')\n  return seen\n\
                 sys.exit(pty.spawn(sys.argv[2:], read) != 0)";
    let mut python = cluster.home().command("python3".as_ref());
    python.envs(cluster.command().get_envs().filter_map(|(name, value)| Some((name, value?))));
    python.env("TERM", "xterm").args(["-c", watch]).arg(gate).arg(cluster.command().get_program());
    CommandResult::run(python.args(["run", "wait", "s"]))?.succeeded()?;
    let sweep = cluster.json(["run", "trials", "s"])?;
    assert_eq!((&sweep["sampling"], &sweep["counts"]["completed"]), (&json!("bayesian"), &json!(3)));
    for trial in sweep["items"].as_array().into_iter().flatten() {
        let is_within = trial["value"].as_f64().is_some_and(|value| (1e-5..=1e-1).contains(&value));
        ensure!(is_within && matches!(trial["values"]["layers"].as_u64(), Some(2..=4)), "{trial}");
    }
    Ok(())
}

#[test]
fn spec_converts_automl_as_the_azure_ml_client_does() -> Result<()> {
    let Some(shared) = find_shared_folder("spec_converts_automl_as_the_azure_ml_client_does", "azureml")
    else {
        return Ok(());
    };
    let home = TestHome::new()?;
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let files: Vec<&str> =
        table.lines().filter_map(|row| Some(row.split_once("\tjob.automl\tA1\tOK")?.0)).collect();
    assert_eq!(files.len(), 4);
    for file in files {
        let mut spec = home.command(&tidegate_binary()?);
        let ran =
            CommandResult::run(spec.arg("spec").arg(shared.join("examples").join(file)))?.succeeded()?;
        let recorded: Value = serde_json::from_slice(&fs::read(shared.join(format!("golden/{file}.json")))?)?;
        let request = recorded["requests"].as_array().and_then(|all| all.last()).context("no request")?;
        let bodies = [serde_json::from_str::<Value>(&ran.stdout)?, request["body"].clone()];
        // Normalizes the fields that must differ: only the service knows the URIs of uploads and of the compute, and
        // Azure's client invents a display name.
        let [ours, theirs] = bodies.map(|mut body| {
            let mut job = body["properties"].take();
            job["computeId"] = json!(job["computeId"].is_string());
            job["displayName"] = Value::Null;
            for table in ["trainingData", "validationData", "testData"] {
                job["taskDetails"][table]["uri"] = Value::Null;
            }
            job
        });
        assert_eq!(ours, theirs, "{file}");
    }
    Ok(())
}

#[test]
fn automl_prints_the_report_of_a_trial_once() -> Result<()> {
    let cluster = TestCluster::up()?;
    let report = "AutoML has read the table:\n  rows  40\n";
    // This mock is the first library that a trial imports.
    let mock = format!("print({report:?}); print('step 1'); raise SystemExit");
    cluster.home().write("work/mock/flaml.py", mock)?;
    let path = cluster.home().path().join("work/mock");
    let line = format!(
        "automl --target kind --trials 2 --set environment=host --env PYTHONPATH={} rows.csv",
        path.display()
    );
    let ran = run_line(&cluster, &line)?;
    ensure!(ran.stderr.matches(report).count() == 1 && !ran.stderr.contains("step 1"), "{ran}");
    Ok(())
}

#[test]
fn errors_of_sweep_and_automl_suggest_a_fix() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("work/text.yml", "{type: automl, task: text_ner}")?;
    let job = "type: automl\ntask: regression\ntarget_column_name: y\ntraining_data: {type: mltable, path: ./nowhere}\n";
    cluster.home().write("work/table.yml", job)?;
    cluster.home().write("work/old/flaml.py", "raise ImportError('no FLAML')")?;
    cluster.home().write("work/latin.csv", b"gr\xf6\xdfe;y\n1;2\n")?;
    cluster.home().write("work/empty.csv", "x,y\n")?;
    for (line, code, expected) in [
        ("sweep --trials 3 -- sh train.sh {log:1e-5,1e-1}", 2, "two dots"),
        ("sweep --dry-run -- sh train.sh {0..1..0.3}", 0, "4 numbers from 0.0 to 0.9"),
        ("sweep --dry-run -- sh train.sh {1,2} {p=0.1}", 0, "{p=0.1} stays as it is"),
        ("automl --target price --ignore sice rows.csv", 2, "for --ignore"),
        ("automl --target größe --dry-run latin.csv", 2, "line 1 is not UTF-8 text"),
        (
            "automl --target größe --date-order dmy --encoding cp1252 --dry-run latin.csv",
            0,
            "`größe` has amounts",
        ),
        ("automl --target y empty.csv", 2, "has no rows"),
        (
            "automl --target price --max-time 6s --set resources.instance_type=Standard_D2s_v5 --dry-run rows.csv",
            0,
            "$0.01 in total",
        ),
        ("sweep --minimize loss -- sh train.sh {0.1..0.9}", 2, "add --trials N or --max-time TIME"),
        ("sweep --trials 3 -- sh train.sh {log:1e-5..}", 2, "a range needs both of its ends"),
        ("sweep --trials 3 -- sh train.sh {log:-5..-1}", 2, "values, not exponents"),
        ("sweep -- sh train.sh 0.1 0.2", 2, "in braces and quotes"),
        ("sweep --stop median -- sh train.sh {1,2}", 2, "add --minimize METRIC"),
        ("sweep -n los --minimize los -- sh train.sh {1,2}", 1, "trials have logged `loss`"),
        ("run best los", 1, "trials have logged `loss`"),
        ("run best los-1", 3, "it is part of run los"),
        ("run delete los", 0, "sweep los is deleted, with its trials"),
        ("sweep --minimize loss -- sh tarin.sh {1,2}", 1, "tarin.sh"),
        ("automl --target Price rows.csv", 2, "has size, kind, price; did you mean `price`?"),
        ("automl --target price --dry-run rows.csv", 0, "the task is regression"),
        ("automl --target kind --dry-run rows.csv", 0, "the task is classification"),
        ("automl --target kind --learners lightgmb rows.csv", 2, "light_gbm"),
        (
            "automl --target kind --trials 1 --set environment=host --env PYTHONPATH=old rows.csv",
            1,
            "remove `environment` from the job",
        ),
        ("submit text.yml", 2, "the task `text_ner`"),
        ("submit table.yml", 2, "table.yml:4:"),
        ("submit table.yml --set training_data.path=. --set primary_metric=accuracy", 2, "r2_score"),
    ] {
        let old = format!("PYTHONPATH={}", cluster.home().path().join("work/old").display());
        let ran = run_line(&cluster, &line.replace("PYTHONPATH=old", &old))?.ended_with(code)?;
        ensure!(ran.stdout.contains(expected) || ran.stderr.contains(expected), "{ran}");
    }
    Ok(())
}

#[test]
fn a_diverged_trial_loses_however_good_it_was() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script = r#"case $1 in "[64,32]") set 0.1 nan;; "(8,4)") set 0.2 0.3;; *) exit 1;; esac
        tidegate metric loss=$1 --step 1 && tidegate metric loss=$2 --step 2"#;
    cluster.home().write("work/layers.sh", script)?;
    let sweep = |options: &str| {
        run_line(&cluster, &format!("sweep {options} --minimize loss -- sh layers.sh {{[64,32],(8,4)}}"))?
            .succeeded()
    };
    for options in ["-n s", "-n u --stop median --good-enough 0.15 --max-concurrent 1"] {
        let ran = sweep(options)?;
        ensure!(ran.stderr.contains("-2 with loss 0.2; trials: 2 completed"), "{ran}");
    }
    // With a stopping policy the leader reads whole metric curves. The first trial passed the target before it
    // diverged, and must still lose.
    let ran = sweep("-n t --score last --stop median --good-enough 0.15 --max-concurrent 1")?;
    ensure!(ran.stderr.contains("the best trial is t-2 with loss 0.3; trials: 2 completed"), "{ran}");
    assert_eq!(cluster.json(["run", "best", "t", "--no-download"])?["step"], 2);
    Ok(())
}
