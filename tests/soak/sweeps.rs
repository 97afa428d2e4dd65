//! How well sweeps search: the Bayesian sampler against Optuna's default one, and early stopping on a real training.

use std::{f64::consts::PI, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value, json};
use tidegate_spec::PipelineDocument;
use tidegate_tests::{CommandResult, TestCluster, python_tool};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/soak/sweeps");
const TRIALS: u32 = 100;
const SEEDS: usize = 50;

type TestFunction = fn(&[f64]) -> f64;

fn branin(x: &[f64]) -> f64 {
    (x[1] - 5.1 / (4.0 * PI * PI) * x[0] * x[0] + 5.0 / PI * x[0] - 6.0).powi(2)
        + 10.0 * (1.0 - 1.0 / (8.0 * PI)) * x[0].cos()
        + 10.0
}

fn hartmann(x: &[f64]) -> f64 {
    let wells = [
        (1.0, [10.0, 3.0, 17.0, 3.5, 1.7, 8.0], [1312, 1696, 5569, 124, 8283, 5886]),
        (1.2, [0.05, 10.0, 17.0, 0.1, 8.0, 14.0], [2329, 4135, 8307, 3736, 1004, 9991]),
        (3.0, [3.0, 3.5, 1.7, 10.0, 17.0, 8.0], [2348, 1451, 3522, 2883, 3047, 6650]),
        (3.2, [17.0, 8.0, 0.05, 10.0, 0.1, 14.0], [4047, 8828, 8732, 5743, 1091, 381]),
    ];
    let distance =
        |a: [f64; 6], p: [i32; 6]| (0..6).map(|i| a[i] * (x[i] - f64::from(p[i]) / 1e4).powi(2)).sum::<f64>();
    wells.into_iter().map(|(depth, a, p)| -depth * (-distance(a, p)).exp()).sum()
}

fn rosenbrock(x: &[f64]) -> f64 {
    x.windows(2).map(|x| 100.0 * (x[1] - x[0] * x[0]).powi(2) + (1.0 - x[0]).powi(2)).sum()
}

fn best_found(function: TestFunction, bounds: &[[f64; 2]], seed: usize) -> Result<f64> {
    let axis = |(at, [low, high]): (usize, &[f64; 2])| {
        (format!("x{at}"), json!({"type": "uniform", "min_value": low, "max_value": high}))
    };
    let job = json!({
        "trial": {"command": "true"},
        "search_space": bounds.iter().enumerate().map(axis).collect::<Map<_, _>>(),
        "sampling_algorithm": {"type": "bayesian", "seed": seed},
        "objective": {"goal": "minimize", "primary_metric": "value"},
        "limits": {"max_total_trials": TRIALS},
    });
    let plan = PipelineDocument::from_json(job).compile(&mut |_, _| None)?.plan;
    let mut sampler = plan.sweep().context("no sweep")?.0.sampler();
    let mut trials = Vec::new();
    for position in 0..TRIALS {
        let point = sampler.propose(position, &trials);
        let x: Vec<f64> =
            point.as_object().into_iter().flat_map(Map::values).filter_map(Value::as_f64).collect();
        trials.push((point, Some(function(&x))));
    }
    Ok(trials.iter().filter_map(|(_, value)| *value).fold(f64::INFINITY, f64::min))
}

/// The median, and the ends of its confidence interval of 95% for 50 values.
fn median(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [values[17], f64::midpoint(values[24], values[25]), values[32]]
}

#[test]
fn the_bayesian_sampler_is_as_good_as_optunas() -> Result<()> {
    let Some(python) = python_tool("the_bayesian_sampler_is_as_good_as_optunas", "python")? else {
        return Ok(());
    };
    let functions: [(&str, TestFunction, &[[f64; 2]]); 3] = [
        ("branin", branin, &[[-5.0, 10.0], [0.0, 15.0]]),
        ("hartmann", hartmann, &[[0.0, 1.0]; 6]),
        ("rosenbrock", rosenbrock, &[[-5.0, 10.0]; 4]),
    ];
    for (name, function, bounds) in functions {
        let task = json!([name, bounds, TRIALS, SEEDS]).to_string();
        let printed =
            CommandResult::run(Command::new(&python).arg(format!("{FOLDER}/optuna_best.py")).arg(task))?;
        let theirs = median(serde_json::from_str(&printed.succeeded()?.stdout)?);
        let ours = median((0..SEEDS).map(|seed| best_found(function, bounds, seed)).collect::<Result<_>>()?);
        println!(
            "{name}: the median best value, between the ends of its interval, is {ours:.4?}; Optuna's is {theirs:.4?}"
        );
        ensure!(ours[1] <= theirs[2], "{name}: {ours:?} is worse than Optuna's {theirs:?}");
    }
    Ok(())
}

#[test]
fn early_stopping_finds_the_same_best_trial_in_half_the_node_time() -> Result<()> {
    let Some(python) =
        python_tool("early_stopping_finds_the_same_best_trial_in_half_the_node_time", "python")?
    else {
        return Ok(());
    };
    let cluster = TestCluster::up()?;
    cluster.apply("{name: two, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}")?;
    let exponents =
        |low: f64, high: f64| json!({"type": "loguniform", "min_value": low.ln(), "max_value": high.ln()});
    let run = |name: &str, policy: Value| {
        let job = json!({
            "trial": {"command": format!("{} digits.py $AZUREML_SWEEP_rate $AZUREML_SWEEP_decay 200", python.display()), "code": FOLDER},
            "environment_variables": {"OMP_NUM_THREADS": 1},
            "compute": "two",
            "is_deterministic": false,
            "search_space": {"rate": exponents(1e-5, 0.1), "decay": exponents(1e-6, 1.0)},
            "sampling_algorithm": "sobol",
            "objective": {"goal": "maximize", "primary_metric": "accuracy"},
            "early_termination": policy,
            "limits": {"max_total_trials": 16, "max_concurrent_trials": 2},
        });
        cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name])?.succeeded()?;
        let sweep = || cluster.caller()?.get(&format!("/runs/{name}/trials"))?.json::<Value>();
        let over = || {
            Ok(Some(sweep()?).filter(|status| status["state"] != "Running" && status["state"] != "Queued"))
        };
        let sweep = tidegate_tests::wait::until_within(
            std::time::Duration::from_secs(3600),
            "the sweep's end",
            over,
        )?;
        let time = |time: &Value| time.as_str().and_then(tidegate_spec::parse_moment).context("no time");
        let mut seconds = 0.0;
        for trial in sweep["items"].as_array().into_iter().flatten() {
            seconds += (time(&trial["ended_at"])? - time(&trial["started_at"])?) as f64 / 1e6;
        }
        println!("{name}: {seconds:.0} s on nodes, {}, best {}", sweep["counts"], sweep["best"]);
        anyhow::Ok((sweep["best"]["value"].as_f64().context("no best trial")?, seconds))
    };
    let (whole_best, whole_seconds) = run("whole", Value::Null)?;
    let (early_best, early_seconds) =
        run("early", json!({"type": "bandit", "slack_amount": 0.01, "delay_evaluation": 3}))?;
    ensure!(
        early_best >= whole_best && early_seconds <= whole_seconds / 2.0,
        "{early_best} in {early_seconds} s with early stopping, {whole_best} in {whole_seconds} s without"
    );
    Ok(())
}
