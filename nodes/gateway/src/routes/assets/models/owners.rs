//! Who may change a model. The core knows only the role that all changes need.

use crate::app::App;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::routes::assets::command;
use tidegate_admission::model::{self, AUTHOR, OWNER};
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::state::assets::{Asset, AssetVersion};

async fn read(app: &App, key: &AssetKey) -> ApiResult<Option<Asset>> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    Ok(assets.find(key).filter(|_| key.kind == AssetKind::MODEL).cloned())
}

/// Refuses a change of what is another user's. Comes before each change of an asset that exists.
pub(crate) async fn permit(
    app: &App,
    caller: &Caller,
    key: &AssetKey,
    change: &AssetChange,
) -> ApiResult<()> {
    let Some(model) = read(app, key).await? else { return Ok(()) };
    let (user, owner) = (caller.user(), model::owner(&model));
    let is_operator = app.controller.users().role(user, Some(&key.workspace)) >= Some(AccessRole::Operator);
    if !is_operator
        && owner.is_none_or(|owner| owner != user)
        && let Some(what) = foreign(&model, user, change)
    {
        let (name, owner) = (&key.name, owner.map_or("another user", String::as_str));
        let detail = format!(
            "model {name} belongs to {owner}, and {user} may not {what}; ask its owner, or an `operator` of the workspace"
        );
        return Err(ApiError::new(403, "not-yours", "The model is another user's", detail));
    }
    // The model keeps its owner when its first version goes.
    if matches!(change, AssetChange::Delete { version: Some(_) })
        && !model.labels().contains_key(OWNER)
        && !model.versions().is_empty()
    {
        label(app, caller, key, None, (OWNER, owner.map_or("", String::as_str))).await?;
    }
    Ok(())
}

/// What a change does beyond the user's own versions.
fn foreign(model: &Asset, user: &str, change: &AssetChange) -> Option<String> {
    let is_changed = |version: &AssetVersion| {
        change.version() == Some(version.version.as_str())
            || matches!(change, AssetChange::Move { key, value, others, .. }
                if version.labels.get(key) == Some(value) && others.as_ref() != Some(value))
    };
    match change {
        AssetChange::Rename { .. } => Some("rename it".to_owned()),
        AssetChange::Delete { version: None } => Some("delete it".to_owned()),
        _ => {
            let mut changed = model.versions().iter().filter(|version| is_changed(version));
            let other =
                changed.find(|version| version.labels.get(AUTHOR).is_none_or(|author| author != user))?;
            Some(format!(
                "change or delete version {} of another user, or take its alias or stage",
                other.version
            ))
        }
    }
}

/// Makes the caller the author of a version that has none yet, since `Put` carries no labels.
pub(crate) async fn sign(app: &App, caller: &Caller, key: &AssetKey, version: &str) -> ApiResult<()> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let asset = assets
        .find(key)
        .filter(|_| [AssetKind::MODEL, AssetKind::COMPONENT, AssetKind::DATA].contains(&key.kind));
    if asset.is_some_and(|asset| asset.version(version).is_some_and(|it| !it.labels.contains_key(AUTHOR))) {
        label(app, caller, key, Some(version.to_owned()), (AUTHOR, caller.user())).await?;
    }
    Ok(())
}

async fn label(
    app: &App,
    caller: &Caller,
    key: &AssetKey,
    version: Option<String>,
    (label, user): (&str, &str),
) -> ApiResult<()> {
    let change = AssetChange::Label { version, labels: [(label.to_owned(), Some(user.to_owned()))].into() };
    app.controller.ask_leader(None, command(key.clone(), change).requested_by(caller.requester())).await?;
    Ok(())
}
