//! Runs made of runs: the steps of pipelines, and children that a command submits.

mod leaders;
mod outputs;
mod parallel;
mod reuse;
mod sweeps;
mod views;

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, tidegate_binary};

/// Runs `tidegate` with the words of a line, and returns what it has printed.
fn run_stdout(cluster: &TestCluster, line: &str) -> Result<String> {
    Ok(cluster.tidegate(line.split(' '))?.succeeded()?.stdout)
}

/// A step that writes its own output `o` after `command`, and reads those of `needs` as inputs of their names.
fn step(command: &str, needs: &[&str]) -> Value {
    let input =
        |need: &&str| ((*need).to_owned(), Value::from(format!("${{{{parent.jobs.{need}.outputs.o}}}}")));
    json!({
        "command": format!("{command} && echo $TIDEGATE_RUN > ${{{{outputs.o}}}}/by"),
        "compute": "four",
        "resources": {"cpus": 1},
        "inputs": needs.iter().map(input).collect::<serde_json::Map<_, _>>(),
        "outputs": {"o": {"type": "uri_folder"}},
    })
}

/// Submits a pipeline that asks for reuse.
fn submit(cluster: &TestCluster, name: &str, mut pipeline: Value) -> Result<()> {
    pipeline["type"] = "pipeline".into();
    pipeline["settings"]["is_deterministic"] = true.into();
    run_stdout(cluster, &format!("submit {} --name {name}", cluster.job(&pipeline.to_string())?)).map(drop)
}

/// A server with one node that has room for four steps.
fn server() -> Result<TestCluster> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: four, type: amlcompute, size: Standard_D4s_v3, max_instances: 1}")?;
    Ok(cluster)
}

fn exists(cluster: &TestCluster, run: &str) -> Result<bool> {
    Ok(cluster.caller()?.send(&format!("GET /api/v1/runs/{run}"), b"")?.status == 200)
}

#[test]
fn a_pipeline_fails_at_its_time_limit_and_stops_its_steps() -> Result<()> {
    let cluster = server()?;
    let jobs = json!({"slow": step("sleep 600", &[]), "last": step("true", &["slow"])});
    submit(&cluster, "p", json!({"jobs": jobs, "limits": {"timeout": "1s"}}))?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Failed");
    assert_eq!(cluster.state("p-slow")?, "Canceled");
    let result = cluster.run("p")?["result"].to_string();
    let explained = run_stdout(&cluster, "run explain p")?;
    assert!(explained.contains("reached its time limit"), "{explained}");
    for part in ["reached its time limit of 1", "step slow had to be stopped; step last did not start"] {
        assert!(result.contains(part), "{result}");
    }
    Ok(())
}

#[test]
fn a_retried_pipeline_resumes_at_the_failed_step_and_gets_its_outputs_and_model() -> Result<()> {
    let cluster = server()?;
    let mended = cluster.home().path().join("mended");
    run_stdout(&cluster, "submit --name p-side --wait -- true")?;
    let mut last = step("cp ${{inputs.train}}/by ${{outputs.o}}/trained", &["train"]);
    last["outputs"]["o"] = "${{parent.outputs.best}}".into();
    let train = step(&format!("test -e {}", mended.display()), &["prep"]);
    let jobs =
        json!({"prep": step("true", &[]), "train": train, "side": step("true", &["prep"]), "last": last});
    submit(&cluster, "p", json!({"jobs": jobs, "outputs": {"best": {"type": "custom_model", "name": "m"}}}))?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Failed");
    assert_eq!(cluster.run("p")?["result"], "step train failed; step last did not start");
    let unborn = cluster.tidegate(["run", "explain", "p-last"])?.stderr;
    assert!(unborn.contains("has not started, so it is no run; it needs step train"), "{unborn}");
    assert_eq!(cluster.state("p-side-2")?, "Completed", "another run has the usual name");

    std::fs::write(mended, "")?;
    run_stdout(&cluster, "run retry p")?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Completed");
    let attempts = |run| Ok::<_, anyhow::Error>(cluster.caller()?.attempts(run, 0)?.len());
    assert_eq!(
        [attempts("p-prep")?, attempts("p-train")?, attempts("p-last")?, attempts("p")?],
        [1, 2, 1, 0]
    );
    let shown = cluster.run("p")?;
    assert_eq!(shown["result"], "all steps completed; registered as model m:1");
    assert_eq!(shown["tree"][1]["started_at"], cluster.run("p-train")?["attempts"][1]["started_at"]);
    assert!(run_stdout(&cluster, "run show p")?.contains("Completed at attempt 2"), "{shown}");
    let waited = cluster.tidegate(["run", "wait", "p"])?.stderr;
    assert!(
        waited.contains("step train Completed at attempt 2") && waited.contains("step prep Completed after"),
        "{waited}"
    );
    let folder = cluster.home().path().join("got");
    run_stdout(&cluster, &format!("run download p --all --path {}", folder.display()))?;
    assert_eq!(std::fs::read_to_string(folder.join("named/best/trained"))?, "p-train\n");
    assert_eq!(std::fs::read_to_string(folder.join("steps/prep/named/o/by"))?, "p-prep\n");
    assert_eq!(cluster.json(["model", "show", "m:1"])?["definition"]["lineage"]["run"], "p-last");
    assert_eq!(run_stdout(&cluster, "model register n --run p --output-name best")?, "n:1\n");
    assert!(cluster.tidegate(["run", "delete", "p"])?.succeeded()?.stderr.contains("with its steps"));
    assert!(!exists(&cluster, "p-prep")? && exists(&cluster, "p-side")?);
    Ok(())
}

#[test]
fn a_pipeline_registers_its_model_as_latest_only_on_success_even_if_reused() -> Result<()> {
    let cluster = server()?;
    let run = |name: &str, train: &str, gate: &str| {
        let mut train = step(train, &[]);
        train["outputs"]["o"] =
            json!({"type": "custom_model", "name": "tried", "path": "${{parent.outputs.best}}"});
        let jobs = json!({"train": train, "gate": step(gate, &["train"])});
        submit(
            &cluster,
            name,
            json!({"jobs": jobs, "outputs": {"best": {"type": "custom_model", "name": "m"}}}),
        )?;
        cluster.wait_for_end_of(name)?;
        Ok::<_, anyhow::Error>(cluster.run(name)?["result"].to_string())
    };
    assert_eq!(run("bad", "true", "false")?, "\"step gate failed; registered as model tried:1\"");
    assert!(run("good", "true", "true")?.contains("registered as model m:1"));
    assert!(run("other", "echo", "true")?.contains("registered as model m:2"));
    assert!(run("again", "true", "true")?.contains("registered as model m:3"));
    assert!(run("same", "true", "true")?.contains("model m:3 has these files, so no version was added"));
    let files = |model: &str| {
        Ok::<_, anyhow::Error>(cluster.json(["model", "show", model])?["definition"]["path"].take())
    };
    assert_eq!(files("m")?, files("m:1")?);
    Ok(())
}

#[test]
fn a_step_refused_after_submission_fails_its_pipeline_and_cancels_other_steps() -> Result<()> {
    let cluster = server()?;
    let pool = "{name: other, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}";
    cluster.apply(pool)?;
    let mut late = step("true", &["first"]);
    late["compute"] = "other".into();
    let jobs = json!({"first": step("true", &[]), "long": step("test $TIDEGATE_ATTEMPT -gt 1 || sleep 600", &[]), "late": late});
    submit(
        &cluster,
        "p",
        json!({"jobs": jobs, "settings": {"continue_on_step_failure": false}, "tidegate": {"hold": true}}),
    )?;
    run_stdout(&cluster, "pool delete other")?;
    assert_eq!((cluster.state("p")?.as_str(), exists(&cluster, "p-first")?), ("Queued", false));
    run_stdout(&cluster, "run cancel p")?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Canceled");
    assert!(cluster.tidegate(["run", "retry", "p"])?.succeeded()?.stderr.contains("is still held"));
    assert!(
        run_stdout(&cluster, "run show p")?
            .lines()
            .any(|row| row.starts_with("first") && row.ends_with("run p is held"))
    );
    run_stdout(&cluster, "run release p")?;
    assert_eq!([cluster.wait_for_end_of("p")?, cluster.state("p-long")?], ["Failed", "Canceled"]);
    let why = cluster.run("p-late")?["result"].to_string();
    assert!(why.contains("could not be submitted: no pool named other"), "{why}");
    cluster.apply(pool)?;
    run_stdout(&cluster, "run retry p")?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Completed");
    Ok(())
}

#[test]
fn cancelling_a_pipeline_cancels_child_runs_submitted_by_its_steps() -> Result<()> {
    let cluster = server()?;
    let child = cluster.job("command: sleep 600\ncompute: four\nresources: {cpus: 1}\n")?;
    // Without a login, the CLI uses the run's token, which has no rights over siblings or ancestors of that run.
    let command = format!(
        "t() {{ env -u XDG_CONFIG_HOME HOME=$PWD {} \"$@\"; }}; below=parent_job_name=$TIDEGATE_RUN; \
         ! t submit {child} && ! t submit {child} --set parent_job_name=other && ! t run cancel other && ! t run cancel p && \
         ! t secret list && t submit --name brief --set $below --pool four --cpus 1 --stream -- echo up && \
         t submit {child} --name gone --set $below && t run cancel gone && t submit {child} --name inner --set $below",
        tidegate_binary()?.display()
    );
    run_stdout(&cluster, "submit --name other --hold -- true")?;
    let driver = step(&command, &[]);
    let jobs = json!({"driver": driver, "next": step("true", &["driver"])});
    submit(&cluster, "p", json!({"jobs": jobs, "tidegate": {"priority": 80, "team": "nlp"}}))?;
    tidegate_tests::wait::until("the end of the step's command", || {
        let is_over = |run: Value| run["elements"]["queued"] == 0 && run["elements"]["running"] == 0;
        Ok((exists(&cluster, "p-driver")? && is_over(cluster.run("p-driver")?)).then_some(()))
    })?;
    assert!(exists(&cluster, "inner")?, "{:?}", cluster.tidegate(["run", "logs", "p-driver"])?);
    assert_eq!(run_stdout(&cluster, "run logs p")?, "driver: up\ndriver: gone\ndriver: inner\nbrief: up\n");
    assert_eq!(run_stdout(&cluster, "run list -q")?, "p\nother\n");
    let inner = cluster.run("inner")?;
    assert_eq!([&inner["priority"], &inner["team"]], [&json!(80), &json!("nlp")]);
    assert_eq!([cluster.state("p")?, cluster.state("p-driver")?], ["Running", "Running"]);
    run_stdout(&cluster, "run cancel p")?;
    assert_eq!(
        [cluster.wait_for_end_of("p")?, cluster.state("p-driver")?, cluster.state("inner")?],
        ["Canceled"; 3]
    );
    assert!(!exists(&cluster, "p-next")?);
    Ok(())
}

#[test]
fn a_run_that_waits_for_its_child_lends_its_resources_or_reports_the_deadlock() -> Result<()> {
    let cluster = server()?;
    cluster.apply("{name: other, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}")?;
    run_stdout(&cluster, "workspace set default --max-running 1")?;
    let pipeline = cluster.job(&json!({"type": "pipeline", "jobs": {"a": step("true", &[])}}).to_string())?;
    let submit = format!("{} submit --set parent_job_name=$TIDEGATE_RUN", tidegate_binary()?.display());
    let command = format!(
        "{submit} --stream --pool four -- echo streamed && {submit} --wait {pipeline} && echo waited && \
         ! {submit} --wait --pool other --name elsewhere -- true"
    );
    let driver = cluster.job(&json!({"command": command, "compute": "four"}).to_string())?;
    let output = cluster.tidegate(["submit", &driver, "--stream"])?.succeeded()?;
    assert!(output.stdout.contains("streamed\n") && output.stdout.contains("waited\n"), "{output}");
    for part in ["run elsewhere could never start", "1 may run at once"] {
        assert!(output.stderr.contains(part), "{output}");
    }
    Ok(())
}
