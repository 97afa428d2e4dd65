//! Pipelines and components from files: Azure ML's public ones, and what only the server can refuse or pin.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, find_shared_folder};

use crate::{azure::stand_ins, data::run_line};

const POOL: &str = "{name: cpu-cluster, type: amlcompute, size: Standard_D4s_v3, max_instances: 4}";

#[test]
fn public_pipelines_run_unchanged() -> Result<()> {
    let Some(shared) = find_shared_folder("public_pipelines_run_unchanged", "azureml") else { return Ok(()) };
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let rows: Vec<Vec<&str>> = table.lines().skip(1).map(|line| line.split('\t').collect()).collect();
    // The host may have no `python`, and the examples' scripts are only stubs, so a stub replaces the interpreter too.
    let programs = tempfile::tempdir()?;
    fs::write(programs.path().join("python"), "#!/bin/sh\ntest -f \"$1\"\n")?;
    fs::set_permissions(programs.path().join("python"), fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH")?);
    let cluster = TestCluster::options().variable("PATH", path).up()?;
    stand_ins::map_environments(&cluster)?;
    cluster.apply(POOL)?;
    let root = cluster.home().path();
    for row in rows.iter().filter(|row| row[1] == "job.pipeline" || row[1].starts_with("component.")) {
        cluster.home().write(row[0], fs::read(shared.join("examples").join(row[0]))?)?;
    }
    for row in rows.iter().filter(|row| row[0].contains("registered_components") && row[2] == "parse") {
        stand_ins::make(&root.join(row[0]), root)?;
        run_line(&cluster, &format!("component apply {}", row[0]))?.succeeded()?;
    }
    let is_plain = |row: &&Vec<&str>| ["R0", "R0+registered", "R1"].contains(&row[2]) && row[4] != "parallel";
    let files: Vec<&str> =
        rows.iter().filter(|row| row[1] == "job.pipeline").filter(is_plain).map(|row| row[0]).collect();
    assert!(files.len() > 20, "{files:?}");
    for (number, file) in files.iter().enumerate() {
        stand_ins::make(&root.join(file), root)?;
        run_line(&cluster, &format!("submit {file} --name p{number}"))?
            .succeeded()
            .context(file.to_string())?;
    }
    for (number, file) in files.iter().enumerate() {
        let name = format!("p{number}");
        assert_eq!(cluster.wait_for_end_of(&name)?, "Completed", "{file}: {}", cluster.run(&name)?);
    }
    Ok(())
}

#[test]
fn a_pipeline_pins_the_latest_component_version_at_submission() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    let component =
        "type: command\nname: say\ncommand: sh say.sh\ncode: src\nadditional_includes: [../lib, ../mark]\n";
    home.write("lab/say.yml", component)?;
    home.write("lab/src/say.sh", "cat lib/word mark")?;
    home.write("lib/word", "one")?;
    home.write("mark", "!")?;
    home.write(
        "lab/p.yml",
        "name: p\ntidegate: {hold: true}\njobs:\n  a: {component: 'azureml:say@latest'}\n",
    )?;
    assert_eq!(
        run_line(&cluster, "apply lab")?.succeeded()?.stdout,
        "component say:1 created\nrun p submitted\n"
    );
    home.write("lib/word", "two")?;
    assert_eq!(
        run_line(&cluster, "apply lab")?.succeeded()?.stdout,
        "component say:2 created\nrun p unchanged\n"
    );
    let again = run_line(&cluster, "component apply lab/say.yml")?.succeeded()?;
    assert!(again.stderr.contains("component say:2 is unchanged"), "{again}");
    assert!(run_line(&cluster, "component show say")?.succeeded()?.stdout.contains("\nauthor: "));
    run_line(&cluster, "component delete say:1")?.succeeded()?;
    run_line(&cluster, "run release p")?.succeeded()?;
    run_line(&cluster, "submit lab/p.yml --name q --set tidegate.hold=false --priority 70 --after p")?
        .succeeded()?;
    assert_eq!([cluster.wait_for_end_of("p")?, cluster.wait_for_end_of("q")?], ["Completed"; 2]);
    let printed =
        |run| Ok::<_, anyhow::Error>(run_line(&cluster, &format!("run logs {run}"))?.succeeded()?.stdout);
    assert_eq!([printed("p-a")?, printed("q-a")?], ["one!", "two!"]);
    assert_eq!(cluster.run("q-a")?["priority"], 70);
    run_line(&cluster, "submit lab/p.yml --set properties={\"azureml.git.commit\":\"a\"} --dry-run")?
        .succeeded()?;
    let taken = run_line(&cluster, "submit lab/p.yml --set jobs.a.limits.timeout=5")?.ended_with(3)?;
    assert!(taken.stderr.contains("exists"), "{taken}");
    Ok(())
}

#[test]
fn a_server_error_in_a_step_names_its_source_file_and_line() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("c.yml", "command: x\nenvironment_variables:\n  A: ${{secrets.none}}\n")?;
    for (step, place, expected) in [
        ("{command: x, compute: none}", "p.yml:2:19: ", "no pool named none"),
        ("{command: x, resources: {cpus: 9999}}", "p.yml:2:3: ", "9999"),
        ("{component: ./c.yml}", "c.yml:2:1: ", "tidegate secret set"),
        ("{command: x, inputs: {a: {path: 'azureml:data:1'}}}", "p.yml:2:32: ", "no data data:1"),
        ("{command: x, outputs: {m: {type: custom_model, name: 'a/b'}}}", "p.yml:2:53: ", "name of a model"),
        ("{command: x, code: none}", "p.yml:2:19: ", "cannot be read"),
        ("{component: 'azureml:none:1'}", "p.yml:2:7: ", "tidegate component apply"),
    ] {
        cluster.home().write("p.yml", format!("jobs:\n  a: {step}\n"))?;
        for more in ["", " --dry-run"] {
            let output = run_line(&cluster, &format!("submit p.yml{more}"))?.stderr;
            assert!(output.contains(place) && output.contains(expected), "{step}{more}: {output}");
        }
    }
    let steps = "  fit: {command: x, inputs: {rate: 1}}\n  b: {component: {command: x}}\n  c: {component: {jobs: {d: {command: x}}}}";
    cluster.home().write("p.yml", format!("inputs: {{rate: 1}}\njobs:\n{steps}\n"))?;
    assert!(run_line(&cluster, "component apply p.yml --name p")?.stderr.contains("this is a job"));
    for (option, expected) in [
        ("--gpus 1", "`--set jobs.STEP.resources.gpus=1`"),
        ("--set inputs.rat=2", "existing inputs: rate"),
        ("--set jobs.fitt.inputs.rate=2", "no step `fitt`; did you mean `fit`?"),
        ("--set jobs.fit.inputs.rat=2", "uses none; did you mean `rate`?"),
        ("--set jobs.b.inputs.epochs=2", "the component has no such input"),
        ("--set jobs.c.jobs.e.limits.timeout=2", "no step `e`"),
    ] {
        let output = run_line(&cluster, &format!("submit p.yml {option}"))?.ended_with(2)?.stderr;
        assert!(output.contains(expected), "{output}");
    }
    let job = json!({"jobs": {"a": {"command": "x", "code": "src"}}});
    let problem: Value = cluster.caller()?.post("/runs", &json!({"job": job}))?.json()?;
    assert_eq!(problem["key"], "job.jobs.a.code", "{problem}");
    assert_eq!(cluster.json(["run", "list"])?["items"], json!([]));
    Ok(())
}

#[test]
fn nested_steps_accept_overrides_and_other_jobs_can_read_pipeline_outputs() -> Result<()> {
    let cluster = TestCluster::up()?;
    let maker = "inputs: {whole: '${{name}}'}
outputs: {m: {type: custom_model, name: m, version: 1}}
jobs:
  a:
    command: echo ${{inputs.whole}} ${{inputs.own}} $A > ${{outputs.o}}/f
    inputs: {whole: '${{parent.inputs.whole}}', own: '${{name}}'}
    outputs: {o: '${{parent.outputs.m}}'}
  b: {depends_on: [a], component: {jobs: {c: {command: echo $A $B}}}}
  d: {command: 'echo ${{name}}'}
";
    cluster.home().write("p.yml", maker)?;
    let printed = |run| anyhow::Ok(run_line(&cluster, &format!("run logs {run}"))?.succeeded()?.stdout);
    run_line(
        &cluster,
        "submit p.yml --name p --wait --env A=1 --set jobs.b.jobs.c.environment_variables.B=2",
    )?
    .succeeded()?;
    assert_eq!(printed("p-b-c")?, "1 2\n");
    let again = run_line(&cluster, "submit p.yml --name q --wait --env A=1")?;
    assert!(again.stderr.contains("warning: model m:1 exists"), "{again}");
    assert_eq!(printed("q-d")?, "q-d\n");

    let reads = |path| format!("{{command: 'cat ${{{{inputs.i}}}}{path}}}}}}}");
    cluster.home().write("job.yml", reads("', inputs: {i: {path: 'azureml://jobs/p/outputs/m/paths/f'"))?;
    let step = reads("/f', inputs: {i: {path: 'azureml://jobs/p/outputs/m'");
    cluster.home().write("next.yml", format!("jobs:\n  a: {step}"))?;
    run_line(&cluster, "submit job.yml --name job --wait")?.succeeded()?;
    run_line(&cluster, "submit next.yml --name next --wait")?.succeeded()?;
    assert_eq!([printed("job")?, printed("next-a")?], ["p p-a 1\n"; 2]);
    let output =
        run_line(&cluster, "submit next.yml --set jobs.a.inputs.i.path=azureml://jobs/p/outputs/x")?.stderr;
    assert!(output.contains("next.yml:2:") && output.contains("run p has no files at `x/`"), "{output}");
    Ok(())
}
