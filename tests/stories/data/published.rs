//! Outputs that become assets, or files of the workspace's own datastore.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{OWN, assert_refused, run_line, run_stdout};

#[test]
fn the_outputs_of_completed_runs_are_published_once_and_in_order() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    let job = format!(
        "command: echo $A > ${{{{outputs.o}}}}/f; echo $A > ${{{{outputs.f}}}}; echo $A > ${{{{outputs.m}}}}/w; test $A != bad
outputs:
  o: {{name: made, path: '{OWN}/same'}}
  f: {{type: uri_file, path: '{OWN}/${{{{name}}}}/${{{{output_name}}}}.txt'}}
  m: {{type: custom_model, name: net}}
"
    );
    cluster.home().write("job.yml", job)?;
    for (run, code) in [("one", 0), ("two", 0), ("bad", 1)] {
        run_line(&cluster, &format!("submit job.yml --name {run} --env A={run} --wait"))?.ended_with(code)?;
    }
    assert_eq!(run_stdout(&cluster, &format!("data cp {OWN}/same/f -"))?, "two\n");
    assert_eq!(run_stdout(&cluster, &format!("data cp {OWN}/one/f.txt -"))?, "one\n");
    assert!(run_stdout(&cluster, "data show made:1")?.contains("run: one\n"));
    assert!(run_stdout(&cluster, "model show net")?.contains("run: two\n"));
    assert_refused(&cluster, "submit job.yml --set outputs.o.version=2", "made:2 exists")?;
    assert_refused(&cluster, "submit job.yml --count 2", "each element")?;

    // Neither modifying an old run nor a change of leader publishes the run's outputs again.
    run_stdout(&cluster, "data rm workspaceblobstore/same")?;
    run_stdout(&cluster, "run keep one")?;
    cluster.kill_controller()?;
    cluster.restart()?;
    assert_refused(&cluster, "data ls workspaceblobstore/same", "has no file")?;
    assert_eq!(cluster.json(["data", "list"])?["items"].as_array().map(Vec::len), Some(2));

    // An existing file blocks the destination of one output, so the run fails.
    run_stdout(&cluster, &format!("data cp job.yml {OWN}/same"))?;
    run_line(&cluster, "submit job.yml --name late --env A=late --wait")?.ended_with(1)?;
    assert!(run_stdout(&cluster, "run show late")?.contains("output `o` cannot be published"));
    assert_refused(&cluster, "data ls workspaceblobstore/late", "has no file")?;
    assert_eq!(run_stdout(&cluster, "data cp azureml://jobs/late/outputs/o/paths/f -")?, "late\n");

    // Three outputs cannot be registered: the version of the first is taken after submission, the second is empty, and
    // the third has no `MLTable` file.
    let job = "command: echo > ${{outputs.taken}}/f; echo > ${{outputs.table}}/f
outputs: {taken: {name: made, version: '7'}, empty: {name: none}, table: {name: table, type: mltable}}";
    cluster.home().write("job.yml", job)?;
    run_stdout(&cluster, "submit job.yml --name unfit --hold")?;
    cluster.home().write("data.yml", "{name: made, version: '7', path: job.yml}")?;
    run_stdout(&cluster, "data apply data.yml")?;
    run_stdout(&cluster, "run release unfit")?;
    assert_eq!(cluster.wait_for_end_of("unfit")?, "Failed");
    let shown = cluster.run("unfit")?.to_string();
    for part in ["made:7 exists", "written no file", "no file `MLTable`"] {
        assert!(shown.contains(part), "{shown}");
    }
    Ok(())
}

#[test]
fn a_step_reads_the_path_that_an_earlier_step_has_written() -> Result<()> {
    let cluster = TestCluster::up()?;
    let pipeline = format!(
        "outputs: {{o: {{name: made, path: '{OWN}/p'}}}}
jobs:
  a: {{command: 'echo $A > ${{{{outputs.o}}}}/f', outputs: {{o: '${{{{parent.outputs.o}}}}'}}}}
  b:
    command: cat ${{{{inputs.f}}}}
    inputs: {{f: {{type: uri_file, path: '{OWN}/p/f'}}, o: '${{{{parent.jobs.a.outputs.o}}}}'}}
"
    );
    cluster.home().write("p.yml", pipeline)?;
    run_stdout(&cluster, "submit p.yml --dry-run")?;
    for (run, value) in [("p", "1"), ("q", "2"), ("r", "1")] {
        run_stdout(&cluster, &format!("submit p.yml --name {run} --env A={value} --reuse --wait"))?;
        assert_eq!(run_stdout(&cluster, &format!("run logs {run}-b"))?, format!("{value}\n"));
    }
    assert!(cluster.run("r")?.to_string().contains("all steps were reused"));
    assert!(run_stdout(&cluster, "data show made:2")?.contains("run: q-a\n"));
    Ok(())
}
