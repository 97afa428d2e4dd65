//! Checks job inputs that are given as addresses. Only the server knows whether it has a local file or folder for an
//! address.

use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_spec::{CommandJob, ModelReference, OutsideAccess, inputs_from_addresses};
use tidegate_types::asset::{AssetKind, LATEST};

/// Refuses a job with an input from an address for which the server has no content, before anything is uploaded.
pub(crate) fn check(client: &Client, job: &CommandJob) -> Result<(), CliError> {
    let inputs = inputs_from_addresses(job);
    if inputs.is_empty() {
        return Ok(());
    }
    let status = client.status()?;
    let addresses = status.preparation.unwrap_or_default().addresses;
    let known = OutsideAccess {
        allowed: false,
        mirrors: addresses.into_iter().map(|address| (address, String::new())).collect(),
    };
    let is_model = |address: &str| {
        ModelReference::parse(address)
            .is_some_and(|model| client.asset(AssetKind::MODEL, &model.name, LATEST).is_ok())
    };
    let unknown = inputs
        .into_iter()
        .filter(|input| known.mirror(&input.address).is_none() && !is_model(&input.address));
    let errors: Vec<_> = unknown.map(|input| input.error).collect();
    if errors.is_empty() { Ok(()) } else { Err(CliError::Spec(errors)) }
}

/// Returns the errors about the job's address inputs if it has any, and otherwise `error`. When no server is available,
/// such an input is the problem that the user can most readily fix.
pub(crate) fn or_without_server(error: CliError, job: &CommandJob) -> CliError {
    let inputs = inputs_from_addresses(job);
    if inputs.is_empty() {
        error
    } else {
        CliError::Spec(inputs.into_iter().map(|input| input.error).collect())
    }
}
