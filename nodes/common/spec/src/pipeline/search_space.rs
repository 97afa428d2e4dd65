//! Reads the `search_space` of a sweep.

use std::collections::HashSet;

use serde_json::Value;
use tidegate_sampler::{NumberScale, NumberSpread, Parameter, SearchSpace};

use crate::diagnostics::error::SpecError;
use crate::job::check_name;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::tree;
use crate::values::literal::Literal;

const CHOICE: MapSchema = MapSchema { known: &["type", "values"], read_only: &[] };
const RANDINT: MapSchema = MapSchema { known: &["type", "upper"], read_only: &[] };
const UNIFORM: MapSchema = MapSchema { known: &["type", "min_value", "max_value"], read_only: &[] };
const Q_UNIFORM: MapSchema = MapSchema { known: &["type", "min_value", "max_value", "q"], read_only: &[] };
const NORMAL: MapSchema = MapSchema { known: &["type", "mu", "sigma"], read_only: &[] };
const Q_NORMAL: MapSchema = MapSchema { known: &["type", "mu", "sigma", "q"], read_only: &[] };

const TYPES: [(&str, &MapSchema); 10] = [
    ("choice", &CHOICE),
    ("randint", &RANDINT),
    ("uniform", &UNIFORM),
    ("loguniform", &UNIFORM),
    ("quniform", &Q_UNIFORM),
    ("qloguniform", &Q_UNIFORM),
    ("normal", &NORMAL),
    ("lognormal", &NORMAL),
    ("qnormal", &Q_NORMAL),
    ("qlognormal", &Q_NORMAL),
];
const MAX_PARAMETERS: usize = 256;

/// A reader of a sweep's parameters. `log_base` is the natural logarithm of the base of exponents, if the sweep states one.
pub(super) struct SpaceReader {
    pub(super) log_base: Option<f64>,
    pub(super) warnings: Vec<SpecError>,
}

/// Parses a finite number, also from text. YAML 1.1 reads `1e-5` as text, and the Azure ML client accepts that too.
pub(super) fn parse_number(field: &Field<'_>) -> Result<f64, SpecError> {
    let number = field.text().ok().and_then(|text| text.trim().parse::<f64>().ok());
    number.filter(|number| number.is_finite()).ok_or_else(|| field.invalid("a finite number"))
}

pub(super) fn positive(field: &Field<'_>) -> Result<f64, SpecError> {
    Some(parse_number(field)?).filter(|number| *number > 0.0).ok_or_else(|| field.invalid("a number above 0"))
}

fn lower_case(text: &str) -> String {
    text.to_lowercase().replace('_', "")
}

impl SpaceReader {
    pub(super) fn read_space(&mut self, field: &Field<'_>) -> Result<SearchSpace, SpecError> {
        let entries = field.entries()?;
        if !(1..=MAX_PARAMETERS).contains(&entries.len()) {
            return Err(field.contradiction(format!(
                "a sweep has 1 to {MAX_PARAMETERS} parameters, such as `lr: {{type: choice, values: [0.1, 0.01]}}`"
            )));
        }
        let parameter = |(name, field): (&str, Field<'_>)| {
            check_name(name, &field)?;
            if !matches!(field.node.value, tree::Value::Map(_)) {
                return Err(field.invalid("a distribution, such as `{type: choice, values: [16, 32]}`"));
            }
            Ok((name.to_owned(), self.read_distribution(&field)?))
        };
        entries.into_iter().map(parameter).collect::<Result<_, _>>().map(SearchSpace)
    }

    fn read_distribution(&mut self, field: &Field<'_>) -> Result<Parameter, SpecError> {
        let keys = Fields::of(field)?;
        if keys.get("type").is_none() && keys.get("values").is_some() {
            return self.read_choice(&field.read_map(&CHOICE)?.required("values")?);
        }
        let kind = keys.required("type")?;
        let fields = field.read_map(kind.parse_choice(&TYPES, lower_case)?)?;
        let kind = lower_case(&kind.text()?);
        let is_log = kind.contains("log");
        let base = if is_log { self.log_base.unwrap_or(1.0) } else { 1.0 };
        let mut q = kind.starts_with('q').then(|| positive(&fields.required("q")?)).transpose()?;
        let spread = match kind.as_str() {
            "choice" => return self.read_choice(&fields.required("values")?),
            "randint" => {
                q = Some(1.0);
                NumberSpread::Uniform {
                    low: -0.5,
                    high: f64::from(fields.required("upper")?.count(1)?) - 0.5,
                }
            }
            _ if kind.ends_with("normal") => NumberSpread::Normal {
                mu: base * parse_number(&fields.required("mu")?)?,
                sigma: base * positive(&fields.required("sigma")?)?,
            },
            _ => {
                let low = parse_number(&fields.required("min_value")?)?;
                let high = fields.required("max_value")?;
                let high = Some(parse_number(&high)?)
                    .filter(|high| *high > low)
                    .ok_or_else(|| high.invalid(format!("a number above `min_value`, which is {low}")))?;
                if is_log && self.log_base.is_none() && low > 0.0 && (high <= 1.0 || high > 30.0) {
                    let [from, to] = [low, high].map(f64::ln);
                    let slip = field.unhonoured(format!(
                        "these bounds are exponents, as on Azure ML; for values from {low} to {high}, write `min_value: {from:.4}` \
                         and `max_value: {to:.4}`. If they are meant as exponents, give `sampling_algorithm` a `logbase`, such as `e`"
                    ));
                    if !high.exp().is_finite() {
                        return Err(slip);
                    }
                    self.warnings.push(slip);
                }
                NumberSpread::Uniform { low: base * low, high: base * high }
            }
        };
        let scale = NumberScale { spread, is_log, q };
        let (low, high) = scale.ends();
        if !((high - low) / q.unwrap_or(1.0)).is_finite() {
            let hint = if is_log { "; its numbers are exponents" } else { "" };
            return Err(field.contradiction(format!("this distribution has values that are too large{hint}")));
        }
        Ok(Parameter::Number(scale))
    }

    fn read_choice(&mut self, values: &Field<'_>) -> Result<Parameter, SpecError> {
        let values = Some(values.list()?)
            .filter(|all| !all.is_empty())
            .ok_or_else(|| values.invalid("a list with a value"))?;
        let mut seen = HashSet::<Value>::new();
        if let Some(twice) = values.iter().find(|value| !seen.insert(value.node.to_json())) {
            return Err(twice.contradiction(
                "this value is in the list twice, and no point runs twice; to repeat trials, add a parameter such as `seed`",
            ));
        }
        values.iter().map(|value| self.read_value(value)).collect::<Result<_, _>>().map(Parameter::Choice)
    }

    /// Reads one value of a choice. A map may have distributions in it.
    fn read_value(&mut self, field: &Field<'_>) -> Result<Parameter, SpecError> {
        let json = field.node.to_json();
        match &field.node.value {
            tree::Value::Map(_)
                if TYPES
                    .iter()
                    .any(|(kind, _)| json["type"].as_str().map(lower_case).as_deref() == Some(kind)) =>
            {
                self.read_distribution(field)
            }
            tree::Value::Map(_) => {
                let entries = field
                    .entries()?
                    .into_iter()
                    .map(|(name, entry)| Ok((name.to_owned(), self.read_value(&entry)?)));
                Ok(Parameter::Map(SearchSpace(entries.collect::<Result<_, SpecError>>()?)))
            }
            tree::Value::List(_) | tree::Value::Null => Ok(Parameter::Fixed(json)),
            _ => Literal::read(field).map(|_| Parameter::Fixed(json)),
        }
    }
}
