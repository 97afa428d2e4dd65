//! Decides which content a user may read, and name in a job: what the user has uploaded, and what belongs to a
//! workspace in which the user has a role. All other content looks as if it were not stored. The token of a run reaches
//! only the content of the run's workspace. The files of sessions and homes, and the credentials that a run
//! has written, are private to their owner and the operators.

use crate::admission::{Admission, run_blocking};
use crate::assets::environment::check_environment;
use crate::error::AdmissionError;
use crate::reference::{ContentReference, content_of_job, list_shared_content, parse_session};
use crate::request_scope::RequestScope;
use std::collections::HashSet;
use tidegate_controller::{Stopping, Uploader};
use tidegate_history::{ContentRules, HeldContent};
use tidegate_scheduler::access::{AccessRole, SERVER_USER, principal};
use tidegate_scheduler::asset::{AssetKind, KeptBlob};
use tidegate_scheduler::state::assets::AssetVersion;
use tidegate_scheduler::state::users::Users;
use tidegate_store::Digest;

impl Admission {
    /// Records that `user` has uploaded the blobs `digests`: for a workspace, or else for the user alone.
    pub async fn note_upload(
        &self,
        user: &str,
        workspace: Option<&str>,
        digests: Vec<Digest>,
    ) -> Result<(), AdmissionError> {
        let uploader = match workspace.or(run_workspace().as_deref()) {
            Some(workspace) => self.workspace_uploader(workspace),
            // The server's user is always a cluster owner and can read every blob, so its uploads need no record.
            None if user == SERVER_USER => return Ok(()),
            None => self.user_uploader(user),
        };
        Ok(self.controller.note_uploads(uploader, digests).await?)
    }

    /// Lets `user`, and no other reader of `workspace`, fetch the blobs `digests` for as long as an upload would.
    pub async fn note_private_access(
        &self,
        user: &str,
        workspace: &str,
        digests: Vec<Digest>,
    ) -> Result<(), AdmissionError> {
        Ok(self.controller.note_uploads(self.private_uploader(user, workspace), digests).await?)
    }

    /// Returns those of `digests` that `user` may not read. The result does not depend on whether they are stored.
    pub async fn find_unreadable(
        &self,
        user: &str,
        digests: &[Digest],
    ) -> Result<HashSet<Digest>, AdmissionError> {
        let of_run = run_workspace();
        // A cluster owner may read every blob, since an owner can get any user's token anyway.
        let reads_all =
            of_run.is_none() && self.controller.users().role(user, None) == Some(AccessRole::Owner);
        if digests.is_empty() || reads_all {
            return Ok(HashSet::new());
        }
        let mut workspaces = self.list_readable_workspaces(user).await?;
        let mut uploaders = Vec::new();
        match of_run {
            Some(workspace) => workspaces = vec![workspace],
            None => uploaders.push(self.user_uploader(user)),
        }
        uploaders.extend(workspaces.iter().map(|workspace| self.workspace_uploader(workspace)));
        uploaders.extend(workspaces.iter().map(|workspace| self.private_uploader(user, workspace)));
        // Check the cheapest sources first.
        let history = self.controller.history().clone();
        let readable = workspaces.clone();
        let mut wanted = digests.iter().copied().collect();
        let wanted = run_blocking(move || {
            history.take_known_content(&readable, &mut wanted);
            Ok(wanted)
        });
        let mut wanted = wanted.await?;
        if !wanted.is_empty() {
            wanted = self.controller.not_uploaded_here(uploaders.clone(), wanted).await?;
        }
        if !wanted.is_empty() {
            wanted = self.not_held(user, workspaces, wanted).await?;
        }
        Ok(self.controller.not_uploaded_elsewhere(&uploaders, wanted).await?)
    }

    /// Returns the workspaces that `user` may read.
    async fn list_readable_workspaces(&self, user: &str) -> Result<Vec<String>, Stopping> {
        let roles = self.controller.users().roles(user);
        self.controller
            .read(move |core| {
                let state = core.state();
                let mut names: Vec<String> = roles.workspaces.into_keys().collect();
                if roles.cluster.is_some() {
                    names.extend(state.workspaces().map(|workspace| workspace.name.to_string()));
                }
                names
            })
            .await
    }

    /// Returns those of `wanted` that no run or asset of `workspaces` names or has produced, as far as `user` may know.
    async fn not_held(
        &self,
        user: &str,
        workspaces: Vec<String>,
        mut wanted: HashSet<Digest>,
    ) -> Result<HashSet<Digest>, AdmissionError> {
        let state = self.controller.read(|core| core.state().fork()).await?;
        let user = user.to_owned();
        let readable = workspaces.clone();
        let code_times = self.controller.read(move |core| {
            let state = core.state();
            let held = state.code_times().filter_map(|(run, blob)| {
                let workspace = state.workspace_name(state.run(run)?.workspace);
                readable
                    .iter()
                    .any(|name| name == workspace)
                    .then(|| (workspace.to_owned(), HeldContent::File(blob.into())))
            });
            held.collect()
        });
        let mut named: Vec<(String, HeldContent)> = code_times.await?;
        let history = self.controller.complete_history().await?;
        run_blocking(move || {
            let shared = state.assets().iter().filter(|(key, _)| !key.kind.properties().is_private);
            for (key, asset) in shared.filter(|(key, _)| workspaces.contains(&key.workspace)) {
                let contents =
                    asset.versions().iter().flat_map(|version| content_of_version(key.kind, version));
                named.extend(contents.map(|content| (key.workspace.clone(), content)));
            }
            let may_read = |id| {
                let Some(run) = state.run(id) else { return false };
                let workspace = state.workspace_name(run.workspace);
                workspaces.iter().any(|name| name == workspace)
                    && may_read_private(state.users(), &user, workspace, state.owner(id))
            };
            let rules = ContentRules {
                of_job: content_of_job,
                shared_of_job: list_shared_content,
                is_session: |job| parse_session(job).is_some(),
                may_read: &may_read,
            };
            history.take_held_content(&workspaces, named, rules, &mut wanted)?;
            Ok(wanted)
        })
        .await
    }

    fn workspace_uploader(&self, workspace: &str) -> Uploader {
        self.controller.uploader(&format!("workspace {workspace}"))
    }

    /// Returns the identity under which the uploads of `user` are recorded. It includes the account's creation time,
    /// which keeps a new user from inheriting the uploads of a deleted user of the same name.
    fn user_uploader(&self, user: &str) -> Uploader {
        let created = self.controller.users().account(user).map_or(0, |user| user.created.0);
        self.controller.uploader(&format!("user {user} {created}"))
    }

    /// Returns the identity under which `user` has private files of `workspace`. Unlike that of the user alone, it also
    /// serves the user's runs there, and ends with the user's role.
    fn private_uploader(&self, user: &str, workspace: &str) -> Uploader {
        let created = self.controller.users().account(user).map_or(0, |user| user.created.0);
        self.controller.uploader(&format!("private {user} {created} {workspace}"))
    }
}

/// Returns `true` if `user` may have the files of the sessions and the home of `owner` in `workspace`.
pub fn may_read_private(users: &Users, user: &str, workspace: &str, owner: &str) -> bool {
    principal::covers(user, owner) || users.role(user, Some(workspace)) >= Some(AccessRole::Operator)
}

/// Returns the workspace of the run whose token the current request carries, or `None` if it carries no run's token.
/// The router has checked the role of the run's owner there.
fn run_workspace() -> Option<String> {
    RequestScope::current()?.run_workspace
}

/// Returns the content that was checked when `version` of an asset was admitted.
pub fn content_of_version(kind: AssetKind, version: &AssetVersion) -> Vec<HeldContent> {
    // Environments stored under state machine version 2 have no blob list, so derive it from the definition.
    if kind.is_in_version_2() && version.blobs.is_empty() {
        let checked =
            serde_json::from_slice(&version.definition).ok().and_then(|text| check_environment(&text).ok());
        return checked
            .iter()
            .flat_map(|checked| &checked.references)
            .map(ContentReference::content)
            .collect();
    }
    let held = |blob: &KeptBlob| match *blob {
        KeptBlob::File(content) => HeldContent::File(content.into()),
        KeptBlob::Folder(content) => HeldContent::Folder(content.into()),
    };
    version.blobs.iter().map(held).collect()
}
