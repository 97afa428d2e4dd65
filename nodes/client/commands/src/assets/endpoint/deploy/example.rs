//! Makes a valid request for an MLflow model.

use crate::run::download::list_blob;
use serde_json::Value;
use tidegate_client::Client;
use tidegate_spec::{EXAMPLE_FILE_BYTES, example_request};
use tidegate_store::{ContentAddress, FolderTree};

/// Returns a request that the job's MLflow model accepts: the example that was logged with it, or one made from its
/// signature. Returns `None` if neither is available.
pub(super) fn example(client: &Client, job: &Value) -> Option<Value> {
    let tree = ContentAddress::parse_tree(job["inputs"]["model"]["path"].as_str()?)?;
    let tree = FolderTree::decode(&list_blob(client, "the model", tree).ok()?).ok()?;
    example_request(&|name| {
        String::from_utf8(list_blob(client, name, tree.model_file(name, EXAMPLE_FILE_BYTES)?).ok()?).ok()
    })
}
