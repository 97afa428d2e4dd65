//! Tells the GPU models of nodes and VM sizes. Machines report theirs, but the core knows only the name of a VM size.

use super::providers::fetch_offers;
use crate::app::App;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::machine::matches_gpu_model;
use tidegate_scheduler::state::pools::{Pool, THIS_MACHINE};

/// The model of GPUs about which nothing is known.
pub(crate) const UNKNOWN_MODEL: &str = "unknown";

/// Returns the model of a VM size. The size's name stands for a model that the catalogue lacks.
pub(crate) fn name_model_of_size(app: &App, size: &str) -> String {
    let catalogue = app.controller.catalogue();
    let model =
        if size == THIS_MACHINE { app.config.gpu_model.as_deref() } else { catalogue.gpu_model(size) };
    model.unwrap_or(size).to_owned()
}

/// Returns the model of a node's GPUs.
pub(super) fn name_model_of_node(app: &App, state: &State, node: NodeId, pool: &Pool) -> String {
    match state.gpu_model(node) {
        Some(model) => model.to_owned(),
        None if state.is_own_machine(node) => UNKNOWN_MODEL.to_owned(),
        None => name_model_of_size(app, &pool.settings.size.name),
    }
}

/// Lists the VM sizes that have a model, with a warning for each account that cannot tell.
pub(super) async fn list_sizes_with(app: &App, model: &str) -> (Vec<String>, Vec<String>) {
    let catalogue = app.controller.catalogue();
    let is_match = |known: Option<&str>| known.is_some_and(|known| matches_gpu_model(known, model));
    let names = catalogue.sizes().map(|size| size.name.clone());
    let mut sizes: Vec<String> = names.filter(|size| is_match(catalogue.gpu_model(size))).collect();
    sizes.extend(is_match(app.config.gpu_model.as_deref()).then(|| THIS_MACHINE.to_owned()));
    let mut warnings = Vec::new();
    let accounts: Vec<String> = app.controller.accounts().keys().cloned().collect();
    for account in accounts {
        match fetch_offers(app, &account).await {
            Ok(offers) => {
                sizes.extend(offers.into_iter().filter(|offer| offer.has_gpu_model(model)).map(|offer| offer.size.name));
            }
            Err(error) => warnings.push(format!(
                "the quota may not count the VMs of provider {account}, which cannot list its sizes; set it again later: {error}"
            )),
        }
    }
    (sizes, warnings)
}
