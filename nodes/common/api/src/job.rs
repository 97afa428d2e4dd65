//! Describes jobs in `/openapi.json`, from the keys that `tidegate-spec` declares.

use serde_json::{Value, json};
use tidegate_spec::{JOB_KEYS, JobKey, KeyMap, KeyShape};
use utoipa::openapi::schema::{ArrayBuilder, OneOf, SchemaType};
use utoipa::openapi::{KnownFormat, ObjectBuilder, Ref, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

/// The schemas to which others refer by name.
type NamedSchemas = Vec<(String, RefOr<Schema>)>;

/// A marker type that represents a job in the schemas of requests.
pub(crate) struct Job;

impl PartialSchema for Job {
    fn schema() -> RefOr<Schema> {
        build_object(JOB_KEYS, &mut Vec::new()).examples([example()]).into()
    }
}

impl ToSchema for Job {
    fn schemas(named: &mut NamedSchemas) {
        build_object(JOB_KEYS, named);
    }
}

fn example() -> Value {
    json!({
        "command": "python3 train.py --epochs ${{inputs.epochs}} --model ${{outputs.model}}/model.json",
        "environment": "host",
        "inputs": {"epochs": 20},
        "outputs": {"model": {"type": "uri_folder"}},
        "compute": "azureml:default",
        "resources": {"cpus": 2, "memory": "4Gi"},
        "limits": {"timeout": 3600},
        "tags": {"kind": "training"},
        "tidegate": {"retries": 2, "expected_time": "30m"}
    })
}

fn build_object(map: &KeyMap, named: &mut NamedSchemas) -> ObjectBuilder {
    let mut object = ObjectBuilder::new().description(Some(map.description));
    let of_other_kinds =
        map.other_kinds.iter().flat_map(|other| other.keys()).filter(|key| map.get(key.name).is_none());
    for key in map.keys().chain(of_other_kinds).filter(|key| key.is_listed) {
        object =
            object.property(key.name, with_description(build_schema(&key.shape, named), description(key)));
        // Mark no key as required if the map also describes other job kinds, which lack the keys that a command job
        // requires.
        if key.is_required && map.other_kinds.is_empty() {
            object = object.required(key.name);
        }
    }
    object
}

fn build_schema(shape: &KeyShape, named: &mut NamedSchemas) -> RefOr<Schema> {
    let of_type = |kind: Type| ObjectBuilder::new().schema_type(kind);
    let number = |kind, format| of_type(kind).format(Some(SchemaFormat::KnownFormat(format)));
    match *shape {
        KeyShape::Text => of_type(Type::String).into(),
        KeyShape::TextOrNull => {
            ObjectBuilder::new().schema_type(SchemaType::Array(vec![Type::String, Type::Null])).into()
        }
        KeyShape::Boolean => of_type(Type::Boolean).into(),
        KeyShape::Number => number(Type::Number, KnownFormat::Double).into(),
        KeyShape::Integer { min, max } => {
            let maximum = (max < u32::MAX).then_some(max);
            number(Type::Integer, KnownFormat::Int32).minimum(Some(min)).maximum(maximum).into()
        }
        KeyShape::Seconds => number(Type::Integer, KnownFormat::Int64).minimum(Some(0)).into(),
        KeyShape::Keywords(keywords) => of_type(Type::String).enum_values(Some(keywords())).into(),
        KeyShape::Object => of_type(Type::Object).into(),
        KeyShape::Keys(map) => match map.schema {
            Some(name) => register_schema(name, build_object(map, named).into(), named),
            None => of_type(Type::Object).into(),
        },
        KeyShape::MapOf(item) => of_type(Type::Object)
            .property_names(Some(Schema::Object(of_type(Type::String).build())))
            .additional_properties(Some(build_schema(item, named)))
            .into(),
        KeyShape::ListOf(item) => ArrayBuilder::new().items(build_schema(item, named)).into(),
        KeyShape::OneOf(shapes) => {
            let mut one_of = OneOf::new();
            one_of.items = shapes.iter().map(|shape| build_schema(shape, named)).collect();
            RefOr::T(Schema::OneOf(one_of))
        }
        KeyShape::Named { schema: name, description, shape } => {
            register_schema(name, with_description(build_schema(shape, named), description.to_owned()), named)
        }
        KeyShape::Called(_, shape) => build_schema(shape, named),
    }
}

fn register_schema(name: &str, schema: RefOr<Schema>, named: &mut NamedSchemas) -> RefOr<Schema> {
    named.push((name.to_owned(), schema));
    RefOr::Ref(Ref::from_schema_name(name))
}

fn with_description(mut schema: RefOr<Schema>, text: String) -> RefOr<Schema> {
    match &mut schema {
        RefOr::Ref(reference) => reference.description = text,
        RefOr::T(Schema::Object(object)) => object.description = Some(text),
        RefOr::T(Schema::Array(array)) => array.description = Some(text),
        RefOr::T(Schema::OneOf(one_of)) => one_of.description = Some(text),
        // `build_schema` never produces the remaining schema variants.
        RefOr::T(_) => {}
    }
    schema
}

fn description(key: &JobKey) -> String {
    let mut text = without_links(key.description);
    if let KeyShape::Keys(free_form @ KeyMap { schema: None, .. }) = key.shape {
        text += &format!(" Its keys are `{}`.", free_form.names().join("`, `"));
    }
    if let Some(default) = key.default {
        text += &format!(" Default: {}.", without_links(default));
    }
    text
}

/// Replaces each `[words](page)` by its words, since the manual is not served with the API.
fn without_links(markdown: &str) -> String {
    let mut plain = String::new();
    let mut rest = markdown;
    while let Some((start, end)) = rest.split_once("](")
        && let Some((before, keywords)) = start.rsplit_once('[')
        && let Some((_, after)) = end.split_once(')')
    {
        plain.extend([before, keywords]);
        rest = after;
    }
    plain + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_descriptions_include_defaults_and_strip_links() {
        let job = json!(Job::schema());
        let expected = json!({
            "$ref": "#/components/schemas/JobEnvironment",
            "description": "The packages or image to use. Default: the machine's own software.",
        });
        assert_eq!(job["properties"]["environment"], expected);
        assert_eq!(without_links("`a[0]`, [b](b.md) (or [c](#c))"), "`a[0]`, b (or c)");
    }
}
