//! Determines the machine version that each command requires, so that all controllers can read it.

use super::{ClientCommand, ClientCommand as Cmd, PoolSettings, QueueOrder, RentalCommand, TreeCommand};
use crate::access::{Act, UserChange};
use crate::booking::BookingCommand;
use crate::job::{Job, JobSettings, ResumeFrom, RunSetting, StatedSettings};
use crate::machine::Admits;
use crate::policy::{Backfill, PoolOptions};
use crate::run_quota::{QuotaUnit, TeamChange};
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
            Cmd::SetRunQuota(change) if change.key.scope.needs_partitions() => version::PARTITIONS,
            Cmd::SetRunQuota(change) => find_quota_version(&change.key.scope.unit),
            Cmd::ChangeTeam(change) => find_team_version(change),
            Cmd::SetGpuDrain { .. } => version::GPU_RECORDS,
            Cmd::Booking(command) => find_booking_version(command),
            Cmd::ConfirmProgress { .. } => version::YIELDING,
            Cmd::Submit(_)
            | Cmd::Cancel(_)
            | Cmd::Retry(_)
            | Cmd::ApplyPool(_)
            | Cmd::DeletePool { .. }
            | Cmd::AddController { .. }
            | Cmd::RemoveController { .. }
            | Cmd::SetWorkspace { .. }
            | Cmd::EvictNode { .. }
            | Cmd::SetQuota { .. } => version::FIRST,
            Cmd::SubmitJob(job) => job_since(&job.settings),
            Cmd::SetStallRules { .. } => version::STALLS,
            Cmd::SetPoolOptions { options, .. } => find_options_version(options),
            Cmd::Tree(command) => find_tree_version(command),
            Cmd::Lend(_) => version::LOANS,
            Cmd::LendSparingly(_) => version::SPARING_LOANS,
            Cmd::Kill(_) => version::HELD_LIMITS,
            Cmd::SetRun { settings, .. } => {
                settings.iter().map(setting_min_version).fold(version::HOLD_AND_DRAIN, u32::max)
            }
            Cmd::Keep { .. } => version::JOB_SETTINGS,
            Cmd::Hold { .. }
            | Cmd::DeleteRun { .. }
            | Cmd::DrainNode { .. }
            | Cmd::ResumeNode { .. }
            | Cmd::DrainPool { .. }
            | Cmd::ResumePool { .. } => version::HOLD_AND_DRAIN,
            Cmd::SetSecret { .. } | Cmd::DeleteSecret { .. } => version::SECRETS,
            Cmd::AddEnvironment { .. } | Cmd::DeleteEnvironment { .. } => version::ENVIRONMENTS,
            Cmd::Asset(command) => command.key.kind.since.max(version::ASSETS),
            Cmd::Rental(command) if command.sets_cap() => version::SPENDING_CAPS,
            Cmd::Rental(_) | Cmd::Act(Act::DeleteVms { .. }) => version::RENTALS,
            Cmd::DrainNodeWithin { .. } => version::DRAIN_DEADLINES,
            Cmd::ApplyMachinePool(settings) if !settings.has_size() => version::UNEQUAL_MACHINES,
            Cmd::SetPoolOrigin { .. } => version::POOL_ORIGINS,
            Cmd::PrunePool { .. } => version::REVERSIBLE_POLICIES,
            Cmd::SetDrain(_) => version::STORED_DRAINS,
            Cmd::Configure(_) => version::CONFIGURATION,
            Cmd::Webhook(command) => command.find_version(),
            Cmd::ReportAccess(_) => version::ACCESS_REPORTS,
            Cmd::LimitStorage { .. } | Cmd::ReportStorage { .. } => version::STORAGE_LIMITS,
            Cmd::Track(_) => version::TRACKING,
            Cmd::AddJoinToken { token, .. } if matches!(token.admits, Admits::Successor { .. }) => {
                version::SUCCESSOR_TOKENS
            }
            Cmd::ApplyMachinePool(_)
            | Cmd::AddJoinToken { .. }
            | Cmd::RemoveJoinToken { .. }
            | Cmd::JoinMachine(_)
            | Cmd::JoinController { .. }
            | Cmd::RevokeMachine { .. } => version::MACHINES,
            Cmd::MachineStopped { .. } => version::STOPPED_MACHINES,
            Cmd::TakeOver | Cmd::Act(Act::CreateBackup) => version::BACKUPS,
            // All controllers must also be able to read the wrapped command.
            Cmd::Requested(request) => request.command.since().max(version::USERS),
            Cmd::ChangeUser(change) => user_change_since(change),
            Cmd::Act(_) => version::USERS,
            Cmd::RenewAuthority(_) | Cmd::EndAuthorityRenewal { .. } => version::AUTHORITY_RENEWAL,
        }
    }
}

fn find_quota_version(unit: &QuotaUnit) -> u32 {
    if *unit == QuotaUnit::MemoryGib { version::HELD_LIMITS } else { version::SHARED_POOLS }
}

fn find_team_version(change: &TeamChange) -> u32 {
    let keeps_defaults = change.default_for.is_empty() && change.not_default_for.is_empty();
    if keeps_defaults { version::SHARED_POOLS } else { version::HELD_LIMITS }
}

fn find_booking_version(command: &BookingCommand) -> u32 {
    match command {
        BookingCommand::Put(booking) if booking.gpus_per_user.is_some() => version::HELD_LIMITS,
        BookingCommand::Put(booking) if booking.is_personal => version::PERSONAL_BOOKINGS,
        _ => version::BOOKINGS,
    }
}

fn find_options_version(options: &PoolOptions) -> u32 {
    if options.needs_partitions() {
        version::PARTITIONS
    } else if options.needs_device_guarantees() {
        version::DEVICE_GUARANTEES
    } else if options.needs_held_limits() {
        version::HELD_LIMITS
    } else if options.personal_bookings.is_some() {
        version::PERSONAL_BOOKINGS
    } else if options.slurm != Default::default() {
        version::SLURM_LABS
    } else if options.short_first {
        version::SHORT_FIRST
    } else {
        version::POOL_OPTIONS
    }
}

fn find_tree_version(command: &TreeCommand) -> u32 {
    let TreeCommand::Step { job, .. } = command else { return version::TREES };
    if job.settings.partitions.is_some() {
        version::PARTITIONS
    } else if job.settings.min_agent_protocol != 0 {
        version::AGENT_PROTOCOLS
    } else if job.settings.starts_once {
        version::SLURM_LABS
    } else if job.settings.elasticity.is_some() {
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
        (settings.starts_once, version::SLURM_LABS),
        (settings.notifications.is_some(), version::NOTIFICATIONS),
        (settings.min_agent_protocol != 0, version::AGENT_PROTOCOLS),
        (settings.partitions.is_some(), version::PARTITIONS),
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
        UserChange::SignOut { .. } | UserChange::UseLink { .. } => version::SIGN_OUTS,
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
        RunSetting::Repair(repair) if repair.partitions.is_some() => version::PARTITIONS,
        RunSetting::Repair(_) => version::SLURM_LABS,
        RunSetting::Resume { from: ResumeFrom::Save(_), .. } => version::SAVES,
        RunSetting::Resume { .. } => version::LASTING_CHECKPOINTS,
    }
}
