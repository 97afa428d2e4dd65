//! Determines the machine version that each command requires, so that all controllers can read it.

use super::{ClientCommand, PoolSettings, QueueOrder, RentalCommand, TreeCommand};
use crate::access::{Act, UserChange};
use crate::job::{Job, JobSettings, RunSetting, StatedSettings};
use crate::machine::Admits;
use crate::policy::Backfill;
use crate::version;

impl ClientCommand {
    /// Returns the first machine version in which all controllers can read this command.
    pub fn since(&self) -> u32 {
        match self.find_pool_settings() {
            Some(pool) if pool.policy.backfill == Backfill::Predicted => version::YIELDING,
            Some(pool) if pool.order == QueueOrder::People => version::SHARED_POOLS,
            _ => self.find_version_of_variant(),
        }
    }

    fn find_pool_settings(&self) -> Option<&PoolSettings> {
        if let ClientCommand::Rental(command) = self
            && let RentalCommand::ApplyPool { settings, .. } = &**command
        {
            return Some(settings);
        }
        let (ClientCommand::ApplyPool(settings) | ClientCommand::ApplyMachinePool(settings)) = self else {
            return None;
        };
        Some(settings)
    }

    /// Removes the job settings that matter only to the quota, defaults, bookings and yields of machine version 5.
    /// Those features do not exist in earlier versions, so there the job means the same without the settings.
    pub(crate) fn drop_sharing_hints(&mut self) {
        let drop_hints = |job: &mut Job| {
            job.settings.is_session = false;
            job.settings.is_service = false;
            job.settings.stated = StatedSettings::default();
        };
        if let ClientCommand::Requested(request) = self {
            request.command.drop_sharing_hints();
        } else if let ClientCommand::SubmitJob(job) = self {
            drop_hints(job);
        } else if let ClientCommand::Tree(command) = self
            && let TreeCommand::Step { job, .. } = &mut **command
        {
            drop_hints(job);
        }
    }

    fn find_version_of_variant(&self) -> u32 {
        match self {
            ClientCommand::SetRunQuota(_) | ClientCommand::ChangeTeam(_) => version::SHARED_POOLS,
            ClientCommand::SetGpuDrain { .. } => version::GPU_RECORDS,
            ClientCommand::Booking(_) => version::BOOKINGS,
            ClientCommand::ConfirmProgress { .. } => version::YIELDING,
            ClientCommand::Submit(_)
            | ClientCommand::Cancel(_)
            | ClientCommand::Retry(_)
            | ClientCommand::ApplyPool(_)
            | ClientCommand::DeletePool { .. }
            | ClientCommand::AddController { .. }
            | ClientCommand::RemoveController { .. }
            | ClientCommand::SetWorkspace { .. }
            | ClientCommand::EvictNode { .. }
            | ClientCommand::SetQuota { .. } => version::FIRST,
            ClientCommand::SubmitJob(job) => job_since(&job.settings),
            ClientCommand::SetStallRules { .. } => version::STALLS,
            ClientCommand::SetPoolOptions { .. } => version::POOL_OPTIONS,
            ClientCommand::Tree(command) => find_tree_version(command),
            ClientCommand::Lend(_) => version::LOANS,
            ClientCommand::SetRun { settings, .. } => {
                settings.iter().map(setting_min_version).fold(version::HOLD_AND_DRAIN, u32::max)
            }
            ClientCommand::Keep { .. } => version::JOB_SETTINGS,
            ClientCommand::Hold { .. }
            | ClientCommand::DeleteRun { .. }
            | ClientCommand::DrainNode { .. }
            | ClientCommand::ResumeNode { .. }
            | ClientCommand::DrainPool { .. }
            | ClientCommand::ResumePool { .. } => version::HOLD_AND_DRAIN,
            ClientCommand::SetSecret { .. } | ClientCommand::DeleteSecret { .. } => version::SECRETS,
            ClientCommand::AddEnvironment { .. } | ClientCommand::DeleteEnvironment { .. } => {
                version::ENVIRONMENTS
            }
            ClientCommand::Asset(command) => command.key.kind.since.max(version::ASSETS),
            ClientCommand::Rental(command) if command.sets_cap() => version::SPENDING_CAPS,
            ClientCommand::Rental(_) | ClientCommand::Act(Act::DeleteVms { .. }) => version::RENTALS,
            ClientCommand::DrainNodeWithin { .. } => version::DRAIN_DEADLINES,
            ClientCommand::ApplyMachinePool(settings) if !settings.has_size() => version::UNEQUAL_MACHINES,
            ClientCommand::SetPoolOrigin { .. } => version::POOL_ORIGINS,
            ClientCommand::SetDrain(_) => version::STORED_DRAINS,
            ClientCommand::Configure(_) => version::CONFIGURATION,
            ClientCommand::Webhook(_) => version::WEBHOOKS,
            ClientCommand::ReportAccess(_) => version::ACCESS_REPORTS,
            ClientCommand::LimitStorage { .. } | ClientCommand::ReportStorage { .. } => {
                version::STORAGE_LIMITS
            }
            ClientCommand::Track(_) => version::TRACKING,
            ClientCommand::AddJoinToken { token, .. } if matches!(token.admits, Admits::Successor { .. }) => {
                version::SUCCESSOR_TOKENS
            }
            ClientCommand::ApplyMachinePool(_)
            | ClientCommand::AddJoinToken { .. }
            | ClientCommand::RemoveJoinToken { .. }
            | ClientCommand::JoinMachine(_)
            | ClientCommand::JoinController { .. }
            | ClientCommand::RevokeMachine { .. } => version::MACHINES,
            ClientCommand::MachineStopped { .. } => version::STOPPED_MACHINES,
            ClientCommand::TakeOver | ClientCommand::Act(Act::CreateBackup) => version::BACKUPS,
            // All controllers must also be able to read the wrapped command.
            ClientCommand::Requested(request) => request.command.since().max(version::USERS),
            ClientCommand::ChangeUser(change) => user_change_since(change),
            ClientCommand::Act(_) => version::USERS,
            ClientCommand::RenewAuthority(_) | ClientCommand::EndAuthorityRenewal { .. } => {
                version::AUTHORITY_RENEWAL
            }
        }
    }
}

fn find_tree_version(command: &TreeCommand) -> u32 {
    let TreeCommand::Step { job, .. } = command else { return version::TREES };
    if job.settings.elasticity.is_some() {
        version::ELASTIC_RUNS
    } else if job.settings.machines.is_empty() {
        version::TREES
    } else {
        version::MACHINE_CHOICES
    }
}

fn job_since(settings: &JobSettings) -> u32 {
    let has_hints = settings.is_session || settings.stated != StatedSettings::default();
    let features = [
        (has_hints || settings.class.is_some(), version::SHARED_POOLS),
        (!settings.gpus.is_empty(), version::GPU_RECORDS),
        (settings.begin.is_some() || settings.crosses_bookings.is_some(), version::BOOKINGS),
        (settings.is_service, version::YIELDING),
        (settings.elasticity.is_some(), version::ELASTIC_RUNS),
        (!settings.machines.is_empty() || !settings.milestones.is_empty(), version::MACHINE_CHOICES),
        (!settings.matching_pools.is_empty(), version::HOME_POOLS),
        (settings.stall_rules.is_some(), version::STALLS),
        (settings.spread.is_some(), version::NODE_SPREAD),
        (settings.least_machine.is_some(), version::LEAST_MACHINES),
        (!settings.other_accounts.is_empty(), version::SERVERLESS_ACCOUNTS),
        (!settings.tree.is_empty(), version::TREES),
        (!settings.locality.is_empty(), version::LOCALITY),
        (settings.starts_held, version::SUBMIT_HELD),
        (!settings.attempts.is_empty(), version::ATTEMPT_SETTINGS),
    ];
    features
        .into_iter()
        .filter_map(|(is_used, since)| is_used.then_some(since))
        .fold(version::JOB_SETTINGS, u32::max)
}

fn user_change_since(change: &UserChange) -> u32 {
    match change {
        UserChange::AddToken { .. } | UserChange::RevokeToken { .. } => version::NAMED_TOKENS,
        UserChange::SignIn(_) | UserChange::RenewSignIn { .. } | UserChange::SetGroupRights { .. } => {
            version::SIGN_INS
        }
        UserChange::Add { lifetime: Some(_), .. } | UserChange::SetToken { lifetime: Some(_), .. } => {
            version::TOKEN_EXPIRY
        }
        UserChange::Add { .. }
        | UserChange::SetToken { .. }
        | UserChange::SetRole { .. }
        | UserChange::SetRate { .. }
        | UserChange::SetUnixUser { .. }
        | UserChange::Remove { .. }
        | UserChange::RevokeServerToken { .. } => version::USERS,
    }
}

fn setting_min_version(setting: &RunSetting) -> u32 {
    match setting {
        RunSetting::Priority(_)
        | RunSetting::Team(_)
        | RunSetting::ExpectedTime(_)
        | RunSetting::MaxConcurrent(_) => version::HOLD_AND_DRAIN,
        RunSetting::TimeLimit(_) => version::ATTEMPT_SETTINGS,
        RunSetting::Resume { .. } => version::LASTING_CHECKPOINTS,
    }
}
