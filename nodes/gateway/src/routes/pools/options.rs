//! A pool's options. The core sets them with a command of their own, beside the pool's other settings.

use crate::app::App;
use crate::problem::ApiResult;
use serde_json::Value;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::{Refusal, version};
use tidegate_spec::PoolSpec;

/// The command that gives a pool the options of its file; `None` if it has them already.
pub(super) async fn change(
    app: &App,
    workspace: String,
    spec: &PoolSpec,
) -> ApiResult<Option<ClientCommand>> {
    let state = app.read(|core| core.state().fork()).await?;
    let known = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &spec.name));
    if *spec.options() == known.map(|(id, _)| state.pool_options(id)).unwrap_or_default() {
        return Ok(None);
    }
    // The core would refuse it too, but only after the other settings have been applied.
    if state.version() < version::POOL_OPTIONS {
        return Err(Refusal::NotUpgraded.into());
    }
    let options = Box::new(spec.options().clone());
    Ok(Some(ClientCommand::SetPoolOptions { workspace, pool: spec.name.clone(), options }))
}

/// Adds the options to the `tidegate` map of a pool. Clients send that map back when they change another setting, so even
/// those that do not know the options keep them.
pub(super) fn add_to_settings(mut settings: Value, options: &PoolOptions) -> Value {
    if options.fallback_after.0 > 0 {
        settings["fallback_after"] = (options.fallback_after.0 / 1000).into();
    }
    settings
}
