//! Translates between the indices by which users name the elements of an array, and the API's element numbers, which
//! count from 0.

use crate::error::CliError;
use std::collections::btree_map::{BTreeMap, Entry};
use tidegate_api::NodeView;
use tidegate_client::{Client, ClientError};
use tidegate_spec::ArrayIndices;

pub fn fetch_indices(client: &Client, name: &str) -> Result<ArrayIndices, ClientError> {
    Ok(ArrayIndices::of_job(&client.run(name, None)?.job))
}

/// Returns the API's number for the element of the run `name` that has the `index` from `--element`. Returns `None` if
/// no index is given.
pub fn resolve_element(client: &Client, name: &str, index: Option<u32>) -> Result<Option<u32>, CliError> {
    let Some(index) = index else { return Ok(None) };
    let unknown =
        |all: &str| CliError::Usage(format!("run {name} has no element {index}: its indices are {all}"));
    fetch_indices(client, name)?.find_element(index).map(Some).map_err(unknown)
}

/// A formatter that names elements by their indices, and fetches the indices of each run only once.
pub struct ArrayNames<'a> {
    client: &'a Client,
    /// The cached indices, keyed by workspace and run. `None` for a run that the server does not show.
    known: BTreeMap<(String, String), Option<ArrayIndices>>,
}

impl<'a> ArrayNames<'a> {
    pub fn new(client: &'a Client) -> ArrayNames<'a> {
        ArrayNames { client, known: BTreeMap::new() }
    }

    /// Names an element as `NAME[INDEX]`.
    pub fn format_element(
        &mut self,
        workspace: &str,
        name: &str,
        element: u32,
    ) -> Result<String, ClientError> {
        let indices = match self.known.entry((workspace.to_owned(), name.to_owned())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(readable_indices(&self.client.in_workspace(Some(workspace.to_owned())), name)?)
            }
        };
        Ok(match indices {
            Some(indices) => format!("{name}[{}]", indices.index(element)),
            None => format!("{name}[?]"),
        })
    }
}

/// Turns each `NAME[ELEMENT]` among the runs of these nodes into `NAME[INDEX]`.
pub fn name_by_indices(client: &Client, nodes: &mut [NodeView]) -> Result<(), ClientError> {
    let mut names = ArrayNames::new(client);
    for node in nodes {
        for label in &mut node.runs {
            let Some((name, element)) = split_element(label) else { continue };
            *label = names.format_element(&node.workspace, name, element)?;
        }
    }
    Ok(())
}

/// Fetches the indices of the run `name`. Returns `None` if the server does not show the run, for example because it
/// has just been deleted.
fn readable_indices(client: &Client, name: &str) -> Result<Option<ArrayIndices>, ClientError> {
    match fetch_indices(client, name) {
        Err(ClientError::Refused(_)) => Ok(None),
        found => found.map(Some),
    }
}

fn split_element(label: &str) -> Option<(&str, u32)> {
    let (name, element) = label.strip_suffix(']')?.rsplit_once('[')?;
    Some((name, element.parse().ok()?))
}
