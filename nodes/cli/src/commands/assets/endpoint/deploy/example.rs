//! Makes a valid request for an MLflow model.

use crate::commands::run::download::list_blob;
use serde_json::{Value, json};
use tidegate_client::Client;
use tidegate_spec::read_conda_text;
use tidegate_store::FolderTree;

/// A request that an MLflow model takes: the example that was logged with it, or one made from its signature.
pub(super) fn example(client: &Client, job: &Value) -> Option<Value> {
    let tree = job["inputs"]["model"]["path"].as_str()?.strip_prefix("tree:")?.parse().ok()?;
    let tree = FolderTree::decode(&list_blob(client, "the model", tree).ok()?).ok()?;
    let read = |name: &str| {
        let (_, digest, _) = tree.files().find(|(path, _, size)| path.ends_with(name) && *size < 16 << 10)?;
        String::from_utf8(list_blob(client, name, digest).ok()?).ok()
    };
    if let Some(text) = read("serving_input_example.json") {
        return serde_json::from_str(&text).ok();
    }
    let model = read_conda_text("MLmodel", &read("MLmodel")?).ok()?;
    let inputs: Vec<Value> = serde_json::from_str(model["signature"]["inputs"].as_str()?).ok()?;
    if let Some(shape) = inputs.first()?["tensor-spec"]["shape"].as_array() {
        let sizes = shape.iter().rev().map(|size| size.as_u64().unwrap_or(1) as usize);
        sizes.clone().try_fold(1, usize::checked_mul).filter(|all| *all <= 1000)?;
        return Some(json!({"inputs": sizes.fold(json!(0.0), |inner, size| json!(vec![inner; size]))}));
    }
    let value = |column: &Value| match column["type"].as_str() {
        Some("string") => json!("text"),
        Some("boolean") => json!(false),
        Some("integer" | "long") => json!(0),
        _ => json!(0.0),
    };
    let (columns, row): (Vec<_>, Vec<_>) =
        inputs.iter().map(|column| (column["name"].clone(), value(column))).unzip();
    Some(json!({"dataframe_split": {"columns": columns, "data": [row]}}))
}
