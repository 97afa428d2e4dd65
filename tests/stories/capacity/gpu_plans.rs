//! The planner on the jobs of a GPU lab.

use anyhow::{Context, Result};
use serde_json::Value;
use tidegate_tests::{CommandResult, TestHome, tidegate_binary};

const BUY: &str = "what should we buy";
const SERVER: &str = "cpu=128,gres/gpu:h100=8,gres/gpu=8,mem=800G,node=1";

/// An export with a job of 20 hours for each of these allocations, on each of ten days.
fn sacct(allocations: &[&str]) -> String {
    let mut text = "JobID|Submit|Elapsed|State|AllocTRES\n".to_owned();
    for day in 10..20 {
        for (number, allocation) in allocations.iter().enumerate() {
            text += &format!("{day}{number}|2026-03-{day}T09:00:00|20:00:00|COMPLETED|{allocation}\n");
        }
    }
    text
}

/// Plans in a directory that has these files.
fn plan_with(files: &[(&str, &str)], args: &[&str]) -> Result<CommandResult> {
    let home = TestHome::new()?;
    let mut command = home.command(&tidegate_binary()?);
    for (name, text) in files {
        command.current_dir(home.write(name, text)?.parent().context("a directory")?);
    }
    CommandResult::run(command.args(["plan", "--seeds", "1"]).args(args))
}

fn plan(trace: &str, args: &[&str]) -> Result<String> {
    let files = [("jobs.txt", trace), ("prices.yml", "H100:8: {owned: 10}")];
    Ok(plan_with(&files, &[&["--trace", "jobs.txt"], args].concat())?.succeeded()?.stdout)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing:\n{text}");
    }
}

#[test]
fn h100_jobs_are_planned_on_h100s_and_priced_for_their_full_duration() -> Result<()> {
    let trace = sacct(&[SERVER]);
    let output = plan(&trace, &[BUY])?;
    assert_has(
        &output,
        &["1 x ND96isr_H100_v5", "from 128 vCPU and 800 GiB to 96 vCPU", "largest runs, with 8 GPUs"],
    );
    assert_has(&output, &["GPU hours: 1,600 recorded, 1,600 simulated"]);
    assert!(!output.contains("a week") && !output.contains("tidegate pool apply"), "{output}");
    let report: Value = serde_json::from_str(&plan(&trace, &[BUY, "-o", "json"])?)?;
    let week = report["answers"][0]["best"]["figures"]["cost"]["p50"].as_f64().context("a cost")?;
    // Each day a VM boots for 1 to 4 minutes, works for 20 hours, and is idle for a little over 2 minutes.
    let minutes_a_day = week / 7.0 / 98.32 * 60.0;
    assert!((1203.0..1206.2).contains(&minutes_a_day), "{minutes_a_day}");
    assert_has(&plan(&trace, &[BUY, "--details"])?, &["tidegate pool apply", "List prices are those of"]);
    Ok(())
}

#[test]
fn a_plan_keeps_each_jobs_gpu_model_or_reports_the_substitution() -> Result<()> {
    let trace = sacct(&["cpu=64,gres/gpu:h100=1", "cpu=4,gres/gpu:t4=1", "cpu=4,gres/gpu:l40s=1"]);
    let output = plan(&trace, &[BUY])?;
    assert!(output.starts_with("1 x NC4as_T4_v3 + 1 x g6e.xlarge + 1 x NC40ads_H100_v5,"), "{output}");
    assert!(!output.contains("far off"), "{output}");
    assert_has(&plan(&trace, &[BUY, "--sizes", "H100"])?, &["20 runs had L40S or T4, but get H100-80GB"]);
    Ok(())
}

#[test]
fn a_plan_reports_what_is_missing_to_choose_the_right_gpus() -> Result<()> {
    let mixed = sacct(&["cpu=4,gres/gpu:h100=1", "cpu=4,gres/gpu:rtx_3090=1"]);
    assert_has(&plan(&mixed, &[BUY])?, &["10 runs had RTX3090, but get T4"]);
    let untyped = "submit_time,duration,gpus,partition\n0,600,8,gpu-h100\n";
    assert_has(&plan(untyped, &[BUY])?, &["`--columns gpu_model=partition`"]);
    assert_has(&plan(untyped, &[BUY, "--columns", "gpu_model=partition"])?, &["1 x ND96isr_H100_v5"]);
    assert_has(
        &plan(untyped, &[BUY, "--sizes", "T4"])?,
        &["up to 8 GPUs on a node, and these sizes at most 4"],
    );
    Ok(())
}

#[test]
fn sizes_can_be_selected_by_gpu_model_by_cloud_or_as_owned_servers() -> Result<()> {
    let trace = sacct(&[SERVER, SERVER]);
    for [option, size] in [["--sizes", "ec2"], ["--sizes", "ec2:h100"], ["--size", "p5.48xlarge"]] {
        assert_has(&plan(&trace, &[BUY, option, size])?, &["2 x p5.48xlarge, ask for 384 vCPU"]);
    }
    let own = plan(&trace, &[BUY, "--size", "own:H100:8", "--prices", "prices.yml"])?;
    assert_has(&own, &["2 x H100:8 owned, $14,"]);
    // The list of EC2 has no spot prices.
    assert_has(&plan(&trace, &[BUY, "--size", "ec2:H100:8", "--spot"])?, &["cheaper from a discount of"]);
    let unknown = plan_with(&[("jobs.txt", &trace)], &["--trace", "jobs.txt", BUY, "--sizes", "H900"])?;
    assert_has(&unknown.ended_with(2)?.stderr, &["H100-80GB"]);
    Ok(())
}

#[test]
fn a_plan_that_omits_most_jobs_shows_no_price() -> Result<()> {
    let trace = sacct(&[SERVER, "cpu=4,gres/gpu=1"]);
    for args in [[BUY, "--sizes", "T4"], ["--nodes=1", "--size", "T4"]] {
        let output = plan(&trace, &args)?;
        assert_has(&output, &["no price, since it would leave out", "1,800 recorded, 200 simulated"]);
        assert!(!output.contains('$'), "{output}");
    }
    Ok(())
}

#[test]
fn a_scenario_with_unfinished_work_reports_overload_and_a_minimum_cost() -> Result<()> {
    let jobs = format!("submit_time,duration,cpus\n{}", "0,3600,4\n".repeat(10));
    let scenario = "{workload: {trace: jobs.csv}, length: 3h, pools: [{name: a, size: Standard_D4s_v5, max_instances: 1}]}";
    let output =
        plan_with(&[("jobs.csv", &jobs), ("plan.yml", scenario)], &["plan.yml"])?.succeeded()?.stdout;
    assert_has(&output, &["at least $0.5", "overloaded", "at least $32."]);
    Ok(())
}

#[test]
fn no_point_on_the_cost_curve_is_cheaper_and_faster_than_the_recommendation() -> Result<()> {
    let row = |job: u64| {
        let gpus = if job.is_multiple_of(13) { 32 } else { 8 };
        format!("{},{},{gpus}\n", job * 3600 + job * 7919 % 3000, 1800 + job * 104_729 % 20_000)
    };
    let trace = format!("submit_time,duration,gpus\n{}", (0..100).map(row).collect::<String>());
    let report: Value =
        serde_json::from_str(&plan(&trace, &["p90 wait < 6h", "--size", "H100:8", "-o", "json"])?)?;
    let result = &report["answers"][0];
    let curve = result["curve"].as_array().context("a curve")?;
    let advised = curve.iter().find(|point| point["is_answer"] == true).context("the answer")?;
    let is_better = |point: &Value| {
        ["cost_per_month", "wait_seconds"].iter().all(|key| point[key].as_f64() < advised[key].as_f64())
    };
    assert!(curve.len() > 3 && !curve.iter().any(is_better), "{curve:?}");
    assert_eq!(result["best"]["figures"]["largest_runs"]["from"], 32);
    Ok(())
}

#[test]
fn pbs_queue_start_and_array_records_cause_no_warning() -> Result<()> {
    let values = "ctime=1776334000 start=1776334100 end=1776334700 Resource_List.ncpus=4";
    let records = [("Q", "7[]"), ("S", "7[1]"), ("E", "7[1]"), ("E", "7[]")];
    let trace =
        records.map(|(kind, id)| format!("04/16/2026 10:19:48;{kind};{id}.server;{values}\n")).concat();
    let output = plan(&trace, &["--nodes", "1"])?;
    assert!(!output.contains("doubtful") && !output.contains("rows were left out"), "{output}");
    Ok(())
}
