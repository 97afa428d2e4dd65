//! What commands show of a training's results, and what `submit` says about the settings of its libraries.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::TestCluster;

use super::GatedRun;

#[test]
fn a_registered_model_keeps_metrics_logged_by_its_job_and_by_a_later_job() -> Result<()> {
    let cluster = TestCluster::up()?;
    let training = GatedRun::start(&cluster, "train", json!({}))?;
    training
        .end_with("mkdir -p outputs; echo 1 > outputs/weights; tidegate metric loss=0.5 --param lr=high")?;
    assert_eq!(cluster.wait_for_end_of("train")?, "Completed");
    cluster.tidegate(["model", "register", "churn", "outputs/weights", "--run", "train"])?.succeeded()?;
    let evaluation = GatedRun::start(&cluster, "evaluate", json!({}))?;
    assert_eq!(evaluation.log(&training.id, "test_acc", 0.75, 0)?, 200);
    evaluation.end_with("true")?;

    cluster.tidegate(["run", "delete", "train"])?.succeeded()?;
    let shown = cluster.tidegate(["model", "show", "churn"])?.succeeded()?.stdout;
    for line in ["loss: 0.5", "test_acc: 0.75", "lr: high"] {
        assert!(shown.contains(line), "{shown}");
    }
    assert!(cluster.tidegate(["run", "show", &training.id])?.succeeded()?.stdout.contains("Completed"));
    Ok(())
}

#[test]
fn run_show_lists_differing_parameters_first_and_merges_duplicate_metrics() -> Result<()> {
    let cluster = TestCluster::up()?;
    let job = cluster.job(
        "experiment_name: tuning
command: |
  tidegate metric --param $(seq -f 'adam%g=1' 30) learning_rate=0.1 warmup=$TIDEGATE_RUN
  tidegate metric loss=0.3 train/loss=0.30000001192 eval/loss=0.4 --step 1
  tidegate metric loss=0.25 train/loss=0.25 eval/loss=0.25 --step 2",
    )?;
    for name in ["short", "long"] {
        cluster.tidegate(["submit", &job, "--name", name, "--wait"])?.succeeded()?;
    }
    let shown = cluster.tidegate(["run", "show", "long"])?.succeeded()?.stdout;
    let first_rows = |heading: &str| -> Vec<&str> {
        let rows = shown.lines().skip_while(|line| !line.starts_with(heading)).skip(1);
        rows.filter_map(|row| row.split("  ").next()).take(2).collect()
    };
    assert_eq!(first_rows("PARAMETER"), ["warmup", "learning_rate"], "{shown}");
    assert_eq!(first_rows("METRIC"), ["eval/loss", "loss = train/loss"], "{shown}");
    Ok(())
}

#[test]
fn submit_warns_about_library_variables_that_are_not_passed_to_the_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    let mut submit = cluster.command();
    submit.args(["submit", "--dry-run", "--env", "HF_HOME", "--", "true"]);
    let output = submit.env("HF_HOME", "/cache").env("HF_TOKEN", "not-to-be-shown").output()?;
    let stderr = String::from_utf8(output.stderr)?;
    assert!(
        stderr.contains("does not take HF_TOKEN from") && stderr.contains("${{secrets.hf_token}}"),
        "{stderr}"
    );
    assert!(!stderr.contains("not-to-be-shown"), "{stderr}");
    Ok(())
}
