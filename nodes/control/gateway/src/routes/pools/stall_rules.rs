//! A pool's rules for stalled runs. The core sets them with a separate command from the pool's other settings.

use crate::app::App;
use crate::problem::ApiResult;
use tidegate_scheduler::command::ClientCommand;
use tidegate_spec::PoolSpec;

/// Returns the command that sets the stall rules in `spec` on the pool, or `None` if the pool already has them.
pub(super) async fn change(
    app: &App,
    workspace: String,
    spec: &PoolSpec,
) -> ApiResult<Option<ClientCommand>> {
    let state = app.read(|core| core.state().fork()).await?;
    let known = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &spec.name));
    let rules = spec.stall_rules();
    if rules == known.map(|(_, pool)| pool.stall_rules).unwrap_or_default() {
        return Ok(None);
    }
    Ok(Some(ClientCommand::SetStallRules { workspace, pool: spec.name.clone(), rules: Box::new(rules) }))
}
