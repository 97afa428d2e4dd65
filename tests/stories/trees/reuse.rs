//! On request, only the steps that have changed run again.

use super::{run_stdout, server, step, submit};
use crate::cli_usability::sh;
use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster, tidegate_binary};

/// What `run show` says about the reuse of a step.
fn reuse(cluster: &TestCluster, run: &str) -> Result<String> {
    let shown = cluster.run(run)?;
    let notes = shown["notes"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(notes.filter(|note| note.contains("reused")).collect())
}

/// Writes a project of five steps anew into a folder, and runs it. `b` and `c` need `a`, `d` needs `b`, and `e` needs `c`.
fn run_project(cluster: &TestCluster, name: &str, script_of_b: &str) -> Result<Vec<String>> {
    let steps = [("a", &[][..]), ("b", &["a"]), ("c", &["a"]), ("d", &["b"]), ("e", &["c"])];
    let mut pipeline = json!({"type": "pipeline", "name": name, "display_name": name});
    for (key, needs) in steps {
        let default_script = format!("echo I am {key}; {} metric loss=0.5", tidegate_binary()?.display());
        cluster
            .home()
            .write(&format!("{name}/{key}/run.sh"), if key == "b" { script_of_b } else { &default_script })?;
        pipeline["jobs"][key] = step("sh run.sh", needs);
        pipeline["jobs"][key]["code"] = key.into();
    }
    let file = cluster.home().write(&format!("{name}/pipeline.yml"), pipeline.to_string())?;
    run_stdout(cluster, &format!("submit {} --reuse", file.display()))?;
    cluster.wait_for_end_of(name)?;
    let started = steps.iter().filter(|(key, _)| *key != "d" || script_of_b != "false");
    started.map(|(key, _)| reuse(cluster, &format!("{name}-{key}"))).collect()
}

#[test]
fn only_changed_and_downstream_steps_rerun_and_a_copied_project_reuses_all() -> Result<()> {
    let cluster = server()?;
    let from = |run: &str| format!("reused from run {run}");
    assert_eq!(
        run_project(&cluster, "one", "false")?,
        ["not reused: no earlier run of this step is known"; 4]
    );
    assert_eq!(run_project(&cluster, "same", "false")?[1], "not reused: run one-b has not completed");
    assert_eq!(
        run_project(&cluster, "mended", "true")?[1],
        "not reused: it differs from run same-b in `code` (run.sh)"
    );
    let [b, d] = ["b in `code` (run.sh)", "d in `inputs.b` (by)"]
        .map(|what| format!("not reused: it differs from run mended-{what}"));
    assert_eq!(
        run_project(&cluster, "changed", "echo")?,
        [from("one-a"), b, from("one-c"), d, from("one-e")]
    );
    let originals = ["one-a", "changed-b", "one-c", "changed-d", "one-e"];
    assert_eq!(run_project(&cluster, "copy", "echo")?, originals.map(from));

    run_stdout(&cluster, "run delete one")?;
    assert_eq!(run_stdout(&cluster, "run logs copy-e")?, "I am e\n");
    let caller = cluster.caller()?;
    assert_eq!(
        caller.get("/tracked-runs/copy-e/metrics")?.json::<Value>()?["metrics"]["loss"][0]["value"],
        0.5
    );
    assert!(caller.list("/tracked-runs?filter=metrics.loss%3D0.5")?.iter().any(|run| run["job"] == "copy-e"));
    assert!(run_stdout(&cluster, "run compare mended copy")?.contains("metrics.e.loss"));
    assert_eq!(cluster.run("copy")?["result"], "all steps were reused");
    Ok(())
}

#[test]
fn a_distributed_step_outputs_the_files_of_all_instances_even_when_reused() -> Result<()> {
    let cluster = server()?;
    cluster.apply("{name: two, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}")?;
    let mut shards = step("touch ${{outputs.o}}/r$AZUREML_CR_NODE_RANK", &[]);
    shards["compute"] = "two".into();
    shards["resources"] = json!({"instance_count": 2});
    for (name, list) in [("p", "ls"), ("q", "ls -1")] {
        let reader = step(&format!("{list} ${{{{inputs.shards}}}}/"), &["shards"]);
        submit(&cluster, name, json!({"jobs": {"shards": shards, "reader": reader}}))?;
        assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
        assert_eq!(run_stdout(&cluster, &format!("run logs {name}-reader"))?, "by\nr0\nr1\n");
    }
    assert_eq!(reuse(&cluster, "q-shards")?, "reused from run p-shards");
    Ok(())
}

#[test]
fn a_step_is_not_reused_if_it_wrote_no_file_or_submitted_children() -> Result<()> {
    let cluster = server()?;
    let mut lazy = step("true", &[]);
    lazy["command"] = "true".into();
    lazy["outputs"]["o"]["type"] = "uri_file".into();
    let child = cluster.job("command: 'false'\ncompute: four\nresources: {cpus: 1}\n")?;
    let fan = format!(
        "{} submit {child} --name $TIDEGATE_RUN-1 --set parent_job_name=$TIDEGATE_RUN",
        tidegate_binary()?.display()
    );
    for name in ["p", "q"] {
        submit(
            &cluster,
            name,
            json!({"jobs": {"lazy": lazy, "reader": step("true", &["lazy"]), "fan": step(&fan, &[])}}),
        )?;
        assert_eq!(cluster.wait_for_end_of(name)?, "Failed");
    }
    assert_eq!(cluster.run("q")?["result"], "step reader failed; run q-fan-1 below a step failed");
    assert!(
        cluster.run("q-reader")?["result"].to_string().contains("step lazy did not write its output `o`")
    );
    assert!(
        reuse(&cluster, "q-lazy")?.starts_with("not reused")
            && reuse(&cluster, "q-fan")?.contains("children")
    );
    Ok(())
}

#[test]
fn a_step_reruns_if_a_secret_changed_its_outputs_are_gone_or_it_is_forced() -> Result<()> {
    let cluster = server()?;
    let set_secret = |value: &str| {
        let input = std::fs::File::open(cluster.home().write("secret", value)?)?;
        CommandResult::run(cluster.command().args(["secret", "set", "key"]).stdin(input))?.succeeded()
    };
    let mut only = step("head -c 300000 /dev/urandom > ${{outputs.o}}/large", &[]);
    only["environment_variables"] = json!({"KEY": "${{secrets.key}}"});
    let run = |name: &str, only: &Value, force: bool| {
        submit(&cluster, name, json!({"jobs": {"s": only}, "settings": {"force_rerun": force}}))?;
        assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
        reuse(&cluster, &format!("{name}-s"))
    };
    set_secret("first value")?;
    run("a", &only, false)?;
    set_secret("second value")?;
    assert!(run("b", &only, false)?.starts_with("not reused: a secret"));

    let entries: Value = cluster.caller()?.get("/runs/b-s/outputs/o")?.json()?;
    let digest =
        entries[1]["kind"]["file"]["digest"].as_str().unwrap_or_default().trim_start_matches("sha256-");
    let find =
        ["-type", "f", "-name", &format!("*{}*", &digest[8..]), "-delete", "-print"].map(str::to_owned);
    assert_ne!(
        CommandResult::run(std::process::Command::new("find").arg(cluster.data()).args(find))?.stdout,
        ""
    );
    assert_eq!(
        run("c", &only, false)?,
        "not reused: the outputs of run b-s are incomplete or no longer stored, or have credentials"
    );
    assert_eq!(run("d", &only, true)?, "not reused: the pipeline has `force_rerun`");
    assert_eq!(run("e", &only, false)?, "reused from run d-s");
    only["is_deterministic"] = false.into();
    assert_eq!(run("f", &only, false)?, "not reused: it has `is_deterministic: false`");
    only["environment_variables"]["NEW"] = "1".into();
    run("g", &only, false)?;
    only["is_deterministic"] = true.into();
    assert_eq!(run("h", &only, false)?, "not reused: run g-s was not deterministic");
    Ok(())
}

#[test]
fn steps_run_again_unless_reuse_is_asked_for() -> Result<()> {
    let cluster = server()?;
    let mut fixed = step("true", &[]);
    fixed["is_deterministic"] = true.into();
    let jobs = json!({"a": step("echo a", &[]), "b": step("true", &["a"]), "fixed": fixed});
    let file = cluster.job(&json!({"type": "pipeline", "jobs": jobs}).to_string())?;
    let run = |name: &str, options: &str| {
        let printed =
            sh(&cluster, &format!("tidegate submit {file} -n {name} --wait {options}"))?.succeeded()?;
        let steps = ["a", "b", "fixed"].iter().map(|step| reuse(&cluster, &format!("{name}-{step}")));
        anyhow::Ok((printed.stderr, steps.collect::<Result<Vec<_>>>()?))
    };

    assert!(!run("p", "")?.0.contains("--reuse"));
    let (printed, steps) = run("q", "")?;
    assert!(printed.contains("--reuse would skip 2 steps"), "{printed}");
    assert_eq!(steps, ["", "", "reused from run p-fixed"]);
    assert_eq!(run("r", "--reuse")?.1, ["q-a", "q-b", "p-fixed"].map(|run| format!("reused from run {run}")));

    let refused = sh(&cluster, "tidegate submit --reuse -- true")?.ended_with(2)?;
    assert!(refused.stderr.contains("a command always runs"), "{refused}");
    Ok(())
}

#[test]
fn a_repeated_sweep_sees_data_that_is_no_declared_input() -> Result<()> {
    let cluster = TestCluster::up()?;
    let labels = cluster.home().path().join("labels").display().to_string();
    cluster.home().write(
        "project/train.sh",
        format!("tidegate metric loss=$((($1 - $(cat {labels})) * ($1 - $(cat {labels}))))"),
    )?;
    let sweep = |name: &str, best: u32| {
        let lines = format!(
            "echo {best} > {labels}; tidegate sweep -n {name} --minimize loss -- sh train.sh '{{x=1,2,3}}'"
        );
        let printed = sh(&cluster, &lines)?.succeeded()?.stderr;
        let trials: Value = cluster.caller()?.get(&format!("/runs/{name}/trials"))?.json()?;
        assert_eq!(trials["best"]["values"]["x"], best);
        anyhow::Ok(printed)
    };
    assert!(!sweep("before", 1)?.contains("--reuse"));
    let printed = sweep("after", 3)?;
    assert!(printed.contains("--reuse would skip 3 trials"), "{printed}");
    Ok(())
}

#[test]
fn a_continued_pipeline_keeps_the_trials_of_its_own_sweep() -> Result<()> {
    let cluster = TestCluster::up()?;
    let pipeline = "jobs:
  tune:
    type: sweep
    trial: {command: 'echo ${{search_space.x}}'}
    sampling_algorithm: grid
    search_space: {x: {type: choice, values: [1, 2]}}
  check: {command: 'false'}";
    cluster.home().write("project/steps.yml", pipeline)?;
    let lines = "for name in first other; do ! tidegate submit steps.yml -n $name --wait; done
        tidegate continue first -n second --set jobs.check.command=: --wait";
    sh(&cluster, lines)?.succeeded()?;
    assert_eq!(reuse(&cluster, "other-tune-2")?, "");
    assert_eq!(reuse(&cluster, "second-tune-2")?, "reused from run first-tune-2");
    Ok(())
}
