//! The inputs and outputs that a component declares, and the check of what they are given.

use indexmap::IndexMap;

use super::compile::PlanCompiler;
use super::expression::{GivenData, GivenSource, InputValue, InputValues, expressions};
use super::{instead, not_yet, present, read_entries};
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::DataKind;
use crate::reader::fields::{Field, Fields, join_key_path};
use crate::reader::tree::{Value, resolve, shorten};
use crate::values::literal::Literal;

const INPUT_KEYS: &[&str] = &["type", "optional", "default", "description", "min", "max", "enum", "mode"];
const OUTPUT_KEYS: &[&str] = &["type", "description", "mode"];

/// The type of an input or output of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortType {
    Boolean,
    Integer,
    Number,
    Text,
    /// A file or folder of this kind, or of any kind if `None`.
    Data(Option<DataKind>),
}

/// The type of each output of a pipeline or component, or `None` where it names no type.
pub(super) type OutputKinds = IndexMap<String, Option<DataKind>>;

fn parse_port_type(fields: &Fields<'_>) -> Result<PortType, SpecError> {
    let mut keywords = vec![
        ("boolean", PortType::Boolean),
        ("integer", PortType::Integer),
        ("number", PortType::Number),
        ("string", PortType::Text),
        ("path", PortType::Data(None)),
    ];
    keywords.extend(DataKind::KEYWORDS.map(|(keyword, kind)| (keyword, PortType::Data(Some(kind)))));
    fields.required("type")?.parse_choice(&keywords, str::to_lowercase)
}

impl PlanCompiler<'_> {
    /// Returns the values of a component's inputs, from what `caller` gives them or from their defaults. Without a
    /// caller they are `InputValue::Open`.
    pub(super) fn bind_inputs(
        &mut self,
        component: &Fields<'_>,
        caller: Option<(&Field<'_>, &InputValues)>,
    ) -> Result<InputValues, SpecError> {
        let mut values = InputValues::new();
        for (name, port) in read_entries(component, "inputs")? {
            let port = self.lenient(&port, INPUT_KEYS)?;
            let kind = parse_port_type(&port)?;
            let default =
                present(&port, "default").map(|field| read_default(&field, kind, &port)).transpose()?;
            let is_optional = port.read("optional", Field::boolean)?.unwrap_or(false);
            let Some((step, given)) = caller else {
                values.insert(name.to_owned(), InputValue::Open);
                continue;
            };
            let mut at = step.clone();
            at.key = join_key_path(&step.key, &format!("inputs.{name}"));
            let value = match (given.get(name), default) {
                (None | Some(InputValue::Absent), Some(default)) => default,
                (None | Some(InputValue::Absent), None) if is_optional => InputValue::Absent,
                (None | Some(InputValue::Absent), None) => {
                    return Err(
                        at.contradiction("the component needs this input, and it has no value; give it one")
                    );
                }
                // Only warn: Azure ML accepts a file for a folder input, and published pipelines rely on that.
                (Some(file), _)
                    if is_written_file(file) && kind == PortType::Data(Some(DataKind::UriFolder)) =>
                {
                    self.warn(at.contradiction(
                        "the component expects a directory; its command gets the path of this file",
                    ));
                    check_value(&at, file.clone(), PortType::Data(None), &port)?
                }
                (Some(value), _) => check_value(&at, value.clone(), kind, &port)
                    .map_err(|error| at_value(step, name, error))?,
            };
            if let Some(warning) = check_enum(&at, &value, &port)? {
                self.warn(warning);
            }
            values.insert(name.to_owned(), value);
        }
        if let Some((step, given)) = caller {
            // Published pipelines pass inputs that their components lack. That is harmless only if the step gives all
            // that the component has, for otherwise it may have meant one that now gets its default.
            let gives_all = values.keys().all(|name| given.contains_key(name));
            for name in given.keys().filter(|name| !values.contains_key(*name)) {
                self.check_cancelled(step)?;
                let known = instead(name, values.keys().map(String::as_str));
                let what = format!("has no effect, because the component has no such input; {known}");
                let key = join_key_path(&step.key, &format!("inputs.{name}"));
                let problem =
                    if gives_all { SpecProblem::Dropped { what } } else { SpecProblem::Unhonoured { what } };
                self.warn(SpecError::at_key(&key, problem));
            }
        }
        Ok(values)
    }

    pub(super) fn read_outputs(&mut self, component: &Fields<'_>) -> Result<OutputKinds, SpecError> {
        let mut kinds = OutputKinds::new();
        for (name, field) in read_entries(component, "outputs")? {
            let PortType::Data(kind) = parse_port_type(&self.lenient(&field, OUTPUT_KEYS)?)? else {
                return Err(not_yet(&field, "an output that is a literal", "write it to a `uri_file`"));
            };
            kinds.insert(name.to_owned(), kind);
        }
        Ok(kinds)
    }
}

/// Relocates `error`, which is about the input `name` of `step`, to the input of the outermost pipeline that supplies
/// the value, if there is one.
fn at_value(step: &Field<'_>, name: &str, error: SpecError) -> SpecError {
    let keys = step.node.to_json();
    let key = join_key_path(&step.key, &format!("inputs.{name}"));
    let is_outermost = step.key.matches('.').count() == 1 && error.place().key.as_ref() == Some(&key);
    let segments =
        keys["inputs"][name].as_str().and_then(|text| expressions(text).next()).unwrap_or_default().1;
    match segments[..] {
        ["parent", "inputs", input] if is_outermost => {
            let as_key = |what: &str| format!("as `{key}`: {what}");
            let problem = match error.problem() {
                SpecProblem::NeedsData { what } => SpecProblem::NeedsData { what: as_key(what) },
                SpecProblem::NeedsLiteral { what } => SpecProblem::NeedsLiteral { what: as_key(what) },
                other => SpecProblem::Contradiction { what: as_key(&other.to_string()) },
            };
            SpecError::at_key(&format!("inputs.{input}"), problem)
        }
        _ => error,
    }
}

fn is_written_file(value: &InputValue) -> bool {
    matches!(
        value,
        InputValue::Data(GivenData { source: GivenSource::Written(..), kind: Some(DataKind::UriFile), .. })
    )
}

fn read_default(field: &Field<'_>, kind: PortType, port: &Fields<'_>) -> Result<InputValue, SpecError> {
    let value = match kind {
        PortType::Data(_) => {
            let keys = [("path".to_owned(), field.text()?.into())].into_iter().collect();
            let source = GivenSource::Written(keys, port.map.key.clone());
            InputValue::Data(GivenData { source, kind: None, mode: None })
        }
        _ => InputValue::Literal(Literal::read(field)?),
    };
    check_value(field, value, kind, port)
}

fn check_value(
    at: &Field<'_>,
    value: InputValue,
    kind: PortType,
    port: &Fields<'_>,
) -> Result<InputValue, SpecError> {
    let wrong = |found: String, hint: &str| {
        let expected = format!("the type {}", port.required("type")?.text()?);
        Err(at.error(SpecProblem::WrongType { expected, found, hint: Some(hint.to_owned()) }))
    };
    let mismatch = |found: &str| -> Result<String, SpecError> {
        Ok(format!("expected the type {}, found {found}", port.required("type")?.text()?))
    };
    match (value, kind) {
        (InputValue::Data(data), PortType::Data(wanted)) => {
            let kind = reconcile_kinds(at, data.kind, wanted)?;
            let mode =
                port.text("mode")?.map(|mode| if mode == "mount" { "ro_mount".to_owned() } else { mode });
            Ok(InputValue::Data(GivenData { kind, mode: data.mode.or(mode), source: data.source }))
        }
        (InputValue::Data(_), _) => {
            Err(at.error(SpecProblem::NeedsLiteral { what: mismatch("a file or directory")? }))
        }
        (InputValue::Literal(literal), _) => {
            let literal = convert_to_declared(literal, kind);
            let text = literal.to_text();
            let number = text.trim().parse::<f64>().ok().filter(|number| number.is_finite());
            let found = format!("the literal `{}`", shorten(&text));
            let fits = match kind {
                PortType::Data(_) => return Err(at.error(SpecProblem::NeedsData { what: mismatch(&found)? })),
                PortType::Boolean => ["true", "false"].contains(&text.to_lowercase().as_str()),
                PortType::Integer => text.trim().parse::<i64>().is_ok(),
                PortType::Number => number.is_some(),
                PortType::Text => true,
            };
            if !fits {
                return wrong(found, "give another value, or change the input's `type` in the component");
            }
            check_limits(at, &text, number.filter(|_| kind != PortType::Text), port)?;
            Ok(InputValue::Literal(literal))
        }
        (other, _) => Ok(other),
    }
}

/// Converts text that has the declared `kind` only in YAML's spelling, such as `yes` or `1_000`, because the command
/// could not parse it.
fn convert_to_declared(literal: Literal, kind: PortType) -> Literal {
    let Literal::Text(text) = &literal else { return literal };
    if text.parse::<f64>().is_ok() || text.to_lowercase().parse::<bool>().is_ok() {
        return literal;
    }
    match (kind, resolve(text)) {
        (PortType::Boolean, Value::Bool(value)) => Literal::Bool(value),
        (PortType::Integer | PortType::Number, Value::Int(number)) => Literal::Int(number),
        (PortType::Number, Value::Float(number)) => Literal::Float(number),
        _ => literal,
    }
}

fn check_limits(at: &Field<'_>, text: &str, number: Option<f64>, port: &Fields<'_>) -> Result<(), SpecError> {
    let refuse = |expected| {
        Err(at.error(SpecProblem::Invalid { expected, found: format!("`{}`", shorten(text)), nearest: None }))
    };
    for (key, label, sign) in [("min", "at least", -1.0), ("max", "at most", 1.0)] {
        let Some(field) = present(port, key) else { continue };
        let written = field.text()?;
        let limit: f64 = written.trim().parse().map_err(|_| field.wrong_type("a number"))?;
        if number.is_some_and(|number| (number - limit) * sign > 0.0) {
            return refuse(format!("{label} {written}"));
        }
    }
    Ok(())
}

/// Returns a warning if the literal `value` is not in the input's `enum`. It is not an error, because Azure ML's own
/// examples have such values.
fn check_enum(at: &Field<'_>, value: &InputValue, port: &Fields<'_>) -> Result<Option<SpecError>, SpecError> {
    let (InputValue::Literal(literal), Some(choices)) = (value, present(port, "enum")) else {
        return Ok(None);
    };
    let texts = choices.list()?.into_iter().map(|choice| Ok(Literal::read(&choice)?.to_text()));
    let texts = texts.collect::<Result<Vec<_>, SpecError>>()?;
    let text = literal.to_text();
    Ok((!texts.contains(&text)).then(|| {
        at.contradiction(format!(
            "`{}` is not in the component's `enum` ({}); its command gets the value as it is",
            shorten(&text),
            texts.join(", ")
        ))
    }))
}

/// Returns the type of data that has the type `given` where `wanted` is declared, preferring `given`. Fails only if one
/// is a file and the other a folder.
pub(super) fn reconcile_kinds(
    at: &Field<'_>,
    given: Option<DataKind>,
    wanted: Option<DataKind>,
) -> Result<Option<DataKind>, SpecError> {
    let is_file = |kind| (kind != DataKind::CustomModel).then_some(kind == DataKind::UriFile);
    match given.zip(wanted) {
        Some((given, wanted))
            if is_file(given).zip(is_file(wanted)).is_some_and(|(one, other)| one != other) =>
        {
            Err(at.error(SpecProblem::WrongType {
                expected: format!("the type {}", wanted.name()),
                found: format!("the type {}", given.name()),
                hint: Some("one is a file and the other a directory, so change one `type`".to_owned()),
            }))
        }
        _ => Ok(given.or(wanted)),
    }
}
