//! Determines the machine version that each command requires, so that all controllers can read it.

use super::{ClientCommand, ClientCommand as Cmd};
use crate::job::RunSetting;
use crate::version;

impl ClientCommand {
    /// Returns the machine version that a cluster needs for this command: [`version::OLDEST`] if the previous release can
    /// read all of it.
    pub fn since(&self) -> u32 {
        // There is no wildcard, so that each new command needs a decision.
        match self {
            Cmd::Requested(request) => request.command.since(),
            Cmd::SetRun { settings, .. } if settings.iter().any(changes_kept_files) => 8,
            Cmd::SetRun { settings, .. } if settings.iter().any(changes_members) => 8,
            Cmd::SetSecret { is_personal: true, .. } | Cmd::DeleteSecret { is_personal: true, .. } => 8,
            Cmd::SetPoolOptions { options, .. } if options.has_preemption_defaults() => 8,
            Cmd::ChangeTeam(change) if change.max_price.is_some() || change.vm_sizes.is_some() => 8,
            Cmd::Rental(command) => command.since(),
            Cmd::Act(_)
            | Cmd::AddController { .. }
            | Cmd::AddEnvironment { .. }
            | Cmd::AddJoinToken { .. }
            | Cmd::ApplyMachinePool(_)
            | Cmd::ApplyPool(_)
            | Cmd::Asset(_)
            | Cmd::Booking(_)
            | Cmd::Cancel(_)
            | Cmd::ChangeTeam(_)
            | Cmd::ChangeUser(_)
            | Cmd::Configure(_)
            | Cmd::ConfirmProgress { .. }
            | Cmd::DeleteEnvironment { .. }
            | Cmd::DeletePool { .. }
            | Cmd::DeleteRun { .. }
            | Cmd::DeleteSecret { .. }
            | Cmd::DrainNode { .. }
            | Cmd::DrainNodeWithin { .. }
            | Cmd::DrainPool { .. }
            | Cmd::EndAuthorityRenewal { .. }
            | Cmd::EvictNode { .. }
            | Cmd::Hold { .. }
            | Cmd::JoinController { .. }
            | Cmd::JoinMachine(_)
            | Cmd::Keep { .. }
            | Cmd::Kill(_)
            | Cmd::Lend(_)
            | Cmd::LendSparingly(_)
            | Cmd::LimitStorage { .. }
            | Cmd::MachineStopped { .. }
            | Cmd::PrunePool { .. }
            | Cmd::RemoveController { .. }
            | Cmd::RemoveJoinToken { .. }
            | Cmd::RenewAuthority(_)
            | Cmd::ReportAccess(_)
            | Cmd::ReportStorage { .. }
            | Cmd::ResumeNode { .. }
            | Cmd::ResumePool { .. }
            | Cmd::Retry(_)
            | Cmd::RevokeMachine { .. }
            | Cmd::SetDrain(_)
            | Cmd::SetGpuDrain { .. }
            | Cmd::SetPoolOptions { .. }
            | Cmd::SetPoolOrigin { .. }
            | Cmd::SetQuota { .. }
            | Cmd::SetRun { .. }
            | Cmd::SetRunQuota(_)
            | Cmd::SetSecret { .. }
            | Cmd::SetStallRules { .. }
            | Cmd::SetWorkspace { .. }
            | Cmd::Submit(_)
            | Cmd::BareSubmit(_)
            | Cmd::TakeOver
            | Cmd::Track(_)
            | Cmd::Tree(_)
            | Cmd::Webhook(_) => version::OLDEST,
        }
    }
}

fn changes_kept_files(setting: &RunSetting) -> bool {
    matches!(setting, RunSetting::KeepBytes(_) | RunSetting::Scratch(_))
}

fn changes_members(setting: &RunSetting) -> bool {
    matches!(setting, RunSetting::Repair(repair) if repair.members.is_some())
}
