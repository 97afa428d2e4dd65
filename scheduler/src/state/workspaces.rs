//! Workspaces, which are tenants with limits on their runs and on their storage.

use super::State;
use crate::command::{Outcome, RunLimits};
use crate::ids::WorkspaceId;
use crate::refusal::Refusal;
use serde::{Deserialize, Serialize};
use tidegate_types::names::check_name;

/// A tenant of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Workspace {
    pub name: Box<str>,
    pub limits: RunLimits,
    /// The number of the workspace's elements that are placed on nodes.
    pub running: u32,
    /// The number of the workspace's runs that have not ended.
    pub open: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageLimit>,
}

/// The limit on how much a workspace may store on the controllers, with its current usage. The core has no access to
/// files, so the server measures them, and refuses requests that would add to a full workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageLimit {
    pub max_bytes: u64,
    /// The number of bytes in use, as last reported by the server.
    pub used_bytes: u64,
}

impl StorageLimit {
    /// Returns `true` if the usage has reached the limit, in which case the workspace accepts no new work.
    pub fn is_reached(self) -> bool {
        self.used_bytes >= self.max_bytes
    }
}

impl Workspace {
    /// Returns how many more of the workspace's elements may run, or `u32::MAX` if there is no limit.
    pub fn room(&self) -> u32 {
        self.limits.max_running.map_or(u32::MAX, |max| max.saturating_sub(self.running))
    }
}

impl State {
    /// Returns the storage limit of `workspace`, or `None` if the workspace has no limit or does not exist.
    pub fn storage_limit(&self, workspace: &str) -> Option<StorageLimit> {
        self.workspace_of(self.workspace(workspace)?)?.storage
    }

    pub(super) fn limit_storage(&mut self, name: &str, max_bytes: Option<u64>) -> Result<Outcome, Refusal> {
        check_name("workspace", name)?;
        let id = self.ensure_workspace(name);
        if let Some(workspace) = self.workspaces.get_mut(&id) {
            let used_bytes = workspace.storage.map_or(0, |limit| limit.used_bytes);
            workspace.storage = max_bytes.map(|max_bytes| StorageLimit { max_bytes, used_bytes });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn note_storage(&mut self, name: &str, bytes: u64) -> Outcome {
        if let Some(limit) =
            self.workspace(name).and_then(|id| self.workspaces.get_mut(&id)?.storage.as_mut())
        {
            limit.used_bytes = bytes;
        }
        Outcome::Done
    }

    /// Returns whether the workspace `id` limits the number of its running elements.
    pub(crate) fn limits_running(&self, id: WorkspaceId) -> bool {
        self.workspace_of(id).is_some_and(|workspace| workspace.limits.max_running.is_some())
    }
}
