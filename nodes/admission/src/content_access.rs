//! Which content a user may read, and name in a job: what the user has uploaded, and what belongs to a workspace in which the
//! user has a role. All other content looks as if it were not stored.

use crate::app::{App, blocking};
use crate::caller::Caller;
use crate::history_view;
use crate::problem::ApiError;
use crate::submission::{content_of_definition, content_of_job};
use std::collections::HashSet;
use tidegate_controller::Uploader;
use tidegate_scheduler::access::{AccessRole, SERVER_USER};
use tidegate_scheduler::version;
use tidegate_store::Digest;

/// Notes that the user has sent the bytes of these blobs: for a workspace, or else for the user alone.
pub(crate) async fn note_upload(
    app: &App,
    caller: &Caller,
    workspace: Option<&str>,
    digests: Vec<Digest>,
) -> Result<(), ApiError> {
    let uploader = match workspace {
        Some(workspace) => of_workspace(app, workspace),
        // This user always owns the cluster.
        None if caller.user() == SERVER_USER => return Ok(()),
        None => of_user(app, caller),
    };
    Ok(app.controller.note_uploads(uploader, digests).await?)
}

/// Those of the digests that the user may not read. The answer does not depend on whether they are stored.
pub(crate) async fn foreign(
    app: &App,
    caller: &Caller,
    digests: &[Digest],
) -> Result<HashSet<Digest>, ApiError> {
    // An owner of the cluster can get the token of any user.
    if digests.is_empty() || app.controller.users().role(caller.user(), None) == Some(AccessRole::Owner) {
        return Ok(HashSet::new());
    }
    let Some(workspaces) = workspaces_of(app, caller).await? else { return Ok(HashSet::new()) };
    let mut uploaders = vec![of_user(app, caller)];
    uploaders.extend(workspaces.iter().map(|workspace| of_workspace(app, workspace)));
    // The cheapest sources come first.
    let (history, of, mut wanted) =
        (app.controller.history().clone(), workspaces.clone(), digests.iter().copied().collect());
    let wanted = blocking(move || {
        history.take_known_content(&of, &mut wanted);
        Ok::<_, ApiError>(wanted)
    });
    let mut wanted = wanted.await?;
    if !wanted.is_empty() {
        wanted = app.controller.not_uploaded_here(uploaders.clone(), wanted).await?;
    }
    if !wanted.is_empty() {
        wanted = not_held(app, workspaces, wanted).await?;
    }
    Ok(app.controller.not_uploaded_elsewhere(&uploaders, wanted).await?)
}

/// The workspaces that the user may read. `None` while controllers that write no receipts may be in the cluster.
async fn workspaces_of(app: &App, caller: &Caller) -> Result<Option<Vec<String>>, ApiError> {
    let roles = app.controller.users().get(caller.user()).map(|user| user.roles.clone()).unwrap_or_default();
    app.read(move |core| {
        let state = core.state();
        let mut names: Vec<String> = roles.workspaces.into_keys().collect();
        if roles.cluster.is_some() {
            names.extend(state.workspaces().map(|workspace| workspace.name.to_string()));
        }
        (state.version() >= version::CONTENT_OF_WORKSPACES).then_some(names)
    })
    .await
}

/// Those of `wanted` that no run or environment of the workspaces names or has produced.
async fn not_held(
    app: &App,
    workspaces: Vec<String>,
    mut wanted: HashSet<Digest>,
) -> Result<HashSet<Digest>, ApiError> {
    let environments = app.read(|core| core.state().environments().clone()).await?;
    history_view::query(app, move |history| {
        let mut named = Vec::new();
        for workspace in &workspaces {
            let versions = environments.of(workspace).flat_map(|(_, known)| known.versions());
            let contents = versions.flat_map(|version| content_of_definition(&version.definition));
            named.extend(contents.map(|content| (workspace.clone(), content)));
        }
        history.take_held_content(&workspaces, named, content_of_job, &mut wanted)?;
        Ok(wanted)
    })
    .await
}

fn of_workspace(app: &App, workspace: &str) -> Uploader {
    app.controller.uploader(&format!("workspace {workspace}"))
}

/// A later user of the same name is another one.
fn of_user(app: &App, caller: &Caller) -> Uploader {
    let created = app.controller.users().get(caller.user()).map_or(0, |user| user.created.0);
    app.controller.uploader(&format!("user {} {created}", caller.user()))
}
