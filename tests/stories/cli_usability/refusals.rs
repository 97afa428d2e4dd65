//! A submission that would give a wrong result or leak a secret starts no run.

use anyhow::{Result, ensure};
use tidegate_tests::TestCluster;

use super::{assert_contains, run_stdout, sh};

fn ensure_refused(cluster: &TestCluster, line: &str, expected: &str) -> Result<()> {
    let result = sh(cluster, line)?;
    assert_contains(&result.stderr, &[expected]);
    ensure!(result.succeeded().is_err(), "{line}");
    Ok(())
}

#[test]
fn a_job_that_would_go_wrong_or_leak_is_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    let files = r#"printf 'cd out\r\necho done\r\n' > windows.sh; mkdir old new; touch old/a new/a
        echo '{command: "ls ${{inputs.data}}", inputs: {data: {path: old}}}' > job.yml
        echo '{name: e, public_network_access: disabled}' > endpoint.yml
        echo '{command: "true", code: old, environment: {conda_file: {dependencies: [{pip: [
          "--extra-index-url http://ann:sesame@index.invalid/simple", six]}]}}}' > index.yml"#;
    run_stdout(&cluster, files)?;

    for (typed, expected) in [
        ("submit -- echo $MY_TOKEN", "has the value of $MY_TOKEN"),
        ("sweep -- echo $MY_TOKEN '{1,2}'", "has the value of $MY_TOKEN"),
        ("submit index.yml", "has a password"),
        ("endpoint apply endpoint.yml", "private network"),
        ("submit -- 'cp model $TIDEGATE_CHECKPOINT_DIRS/model'", "did you mean TIDEGATE_CHECKPOINT_DIR?"),
        ("submit --count 2 -- 'echo $SLURM_ARRAY_TASK_ID'", "use TIDEGATE_ARRAY_INDEX"),
        ("submit -- bash windows.sh", "CRLF"),
        ("submit job.yml --input dataset=new", "did you mean `data`?"),
        ("submit --nodes 2 --cpus 1 -- torchrun train.py", "trains alone"),
        ("submit --gpus 0 --gpu-memory 40Gi -- true", "no GPU"),
    ] {
        ensure_refused(&cluster, &format!("export MY_TOKEN=hunter-12345; tidegate {typed}"), expected)?;
    }
    assert_eq!(cluster.json(["run", "list"])?["items"], serde_json::json!([]));

    for typed in [
        "submit --dry-run -- 'echo ${TIDEGATE_OWN_SETTING:-}'",
        "submit --dry-run job.yml --input more=new --set 'command=ls ${{inputs.more}}'",
        "submit --dry-run --nodes 2 --cpus 1 --env PET_NNODES=1 -- torchrun train.py",
        "sweep --dry-run --trials 2 -- echo '{log:1.1..2.5}'",
    ] {
        run_stdout(&cluster, &format!("tidegate {typed}"))?;
    }
    Ok(())
}

#[test]
fn the_files_of_a_failed_run_are_included_only_on_request() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, "! tidegate submit -n train --wait -- 'echo half > model; exit 1'")?;

    ensure_refused(&cluster, "tidegate submit --include run:train -- cat model", "has not completed")?;
    assert_eq!(
        run_stdout(&cluster, "tidegate submit --stream --include 'run:train[0]' -- cat model")?,
        "half\n"
    );
    Ok(())
}

#[test]
fn a_result_with_unrecorded_deletions_is_not_laid_over_the_project() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lines = "for n in $(seq 100); do echo old > part-$(printf %0200d $n); done
        tidegate submit -n tidy --wait -- 'rm part-*; echo new > model'";
    run_stdout(&cluster, lines)?;

    for typed in ["submit --include run:tidy -- ls", "download tidy --update"] {
        ensure_refused(&cluster, &format!("tidegate {typed}"), "than it could record")?;
    }
    assert_eq!(
        run_stdout(&cluster, "tidegate submit --stream --include run:tidy/model -- cat model")?,
        "new\n"
    );
    Ok(())
}

#[test]
fn an_environment_that_would_lose_its_packages_or_its_system_is_refused() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.map_environments(&["base"])?;
    let files = "echo '{command: x, environment: {image: base, os_type: windows}}' > windows.yml
        echo '{command: \"true\", environment: {image: base, conda_file: {name: own, dependencies: [r]}}}' > both.yml";
    run_stdout(&cluster, files)?;
    ensure_refused(&cluster, "tidegate submit windows.yml", "Windows")?;
    ensure_refused(&cluster, "tidegate submit both.yml", "maps its image")?;

    cluster.map_environments(&["conda:own"])?;
    run_stdout(&cluster, "tidegate submit both.yml --name both --wait")?;
    assert_contains(&cluster.run("both")?["attempts"][0]["environment"].to_string(), &["conda:own: "]);
    Ok(())
}
