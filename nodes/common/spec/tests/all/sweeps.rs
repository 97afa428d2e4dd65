//! The files of sweeps, their refusals, and the points that their samplers give.

use std::collections::HashSet;

use serde_json::{Value, json};
use tidegate_spec::{CompiledPipeline, Document, SpecError, fuzz_read, read_str};

fn compile(keys: &str) -> Result<CompiledPipeline, SpecError> {
    let text = format!("trial: {{command: 'train ${{{{search_space.x}}}}'}}\n{keys}\n");
    fuzz_read(text.as_bytes());
    let Document::Pipeline(document) = read_str(&text, "s.yml", ".")? else { panic!("no sweep") };
    document.compile(&mut |_, _| None)
}

/// The values of `x` in all trials of a sweep, of which each ends before the next begins.
fn points(sampling: &str, x: &str, trials: u32, loss: fn(&Value) -> Option<f64>) -> Vec<Value> {
    let keys = format!(
        "search_space: {{x: {x}}}\nsampling_algorithm: {sampling}\nlimits: {{max_total_trials: {trials}}}\n\
         objective: {{goal: minimize, primary_metric: m}}"
    );
    let plan = compile(&keys).unwrap_or_else(|error| panic!("{error}")).plan;
    let mut sampler = plan.sweep().unwrap().0.sampler();
    let mut all = Vec::new();
    for position in 0..plan.children() {
        let point = sampler.propose(position, &all);
        all.push((point.clone(), loss(&point["x"])));
    }
    all.into_iter().map(|(mut point, _)| point["x"].take()).collect()
}

#[test]
fn sampled_distributions_have_the_expected_quartiles() {
    for (x, quartiles) in [
        ("{type: uniform, min_value: -1, max_value: 3}", [0.0, 2.0]),
        ("{type: loguniform, min_value: -1, max_value: 3}", [1.0, 7.389]),
        ("{type: quniform, min_value: 0, max_value: 4e4, q: 2}", [1e4, 3e4]),
        ("{type: qloguniform, min_value: 9, max_value: 13, q: 1}", [22_026.0, 162_755.0]),
        ("{type: normal, mu: 5, sigma: 2}", [3.651, 6.349]),
        ("{type: lognormal, mu: 0, sigma: 1}", [0.5094, 1.963]),
        ("{type: qnormal, mu: 5, sigma: 2, q: 0.0001}", [3.651, 6.349]),
        ("{type: qlognormal, mu: 0, sigma: 1, q: 0.0001}", [0.5094, 1.963]),
        ("{type: randint, upper: 40000}", [1e4, 3e4]),
    ] {
        for (sampling, error) in [("random", 0.15), ("{type: random, rule: sobol}", 0.02)] {
            let mut values: Vec<f64> =
                points(sampling, x, 1024, |_| None).iter().filter_map(Value::as_f64).collect();
            values.sort_by(f64::total_cmp);
            let is_near =
                |got: f64, wanted: f64| (got - wanted).abs() < error * (quartiles[1] - quartiles[0]);
            assert!(
                is_near(values[256], quartiles[0]) && is_near(values[768], quartiles[1]),
                "{x} {sampling}"
            );
        }
    }
    let tens = points(
        "{type: random, logbase: 10}",
        "{type: qloguniform, min_value: 2, max_value: 3, q: 100}",
        99,
        |_| None,
    );
    assert_eq!(tens.iter().filter_map(Value::as_u64).sum::<u64>(), 5500, "100 to 1000, as whole numbers");
}

#[test]
fn samplers_visit_each_point_of_a_finite_space_once() {
    let x = "{type: choice, values: [a, [1], {n: {type: randint, upper: 9}}, {r: {type: quniform, min_value: 0.1, max_value: 0.3, q: 0.1}}]}";
    let grid = points("grid", x, 99, |_| None);
    assert_eq!(json!([&grid[..3], &grid[12..]]), json!([["a", [1], {"n": 0}], [{"r": 0.2}, {"r": 0.3}]]));
    for sampling in ["random", "sobol", "bayesian"] {
        let drawn = points(sampling, x, 99, |x| Some(x["n"].as_f64().unwrap_or(5.0)));
        assert_eq!(HashSet::<&Value>::from_iter(&drawn), HashSet::from_iter(&grid), "{sampling}");
    }
}

#[test]
fn seeded_sampling_is_deterministic_and_bayesian_sampling_converges() {
    let x = "{type: uniform, min_value: 0, max_value: 1}";
    let seeded = |seed: u32, trials| points(&format!("{{type: random, seed: {seed}}}"), x, trials, |_| None);
    assert!(seeded(1, 9)[..4] == seeded(1, 4) && seeded(1, 4) != seeded(2, 4));
    let nested = format!("{{type: choice, values: [a, b, {{y: {x}}}]}}");
    let found = points("bayesian", &nested, 60, |x| Some((x["y"].as_f64()? - 0.7).abs()));
    let near = found.iter().filter(|x| x["y"].as_f64().is_some_and(|y| (y - 0.7).abs() < 0.05));
    assert!(near.count() > 18, "chance gives 6: {found:?}");
}

#[test]
fn sweep_errors_give_the_line_and_a_remedy() {
    let one = "search_space: {x: {values: [1]}}";
    let real = "search_space: {x: {type: uniform, min_value: 0, max_value: 1}}";
    for (keys, line, expected) in [
        (real.to_owned(), 2, "has no end; set `limits.max_total_trials`"),
        (format!("{real}\nsampling_algorithm: grid"), 2, "a grid needs a finite number of values"),
        (real.replace("max_value: 1", "max_value: 0"), 2, "a number above `min_value`"),
        (real.replace("uniform", "unifrom"), 2, "did you mean `uniform`"),
        (
            "search_space: {x: {type: loguniform, min_value: 1, max_value: 1000}}".to_owned(),
            2,
            "`max_value: 6.9078`",
        ),
        (one.replace("[1]", "[1, 1]"), 2, "in the list twice"),
        (one.replace("x:", "xy:"), 1, "no parameter `x`"),
        (format!("{one}\nsampling_algorithm: bayesian"), 3, "add `objective"),
        (format!("{one}\nearly_termination: {{type: bandit}}"), 3, "either `slack_factor` or `slack_amount`"),
        (format!("{one}\nlimits: {{max_trials: 1}}"), 3, "max_total_trials"),
        (format!("{one}\nresources: {{cpus: '${{{{search_space.x}}}}'}}"), 3, "the same for all trials"),
    ] {
        let error = compile(&keys).map(drop).expect_err(&keys).to_string();
        assert!(error.starts_with(&format!("s.yml:{line}:")) && error.contains(expected), "{error}");
    }
    let slip =
        "search_space: {x: {type: loguniform, min_value: 1e-5, max_value: 0.1}}\nlimits: {timeout: 1h}";
    assert!(compile(slip).map(drop).unwrap_err().to_string().contains("write `min_value: -11.5129`"));
    let meant = compile(&format!("{slip}\nsampling_algorithm: {{type: random, logbase: e}}")).unwrap();
    assert!(meant.warnings.is_empty(), "{:?}", meant.warnings);
}
