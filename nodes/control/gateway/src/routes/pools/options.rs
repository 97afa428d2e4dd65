//! A pool's options. The core sets them with a separate command from the pool's other settings.

use crate::app::App;
use crate::problem::ApiResult;
use tidegate_scheduler::command::ClientCommand;
use tidegate_spec::PoolSpec;

/// Returns the command that sets the options in `spec` on the pool, or `None` if the pool already has them.
pub(super) async fn change(
    app: &App,
    workspace: String,
    spec: &PoolSpec,
) -> ApiResult<Option<ClientCommand>> {
    spec.options().check(&spec.name)?;
    let state = app.read(|core| core.state().fork()).await?;
    let known = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &spec.name));
    if *spec.options() == known.map(|(id, _)| state.pool_options(id)).unwrap_or_default() {
        return Ok(None);
    }
    let options = Box::new(spec.options().clone());
    Ok(Some(ClientCommand::SetPoolOptions { workspace, pool: spec.name.clone(), options }))
}
