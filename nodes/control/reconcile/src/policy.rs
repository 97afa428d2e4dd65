//! What a policy consists of, and what applying one changes.
//!
//! A policy is first applied to a fork of the state. The differences are those between the exports of the state and of
//! the fork, so they cover every key that is exported, however a file spells it.

mod losses;
pub mod objects;
pub(crate) mod outcomes;
pub mod report;

use objects::{PolicyObject, find_pool};
use outcomes::list_machines;
use tidegate_scheduler::State;
use tidegate_scheduler::access::UserChange;
use tidegate_scheduler::booking::BookingCommand;
use tidegate_scheduler::command::{ClientCommand, RunLimits};
use tidegate_scheduler::run_quota::{RunQuotaChange, TeamChange};

/// A policy that has been applied to a fork of the state.
pub struct PolicyPlan {
    pub before: State,
    pub after: State,
    /// The steps in the order in which they succeeded. One that changes nothing has no commands.
    pub steps: Vec<PolicyStep>,
    /// The owners of the cluster who can sign in afterwards.
    pub owners: Vec<String>,
}

impl PolicyPlan {
    fn changes_nothing(&self) -> bool {
        self.steps.iter().all(|step| step.commands.is_empty())
    }
}

/// The commands that bring one object to the state that a policy asks for.
pub struct PolicyStep {
    pub object: PolicyObject,
    /// The index of the item, or `None` for a deletion.
    pub item: Option<usize>,
    pub commands: Vec<ClientCommand>,
    pub warnings: Vec<String>,
    pub is_skipped: bool,
}

impl PolicyStep {
    pub fn new(object: PolicyObject, commands: Vec<ClientCommand>) -> PolicyStep {
        PolicyStep { object, item: None, commands, warnings: Vec::new(), is_skipped: false }
    }

    pub fn skip(object: PolicyObject, reason: String) -> PolicyStep {
        PolicyStep { warnings: vec![reason], is_skipped: true, ..PolicyStep::new(object, Vec::new()) }
    }

    pub fn delete(state: &State, object: PolicyObject) -> PolicyStep {
        let command = match object.clone() {
            PolicyObject::Workspace(name) => return PolicyStep::limit(name, RunLimits::default(), None),
            PolicyObject::User(name) => ClientCommand::ChangeUser(UserChange::Remove { name }),
            PolicyObject::VmQuota(key) => ClientCommand::SetQuota { key, allowance: None },
            PolicyObject::Role(workspace, name) => ClientCommand::ChangeUser(UserChange::SetRole {
                name,
                workspace: Some(workspace),
                role: None,
            }),
            PolicyObject::Pool(workspace, pool) => match find_pool(state, &workspace, &pool) {
                Some((id, _)) if state.machines().has_pool(id) && !list_machines(state, id).is_empty() => {
                    ClientCommand::PrunePool { workspace, pool }
                }
                _ => ClientCommand::DeletePool { workspace, pool, force: false },
            },
            PolicyObject::Team(workspace, name) => {
                let mut change = TeamChange::new(workspace, name);
                change.deletes = true;
                ClientCommand::ChangeTeam(Box::new(change))
            }
            PolicyObject::Quota(key) => ClientCommand::SetRunQuota(Box::new(RunQuotaChange::new(key, None))),
            PolicyObject::Booking(workspace, name) => {
                ClientCommand::Booking(Box::new(BookingCommand::Delete { workspace, name }))
            }
        };
        PolicyStep::new(object, vec![command])
    }

    pub fn limit(workspace: String, limits: RunLimits, max_bytes: Option<u64>) -> PolicyStep {
        let commands = vec![
            ClientCommand::SetWorkspace { workspace: workspace.clone(), limits },
            ClientCommand::LimitStorage { workspace: workspace.clone(), max_bytes },
        ];
        PolicyStep::new(PolicyObject::Workspace(workspace), commands)
    }
}
