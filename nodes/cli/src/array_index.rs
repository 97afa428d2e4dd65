//! People name the elements of an array by the indices that they gave; the API counts them from 0.

use crate::error::CliError;
use tidegate_client::{Client, ClientError};
use tidegate_spec::ArrayIndices;

pub(crate) fn indices_of(client: &Client, name: &str) -> Result<ArrayIndices, ClientError> {
    Ok(ArrayIndices::of_job(&client.run(name, None)?.job))
}

/// The number of the element that `--element` names.
pub(crate) fn element_at(client: &Client, name: &str, index: Option<u32>) -> Result<Option<u32>, CliError> {
    let Some(index) = index else { return Ok(None) };
    let unknown =
        |all: &str| CliError::Usage(format!("run {name} has no element {index}: its indices are {all}"));
    indices_of(client, name)?.element(index).map(Some).map_err(unknown)
}
