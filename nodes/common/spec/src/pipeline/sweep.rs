//! The settings of a sweep: its space, sampler, objective, policy and limits.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tidegate_sampler::{NumberSpread, Parameter, Sampler, Sampling, SearchSpace};
use tidegate_types::sweep::{Goal, StoppingPolicy, StoppingRule};
use tidegate_types::sweep::{SweepRules, TrialScore};
use tidegate_types::time::Millis;

use super::keys::SWEEP_LIMITS;
use super::present;
use super::search_space::{SpaceReader, parse_number, positive};
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::tree;
use crate::values::literal::Literal;
use crate::values::snake_case::snake_case;

/// The maximum number of trials of a sweep.
pub const TRIAL_LIMIT: u32 = 100_000;
/// The default for `max_concurrent_trials`. That of the Bayesian sampler is lower, because it learns only from trials
/// that have ended.
const AT_ONCE: u32 = 1000;
const BAYESIAN_AT_ONCE: u32 = 4;
/// The maximum size, in bytes, of a setting that a sweep's run displays.
const SHOWN_BYTES: usize = 16 << 10;

const OBJECTIVE: MapSchema = MapSchema { known: &["goal", "primary_metric", "score"], read_only: &[] };
const SAMPLING: MapSchema = MapSchema { known: &["type", "seed", "rule", "logbase"], read_only: &[] };
const BANDIT: MapSchema = MapSchema {
    known: &["type", "evaluation_interval", "delay_evaluation", "slack_factor", "slack_amount"],
    read_only: &[],
};
const MEDIAN: MapSchema =
    MapSchema { known: &["type", "evaluation_interval", "delay_evaluation"], read_only: &[] };
const TRUNCATION: MapSchema = MapSchema {
    known: &["type", "evaluation_interval", "delay_evaluation", "truncation_percentage"],
    read_only: &[],
};

/// The settings of a step that is a sweep. The step's job is that of a trial, with an input for each parameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SweepSettings {
    pub space: SearchSpace,
    pub sampling: Sampling,
    pub seed: u64,
    /// The metric by which trials are judged. Without one, the sweep only runs its trials.
    pub metric: Option<String>,
    pub rules: SweepRules,
    /// The keys of the file, for display in the sweep's own run. A long search space is left out.
    pub shown: Map<String, Value>,
}

impl SweepSettings {
    /// Reads the settings of a sweep. Also returns the time limit of a trial in seconds, and warnings.
    pub(super) fn read(
        fields: &Fields<'_>,
    ) -> Result<(SweepSettings, Option<u64>, Vec<SpecError>), SpecError> {
        let (sampling, seed, log_base) = present(fields, "sampling_algorithm")
            .map_or(Ok((Sampling::Random, 0, None)), |field| parse_sampling(&field))?;
        let mut reader = SpaceReader { log_base, warnings: Vec::new() };
        let written = fields.required("search_space")?;
        let space = reader.read_space(&written)?;
        let mut endless =
            space.0.iter().zip(written.entries()?).filter(|((_, parameter), _)| parameter.size().is_none());
        if let Some((_, (_, field))) = endless.next().filter(|_| sampling == Sampling::Grid) {
            return Err(field.contradiction(
                "a grid needs a finite number of values: write `choice`, `randint` or `quniform`, or sample with `random` or `bayesian`",
            ));
        }
        let mut rules = SweepRules::default();
        let mut metric = None;
        if let Some(objective) = present(fields, "objective") {
            let objective = objective.read_map(&OBJECTIVE)?;
            let goals = [("minimize", Goal::Minimize), ("maximize", Goal::Maximize)];
            rules.goal = objective.required("goal")?.parse_choice(&goals, str::to_lowercase)?;
            if let Some(score) = present(&objective, "score") {
                let scores = [("best", TrialScore::Best), ("last", TrialScore::Last)];
                rules.score = score.parse_choice(&scores, str::to_lowercase)?;
            }
            metric = Some(objective.required("primary_metric")?.name("the name of a metric")?);
        }
        rules.policy = present(fields, "early_termination").map(|field| parse_policy(&field)).transpose()?;
        let trial_timeout = read_limits(fields, sampling, space.size(), &mut rules, &mut reader.warnings)?;
        let judges = [
            (sampling == Sampling::Bayesian, "sampling_algorithm"),
            (rules.policy.is_some(), "early_termination"),
            (rules.target.is_some(), "limits"),
        ];
        if let Some((_, key)) = judges.into_iter().find(|(judges, _)| *judges && metric.is_none()) {
            let what =
                "this judges trials by a metric; add `objective: {goal: minimize, primary_metric: NAME}`";
            return Err(fields.required(key)?.contradiction(what));
        }
        let mut shown = fields.map.object()?;
        shown.retain(|_, value| value.to_string().len() <= SHOWN_BYTES);
        Ok((SweepSettings { space, sampling, seed, metric, rules, shown }, trial_timeout, reader.warnings))
    }

    pub fn sampler(&self) -> Sampler {
        Sampler::new(self.space.clone(), self.sampling, self.seed)
    }

    /// Returns the inputs of the trial at `point`. A value that is not a literal reaches the command as JSON.
    pub fn inputs(point: &Value) -> impl Iterator<Item = (&String, Literal)> {
        point.as_object().into_iter().flatten().map(|(name, value)| {
            (name, Literal::deserialize(value).unwrap_or_else(|_| Literal::Text(value.to_string())))
        })
    }

    /// Returns a sentence with the actual range of each parameter whose bounds are written as exponents.
    pub fn log_ranges(&self) -> impl Iterator<Item = String> + '_ {
        self.space.0.iter().filter_map(|(name, parameter)| match parameter {
            Parameter::Number(scale)
                if scale.is_log && matches!(scale.spread, NumberSpread::Uniform { .. }) =>
            {
                let [low, high] = <[f64; 2]>::from(scale.ends()).map(short_number);
                Some(format!("{name} ranges from {low} to {high}, on a logarithmic scale"))
            }
            _ => None,
        })
    }
}

/// Formats `number` with four significant digits.
pub fn short_number(number: f64) -> String {
    let text = crate::values::python_float::python_float(format!("{number:.3e}").parse().unwrap_or(number));
    text.strip_suffix(".0").unwrap_or(&text).to_owned()
}

/// Parses `sampling_algorithm` into the method, its seed, and the natural logarithm of the base of exponents.
fn parse_sampling(field: &Field<'_>) -> Result<(Sampling, u64, Option<f64>), SpecError> {
    let kinds = [
        ("grid", Sampling::Grid),
        ("random", Sampling::Random),
        ("sobol", Sampling::Sobol),
        ("bayesian", Sampling::Bayesian),
    ];
    if !matches!(field.node.value, tree::Value::Map(_)) {
        return Ok((field.parse_choice(&kinds, str::to_lowercase)?, 0, None));
    }
    let fields = field.read_map(&SAMPLING)?;
    let mut kind = fields.required("type")?.parse_choice(&kinds, str::to_lowercase)?;
    if let Some(rule) = present(&fields, "rule") {
        if kind != Sampling::Random {
            return Err(rule.contradiction("only the type `random` has a rule; remove it"));
        }
        kind = rule.parse_choice(&kinds[1..3], str::to_lowercase)?;
    }
    let seed = present(&fields, "seed").map(|seed| seed.integer(i64::MIN, i64::MAX)).transpose()?;
    let log_base = match present(&fields, "logbase") {
        Some(base) if base.text().is_ok_and(|text| text == "e") => Some(1.0),
        Some(base) => {
            let number = parse_number(&base).ok().filter(|value| *value > 1.0);
            Some(number.ok_or_else(|| base.invalid("`e` or a number above 1"))?.ln())
        }
        None => None,
    };
    Ok((kind, seed.unwrap_or(0) as u64, log_base))
}

fn parse_policy(field: &Field<'_>) -> Result<StoppingPolicy, SpecError> {
    let kinds = [("bandit", &BANDIT), ("median_stopping", &MEDIAN), ("truncation_selection", &TRUNCATION)];
    let kind = Fields::of(field)?.required("type")?;
    let fields = field.read_map(kind.parse_choice(&kinds, snake_case)?)?;
    // Treat 0 as unset, because the Azure ML client writes 0 for the unused slack setting.
    let slack = |key| {
        present(&fields, key)
            .filter(|field| !parse_number(field).is_ok_and(|slack| slack == 0.0))
            .map(|field| positive(&field))
            .transpose()
    };
    let rule = match (snake_case(&kind.text()?).as_str(), slack("slack_factor")?, slack("slack_amount")?) {
        ("median_stopping", ..) => StoppingRule::Median,
        ("truncation_selection", ..) => {
            StoppingRule::Truncation(fields.required("truncation_percentage")?.integer(1, 99)? as u32)
        }
        (_, Some(factor), None) => StoppingRule::SlackFactor(factor),
        (_, None, Some(amount)) => StoppingRule::SlackAmount(amount),
        _ => {
            return Err(
                field.contradiction("a bandit policy needs either `slack_factor` or `slack_amount`, above 0")
            );
        }
    };
    let count =
        |key| Ok::<_, SpecError>(present(&fields, key).map(|field| field.count(0)).transpose()?.unwrap_or(0));
    Ok(StoppingPolicy {
        rule,
        interval: count("evaluation_interval")?.max(1),
        delay: count("delay_evaluation")?,
    })
}

/// Reads a sweep's `limits` into `rules`, and returns the time limit of a trial in seconds.
fn read_limits(
    sweep: &Fields<'_>,
    sampling: Sampling,
    size: Option<u64>,
    rules: &mut SweepRules,
    warnings: &mut Vec<SpecError>,
) -> Result<Option<u64>, SpecError> {
    let limits = present(sweep, "limits").map(|field| field.read_declared(SWEEP_LIMITS)).transpose()?;
    let get = |key| present(limits.as_ref()?, key);
    let count = |key| {
        get(key).map(|field| field.integer(1, TRIAL_LIMIT.into()).map(|count| count as u32)).transpose()
    };
    let seconds = |key| {
        Ok::<_, SpecError>(
            get(key).map(|field| field.duration(0)).transpose()?.filter(|seconds| *seconds > 0),
        )
    };
    rules.timeout = seconds("timeout")?.map(Millis::seconds);
    rules.max_cost = get("max_cost")
        .map(|field| positive(&field))
        .transpose()?
        .map(|dollars| (dollars * 1e6).ceil() as u64);
    rules.target = get("target").map(|field| parse_number(&field)).transpose()?;
    let at_once = if sampling == Sampling::Bayesian { BAYESIAN_AT_ONCE } else { AT_ONCE };
    rules.concurrent = count("max_concurrent_trials")?.unwrap_or(at_once);
    // Cap the trial count at the size of the search space first, so that any larger `max_total_trials` is accepted.
    let max = get("max_total_trials").map(|field| field.count(1)).transpose()?.map(u64::from);
    let trials = max.into_iter().chain(size).min().unwrap_or(u64::MAX);
    if trials > TRIAL_LIMIT.into() && (max.is_some() || rules.timeout.is_none()) {
        let what = match size {
            _ if max.is_some() => format!("a sweep has at most {TRIAL_LIMIT} trials; lower this limit"),
            Some(_) => format!(
                "the search space has more than {TRIAL_LIMIT} points; set `limits.max_total_trials` or `limits.timeout`"
            ),
            None => {
                "the search space has no end; set `limits.max_total_trials` or `limits.timeout`".to_owned()
            }
        };
        return Err(get("max_total_trials")
            .map_or_else(|| sweep.required("search_space"), Ok)?
            .contradiction(what));
    }
    rules.trials = trials.min(TRIAL_LIMIT.into()) as u32;
    if let Some((field, size)) =
        get("max_total_trials").zip(size).filter(|(_, size)| sampling == Sampling::Grid && *size > trials)
    {
        warnings
            .push(field.contradiction(format!("only the first {trials} of the grid's {size} points run")));
    }
    seconds("trial_timeout")
}
