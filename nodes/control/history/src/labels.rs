//! Reads the display name, the tags and the inputs from a run's specification, for lists and filters.
//!
//! Another crate defines the specification. Here it is just JSON, whose keys may be absent or have other types.

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// The display name and the tags of a run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RunLabels {
    pub(crate) display_name: Option<String>,
    pub(crate) tags: Vec<(String, Option<String>)>,
}

#[derive(Deserialize)]
struct BodyFields {
    display_name: Option<Value>,
    tags: Option<Value>,
    properties: Option<Value>,
    inputs: Option<Box<RawValue>>,
}

/// Reads the labels from the specification `body`. They are empty if it is not a JSON object.
pub(crate) fn read(body: &[u8]) -> RunLabels {
    let Ok(BodyFields { display_name, tags, properties, inputs }) = serde_json::from_slice(body) else {
        return RunLabels::default();
    };
    let mut tags: Vec<_> = match tags {
        Some(Value::Object(tags)) => {
            tags.into_iter().map(|(key, value)| (key, value.as_str().map(str::to_owned))).collect()
        }
        _ => Vec::new(),
    };
    let properties = properties.iter().filter_map(Value::as_object).flatten();
    tags.extend(
        properties
            .filter_map(|(key, value)| Some((super::data_runs::derive_tag(key, value.as_str()?)?, None))),
    );
    tags.extend(inputs.as_deref().into_iter().flat_map(super::inputs::derive_tags));
    RunLabels { display_name: display_name.and_then(|name| name.as_str().map(str::to_owned)), tags }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_if_present() {
        let body = br#"{"command": "x", "display_name": "D", "tags": {"a": "1", "b": null}}"#;
        let tags = vec![("a".into(), Some("1".into())), ("b".into(), None)];
        assert_eq!(read(body), RunLabels { display_name: Some("D".into()), tags });
        for other in [&b"{}"[..], b"[]", b"\xff", b"", br#"{"display_name": 3, "tags": [1]}"#] {
            assert_eq!(read(other), RunLabels::default());
        }
    }
}
