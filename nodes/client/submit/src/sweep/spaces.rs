//! Finds the search space in the arguments of a typed command: `{a,b}`, `{1..8}`, `{0.1..0.9}`, `{log:1e-5..1e-1}`.

use serde_json::{Map, Value, json};
use tidegate_console::error::CliError;

const FORMS: &str = "write {a,b,c}, {1..8}, {0.1..0.9}, {0..100..10} or {log:1e-5..1e-1}";

/// The search space that was found in a typed command.
#[derive(Default)]
pub(super) struct TypedSpace {
    /// The parameters, in the format of `search_space` in a job file.
    pub(super) parameters: Map<String, Value>,
    /// A human-readable description of how each parameter was interpreted.
    pub(super) meanings: Vec<String>,
    /// The number of values of each parameter, or `None` for a continuous range.
    sizes: Vec<Option<u64>>,
}

impl TypedSpace {
    /// Extracts the search space from `args`. Also returns the arguments with a `${{search_space.NAME}}` expression in
    /// place of each parameter.
    pub(super) fn find(args: &[String]) -> Result<(TypedSpace, Vec<String>), CliError> {
        let mut space = TypedSpace::default();
        let mut before = String::new();
        let mut new_args = Vec::new();
        for arg in args {
            let mut new = String::new();
            let mut rest = arg.as_str();
            while let Some(end) = rest.find('}') {
                // Skip `${NAME}` and `${{inputs.x}}`, which the shell and the run expand.
                let start =
                    rest[..end].rfind('{').filter(|at| !rest[..*at].trim_end_matches('{').ends_with('$'));
                let (head, inner) = start.map_or((rest, ""), |at| (&rest[..at], &rest[at + 1..end]));
                match space.add(inner, &format!("{before} {new}{head}"))? {
                    Some(name) => new.push_str(&format!("{head}${{{{search_space.{name}}}}}")),
                    None => new.push_str(&rest[..=end]),
                }
                rest = &rest[end + 1..];
            }
            new.push_str(rest);
            if let Some(name) = space.find_switch(&new) {
                space.meanings.push(format!("{name}: the empty value gives no argument"));
            }
            new_args.push(new);
            before.clone_from(arg);
        }
        Ok((space, new_args))
    }

    /// Returns the name of the parameter that makes up all of `arg`, if it is a switch: its values are options and the
    /// empty string, as in `{--amp,}`. With other values, as in `--prefix {a,}`, the program needs the empty argument.
    fn find_switch<'a>(&self, arg: &'a str) -> Option<&'a str> {
        let name = arg.strip_prefix("${{search_space.")?.strip_suffix("}}")?;
        let values = self.parameters.get(name)?["values"].as_array()?;
        // A negative number is a value, and not an option.
        let is_option = |text: &str| text.starts_with('-') && text.parse::<f64>().is_err();
        let (empty, others): (Vec<_>, Vec<_>) = values.iter().partition(|value| **value == "");
        let are_options = others.iter().all(|value| value.as_str().is_some_and(is_option));
        (!empty.is_empty() && !others.is_empty() && are_options).then_some(name)
    }

    /// Returns shell code that expands to the trial's value as one argument, or to no argument if the value is empty.
    /// Returns `None` if `arg` is not a switch such as `{--amp,}`.
    pub(super) fn expand_switch(&self, arg: &str) -> Option<String> {
        let name = self.find_switch(arg)?;
        Some(format!("${{AZUREML_SWEEP_{name}:+\"$AZUREML_SWEEP_{name}\"}}"))
    }

    /// Returns the number of points in the search space, or `None` if it is infinite.
    pub(super) fn size(&self) -> Option<u64> {
        self.sizes.iter().try_fold(1u64, |all, size| Some(all.saturating_mul((*size)?)))
    }

    /// Adds the parameter described by `inner`, the text between a pair of braces, and returns its name. Returns `None`
    /// if `inner` is something else, such as JSON or part of an awk program.
    fn add(&mut self, inner: &str, before: &str) -> Result<Option<String>, CliError> {
        if self.parameters.contains_key(inner) {
            return Ok(Some(inner.to_owned()));
        }
        let refuse = |what: &str| CliError::Usage(format!("{{{inner}}}: {what}"));
        let (name, written) = match inner.split_once('=') {
            Some((name, written)) if !name.is_empty() && name.chars().all(is_in_name) => {
                (Some(name), written)
            }
            _ => (None, inner),
        };
        let tight = written.replace(", ", ",");
        if tight.contains(|c: char| c.is_whitespace() || "\"'$;".contains(c)) {
            return Ok(None);
        }
        let choices = choices(&tight);
        let (distribution, size, meaning) = if tight.contains(',') && tight.starts_with("log:") {
            return Err(refuse("a range has two dots between its bounds: {log:1e-5..1e-1}"));
        } else if choices.len() > 1 {
            let values: Vec<Value> = choices.iter().copied().map(parse_value).collect();
            let count = values.len() as u64;
            (
                json!({"type": "choice", "values": values}),
                Some(count),
                format!("one of {}", choices.join(", ")),
            )
        } else if tight.contains("..") || tight.starts_with("log:") {
            parse_range(&tight).map_err(refuse)?
        } else {
            if name.is_some() || tight.contains(',') {
                self.meanings.push(format!("{{{inner}}} stays as it is: a parameter has several values"));
            }
            return Ok(None);
        };
        let name = match name {
            Some(name) if self.parameters.contains_key(name) => {
                return Err(refuse(&format!(
                    "there is a `{name}` already; write {{{name}}} to use its value again"
                )));
            }
            Some(name) => name.to_owned(),
            None => self.find_unused_name(option_before(before)),
        };
        self.meanings.push(format!("{name}: {meaning}"));
        self.sizes.push(size);
        self.parameters.insert(name.clone(), distribution);
        Ok(Some(name))
    }

    fn find_unused_name(&self, option: Option<String>) -> String {
        let base = option.unwrap_or_else(|| "x".to_owned());
        let numbered = (2..=self.parameters.len() + 2).map(|number| format!("{base}{number}"));
        std::iter::once(base.clone())
            .chain(numbered)
            .find(|name| !self.parameters.contains_key(name))
            .unwrap_or_default()
    }
}

/// Splits `text` at the commas that are outside brackets, so that `[64,32],[128]` has two values.
fn choices(text: &str) -> Vec<&str> {
    let mut depth = 0u32;
    let divides = |c: char| {
        match c {
            '[' | '(' => depth += 1,
            ']' | ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        c == ',' && depth == 0
    };
    let choices = text.split(divides).collect();
    // If a bracket is never closed, treat it as an ordinary character and split at every comma.
    if depth == 0 { choices } else { text.split(',').collect() }
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Derives a parameter name from the option at the end of `text`: `batch_size` from `--batch-size`, and `model_lr` from
/// `model.lr=`.
fn option_before(text: &str) -> Option<String> {
    let token = text.split_whitespace().next_back()?;
    let option = token
        .strip_suffix('=')
        .or_else(|| (token.starts_with('-') && !token.contains('=')).then_some(token))?;
    let name = option.trim_start_matches(['-', '+']).replace(['-', '.'], "_");
    (name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.chars().all(is_in_name))
        .then_some(name)
}

/// Parses `text` as a JSON number if the command would then receive it exactly as typed, and otherwise as a string.
/// `007` and `1.10` stay strings.
fn parse_value(text: &str) -> Value {
    Some(tidegate_spec::changes::scalar(text)).filter(Value::is_number).unwrap_or_else(|| json!(text))
}

fn parse_range(written: &str) -> Result<(Value, Option<u64>, String), &'static str> {
    let (is_log, bounds) = written.strip_prefix("log:").map_or((false, written), |bounds| (true, bounds));
    let texts: Vec<&str> = bounds.split("..").collect();
    if texts.iter().any(|text| text.is_empty() || text.parse::<f64>().is_ok_and(|number| !number.is_finite()))
    {
        return Err("a range needs both of its ends, such as {1..100} or {log:1e-5..1e-1}");
    }
    let numbers =
        texts.iter().map(|text| text.parse::<f64>().map_err(|_| FORMS)).collect::<Result<Vec<_>, _>>()?;
    let is_integer = texts.iter().all(|text| text.parse::<i64>().is_ok());
    let (low, high, step) = match numbers[..] {
        [low, high] => (low, high, None),
        [low, high, step] if !is_log => (low, high, Some(step)),
        _ => return Err(FORMS),
    };
    // Show integer bounds as parsed, because the command receives `007` as 7.
    let between = if is_integer {
        format!("from {low} to {high}")
    } else {
        format!("from {} to {}", texts[0], texts[1])
    };
    match (is_log, step) {
        _ if high <= low => Err("the second bound must be above the first"),
        (true, _) if low <= 0.0 => {
            Err("these bounds are values, not exponents, so they must be above 0: {log:1e-5..1e-1}")
        }
        (true, _) => {
            let mut distribution =
                json!({"type": "loguniform", "min_value": low.ln(), "max_value": high.ln()});
            if is_integer {
                distribution["type"] = json!("qloguniform");
                distribution["q"] = json!(1);
            }
            let kind = if is_integer { "whole numbers" } else { "numbers" };
            Ok((distribution, None, format!("{kind} {between}, on a log scale")))
        }
        (false, None) if is_integer => {
            let distribution = json!({"type": "quniform", "min_value": low, "max_value": high, "q": 1});
            Ok((
                distribution,
                Some(((high - low) as u64).saturating_add(1)),
                format!("whole numbers {between}"),
            ))
        }
        (false, None) => {
            let is_wide = low > 0.0 && high / low >= 999.0;
            let hint = is_wide
                .then(|| format!(", of which few are small; {{log:{bounds}}} tries each power of ten"));
            let distribution = json!({"type": "uniform", "min_value": low, "max_value": high});
            Ok((distribution, None, format!("numbers {between}{}", hint.unwrap_or_default())))
        }
        (false, Some(step)) => {
            let count = ((high - low) / step + 1e-9).floor() + 1.0;
            if !(2.0..=10_000.0).contains(&count) {
                return Err("the step must give 2 to 10000 values");
            }
            // Round away floating-point error, so that 0.1 + 0.2 gives 0.3.
            let rounded = |value: f64| format!("{value:.12e}").parse().unwrap_or(value);
            let values = (0..count as u32).map(|at| rounded(rounded(f64::from(at) * step) + low));
            let values: Value =
                values.map(|value| if is_integer { json!(value as i64) } else { json!(value) }).collect();
            let meaning = format!("{count} numbers from {} to {}", values[0], values[count as usize - 1]);
            Ok((json!({"type": "choice", "values": values}), Some(count as u64), meaning))
        }
    }
}
