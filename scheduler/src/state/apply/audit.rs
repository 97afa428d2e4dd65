//! Describes changes for the audit log.

use super::{ApplyContext, IndexUpdate, State};
use crate::access::{AccessRole, Act, GroupRights, Requester, Roles, SERVER_USER, UserChange};
use crate::allowance::Allowance;
use crate::booking::BookingCommand;
use crate::command::{
    AssetChange, AssetCommand, ClientCommand, ConfigCommand, Outcome, RentalCommand, RunLimits,
};
use crate::event::What;
use crate::ids::{ContentId, NodeId};
use crate::job::RunSetting;
use crate::machine::{Admits, JoinToken};
use crate::refusal::Refusal;
use crate::run_quota::TeamChange;
use crate::state::migration;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The description of a change in the audit log.
#[derive(Clone)]
pub(super) struct Description {
    action: String,
    workspace: Option<String>,
    target: String,
}

impl Description {
    fn within(self, workspace: Option<&str>) -> Description {
        Description { workspace: workspace.map(str::to_owned), ..self }
    }

    fn with(self, values: &str) -> Description {
        let separator = if self.target.is_empty() { "" } else { ": " };
        Description { target: format!("{}{separator}{values}", self.target), ..self }
    }

    fn with_join_token(self, token: Option<&JoinToken>) -> Description {
        match token.map(|token| &token.admits) {
            Some(Admits::Workers { workspace, pool, .. }) => {
                self.within(Some(workspace)).with(&format!("pool {pool}"))
            }
            Some(Admits::Controllers { .. }) => self.with("controllers"),
            Some(Admits::Successor { of }) => self.with(&format!("successor of {of}")),
            None => self,
        }
    }
}

/// Adds a change to the audit log, if it changed something.
pub(super) fn note(
    by: &Requester,
    described: Vec<Description>,
    outcome: &Outcome,
    context: &mut ApplyContext<'_>,
) {
    let was_known = matches!(
        outcome,
        Outcome::Submitted { known: true, .. }
            | Outcome::Asset { known: true, .. }
            | Outcome::Environment { known: true, .. }
    );
    if was_known {
        return;
    }

    for Description { action, workspace, target } in described {
        let user = by.user.clone();
        let from = by.from.clone();
        context.event(What::Requested { user, from, action, workspace, target });
    }
}

impl State {
    /// Returns the audit log entries for `command`, which must not have been applied yet.
    pub(super) fn describe(&self, command: &ClientCommand) -> Vec<Description> {
        let plain = summary(command);

        // Details are omitted until every controller writes them, so that all histories stay identical.
        if !self.has_reached(migration::AUDIT_DETAILS) {
            return vec![plain];
        }
        if let ClientCommand::ChangeUser(change) = command {
            return self.describe_in_each_scope(change, plain);
        }
        vec![self.add_details(command, plain)]
    }

    /// Adds to `plain` the workspace that the command concerns and the values that it sets.
    /// `plain` is the command's description by action and target alone. Commands with nothing to add return it unchanged.
    fn add_details(&self, command: &ClientCommand, plain: Description) -> Description {
        match command {
            ClientCommand::EvictNode { node, .. }
            | ClientCommand::DrainNode { node, .. }
            | ClientCommand::DrainNodeWithin { node, .. }
            | ClientCommand::SetGpuDrain { node, .. }
            | ClientCommand::ResumeNode { node }
            | ClientCommand::MachineStopped { node }
            | ClientCommand::RevokeMachine { node } => plain.within(self.workspace_of_node(*node)),
            ClientCommand::AddJoinToken { token, .. } => plain.with_join_token(Some(token)),
            ClientCommand::RemoveJoinToken { id } => plain.with_join_token(self.machines.token(id)),
            ClientCommand::SetQuota { key, allowance } => plain
                .within(key.workspace.as_deref())
                .with(&or_none(allowance.as_ref().map(allowance_values))),
            ClientCommand::SetRunQuota(change) => plain
                .within(change.key.scope.workspace.as_deref())
                .with(&or_none(change.allowance.as_ref().map(format_run_allowance))),
            ClientCommand::ChangeTeam(change) if change.deletes => plain,
            ClientCommand::ChangeTeam(change) => plain.with(&format_team_change(change)),
            ClientCommand::SetWorkspace { limits, .. } => plain.with(&format_run_limits(*limits)),
            ClientCommand::SetRun { settings, .. } => plain.with(&format_settings(settings)),
            ClientCommand::Submit(_)
            | ClientCommand::BareSubmit(_)
            | ClientCommand::Cancel(_)
            | ClientCommand::Kill(_)
            | ClientCommand::Retry(_)
            | ClientCommand::Keep { .. }
            | ClientCommand::Hold { .. }
            | ClientCommand::DeleteRun { .. }
            | ClientCommand::ApplyPool(_)
            | ClientCommand::ApplyMachinePool(_)
            | ClientCommand::DeletePool { .. }
            | ClientCommand::DrainPool { .. }
            | ClientCommand::ResumePool { .. }
            | ClientCommand::SetSecret { .. }
            | ClientCommand::DeleteSecret { .. }
            | ClientCommand::Asset(_)
            | ClientCommand::Rental(_)
            | ClientCommand::Configure(_)
            | ClientCommand::Webhook(_)
            | ClientCommand::ReportAccess(_)
            | ClientCommand::LimitStorage { .. }
            | ClientCommand::ReportStorage { .. }
            | ClientCommand::Track(_)
            | ClientCommand::Tree(_)
            | ClientCommand::Lend(_)
            | ClientCommand::LendSparingly(_)
            | ClientCommand::Booking(_)
            | ClientCommand::ConfirmProgress { .. }
            | ClientCommand::AddEnvironment { .. }
            | ClientCommand::DeleteEnvironment { .. }
            | ClientCommand::AddController { .. }
            | ClientCommand::JoinController { .. }
            | ClientCommand::RemoveController { .. }
            | ClientCommand::TakeOver
            | ClientCommand::SetDrain(_)
            | ClientCommand::SetPoolOrigin { .. }
            | ClientCommand::PrunePool { .. }
            | ClientCommand::SetStallRules { .. }
            | ClientCommand::SetPoolOptions { .. }
            | ClientCommand::JoinMachine(_)
            | ClientCommand::RenewAuthority(_)
            | ClientCommand::EndAuthorityRenewal { .. }
            | ClientCommand::ChangeUser(_)
            | ClientCommand::Act(_)
            | ClientCommand::Requested(_) => plain,
        }
    }

    /// Returns one description of a user change for each scope in which the user has a role, because the change
    /// concerns each of those workspaces and belongs in the log of each.
    /// A scope is a workspace, or `None` for the cluster. `plain` describes the change without regard to scopes.
    fn describe_in_each_scope(&self, change: &UserChange, plain: Description) -> Vec<Description> {
        let name = change.name();
        let described: Vec<Description> = match change {
            // `plain` is enough for these: a role names its own workspace, and a renewal changes no role.
            UserChange::SetRole { .. } | UserChange::RenewSignIn { .. } => Vec::new(),
            UserChange::SignIn(new) => self.describe_group_rights(name, &new.rights, &plain),
            UserChange::SetGroupRights { rights, .. } => self.describe_group_rights(name, rights, &plain),
            // The log of each scope shows only the new user's role in that scope.
            UserChange::Add { roles, unix_user, .. } => {
                let in_scope = |scope: Option<&str>| {
                    let role = match scope {
                        Some(workspace) => roles.workspaces.get(workspace).copied(),
                        None => roles.cluster,
                    };
                    let mut role_in_scope = Roles::default();
                    role_in_scope.set(scope, role);

                    let unix_user = unix_user.as_ref().map(|name| format!(", Unix user {name}"));
                    let target = format!("{name}: {role_in_scope}{}", unix_user.unwrap_or_default());
                    Description { action: plain.action.clone(), workspace: scope.map(str::to_owned), target }
                };
                roles.scopes().map(in_scope).collect()
            }
            UserChange::SetToken { .. }
            | UserChange::SetRate { .. }
            | UserChange::SetUnixUser { .. }
            | UserChange::AddToken { .. }
            | UserChange::RevokeToken { .. }
            | UserChange::SignOut { .. }
            | UserChange::UseLink { .. }
            | UserChange::Remove { .. }
            | UserChange::RevokeServerToken { .. } => {
                let scopes = self.users.get(name).into_iter().flat_map(|user| user.roles.scopes());
                scopes.map(|scope| plain.clone().within(scope)).collect()
            }
        };

        // A change that concerns no scope must still be logged once.
        if described.is_empty() { vec![plain] } else { described }
    }

    /// Returns one description for each scope in which a person had or gets a role, which states the person's new role
    /// there.
    fn describe_group_rights(
        &self,
        name: &str,
        rights: &GroupRights,
        plain: &Description,
    ) -> Vec<Description> {
        let previous = self.users.get(name).into_iter().flat_map(|user| user.roles.scopes());
        let scopes: BTreeSet<Option<&str>> = previous.chain(rights.roles.scopes()).collect();

        let in_scope = |scope: Option<&str>| {
            let teams = scope.and_then(|workspace| rights.teams.get(workspace));
            let teams = teams.map(|teams| format!(" teams={}", teams.join(","))).unwrap_or_default();
            let key = if scope.is_some() { "role" } else { "cluster_role" };
            plain.clone().within(scope).with(&format!("{key}={}{teams}", or_none(rights.roles.within(scope))))
        };
        scopes.into_iter().map(in_scope).collect()
    }
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "none".to_owned(), |value| value.to_string())
}

fn allowance_values(allowance: &Allowance) -> String {
    let Allowance { nominal, borrowing_limit, lending_limit, weight, budget } = *allowance;
    let budget = budget.map(|budget| format!("{} vCPU-hours a {}", budget.vcpu_hours, budget.period));
    format!(
        "nominal={nominal}, borrowing_limit={}, lending_limit={}, weight={weight}, budget={}",
        or_none(borrowing_limit),
        or_none(lending_limit),
        or_none(budget)
    )
}

fn format_team_change(change: &TeamChange) -> String {
    let TeamChange { add, remove, is_closed, default_for, not_default_for, .. } = change;
    let mut text =
        format!("add=[{}], remove=[{}], closed={}", add.join(" "), remove.join(" "), or_none(*is_closed));

    for (key, users) in [("default_for", default_for), ("not_default_for", not_default_for)] {
        if !users.is_empty() {
            text.push_str(&format!(", {key}=[{}]", users.join(" ")));
        }
    }
    text
}

fn format_setting(setting: &RunSetting) -> String {
    match setting {
        RunSetting::Priority(priority) => format!("priority={priority}"),
        RunSetting::Team(team) => format!("team={}", or_none(team.as_ref())),
        RunSetting::ExpectedTime(time) => {
            format!("expected_time={}", or_none(time.map(|time| format!("{}s", time.0 / 1000))))
        }
        RunSetting::MaxConcurrent(max) => format!("max_concurrent={}", or_none(*max)),
        RunSetting::Repair(repair) => {
            let values = [
                repair.pool.as_ref().map(|pool| format!("pool={pool:.255}")),
                repair.class.as_ref().map(|class| format!("class={class:.255}")),
                repair.partitions.as_ref().map(|names| format!("partitions={:.255}", names.join(","))),
                repair.members.map(|members| format!("instance_count={members}")),
                repair.begin.map(|begin| format!("begin=@{}", begin.0 / 1_000_000)),
                repair.after.as_ref().map(|after| format!("dependencies={}", after.len())),
            ];
            values.into_iter().flatten().collect::<Vec<_>>().join(" ")
        }
        RunSetting::KeepBytes(bytes) => format!("keep_files={bytes}"),
        RunSetting::Scratch(paths) => format!("scratch={:.255}", paths.join(",")),
        RunSetting::Resume { from, .. } => format!("checkpoint={from:?}").to_lowercase(),
        RunSetting::TimeLimit(Millis(0)) => "timeout=none".to_owned(),
        RunSetting::TimeLimit(limit) => {
            format!("timeout={}s", limit.0 / 1000)
        }
    }
}

/// Describes a command by its action and its target, without the values that it sets.
fn summary(command: &ClientCommand) -> Description {
    use ClientCommand as Cmd;
    // Both take the action first and its target last. `of` logs in the workspace between them, `cluster` in none.
    let of = in_workspace;
    let cluster = in_cluster;

    match command {
        Cmd::Submit(submit) | Cmd::BareSubmit(submit) => of("run.submit", &submit.workspace, &submit.name),
        Cmd::Cancel(which) => of("run.cancel", &which.workspace, &which.run),
        Cmd::Kill(which) => of("run.kill", &which.workspace, &which.run),
        Cmd::Retry(which) => of("run.retry", &which.workspace, &which.run),
        Cmd::Keep { workspace, run, .. } => of("run.keep", workspace, run),
        Cmd::Hold { workspace, run, held: true } => of("run.hold", workspace, run),
        Cmd::Hold { workspace, run, held: false } => of("run.release", workspace, run),
        Cmd::SetRun { workspace, run, .. } => of("run.set", workspace, run),
        Cmd::DeleteRun { workspace, run } => of("run.delete", workspace, run),
        Cmd::ApplyPool(pool) | Cmd::ApplyMachinePool(pool) => of("pool.apply", &pool.workspace, &pool.name),
        Cmd::Rental(command) => describe_rental(command),
        Cmd::Configure(command) => describe_configuration(command),
        Cmd::Webhook(command) => cluster(command.name_action(), String::new()),
        Cmd::Tree(_) | Cmd::Lend(_) | Cmd::LendSparingly(_) | Cmd::ConfirmProgress { .. } => {
            cluster("run.steer", String::new())
        }
        Cmd::ReportAccess(_) => cluster("access.report", String::new()),
        Cmd::ReportStorage { workspace, .. } => of("workspace.report", workspace, ""),
        Cmd::LimitStorage { workspace, max_bytes } => describe_storage_limit(workspace, *max_bytes),
        Cmd::Track(_) => cluster("tracking.log", String::new()),
        Cmd::DeletePool { workspace, pool, .. } => of("pool.delete", workspace, pool),
        Cmd::PrunePool { workspace, pool } => of("pool.prune", workspace, pool),
        Cmd::DrainPool { workspace, pool, .. } => of("pool.drain", workspace, pool),
        Cmd::ResumePool { workspace, pool } => of("pool.resume", workspace, pool),
        Cmd::SetPoolOrigin { workspace, pool, .. } => of("pool.origin", workspace, pool),
        Cmd::SetStallRules { workspace, pool, .. } => of("pool.stall-rules", workspace, pool),
        Cmd::SetPoolOptions { workspace, pool, .. } => of("pool.options", workspace, pool),
        Cmd::SetSecret { workspace, name, .. } => of("secret.set", workspace, name),
        Cmd::DeleteSecret { workspace, name, .. } => of("secret.delete", workspace, name),
        Cmd::Asset(command) => describe_asset(command),
        Cmd::AddEnvironment { workspace, name, version, .. } => {
            describe_asset(&AssetCommand::add_environment(workspace, name, version.as_deref(), &[]))
        }
        Cmd::DeleteEnvironment { workspace, name, version } => {
            describe_asset(&AssetCommand::delete_environment(workspace, name, version))
        }
        Cmd::SetWorkspace { workspace, .. } => of("workspace.set", workspace, ""),
        Cmd::SetQuota { key, .. } => cluster("quota.set", key.to_string()),
        Cmd::SetRunQuota(change) => cluster("quota.set", change.key.to_string()),
        Cmd::ChangeTeam(change) => describe_team_change(change),
        Cmd::Booking(command) => describe_booking(command),
        Cmd::SetGpuDrain { node, device, reason } => describe_gpu_drain(*node, *device, reason.is_some()),
        Cmd::EvictNode { node, .. } => cluster("node.evict", node.to_string()),
        Cmd::DrainNode { node, .. } => cluster("node.drain", node.to_string()),
        Cmd::DrainNodeWithin { node, time, .. } => describe_timed_drain(*node, *time),
        Cmd::ResumeNode { node } => cluster("node.resume", node.to_string()),
        Cmd::RevokeMachine { node } => cluster("node.revoke", node.to_string()),
        Cmd::MachineStopped { node } => cluster("node.stopped", node.to_string()),
        Cmd::AddController { .. } => cluster("controller.invite", String::new()),
        Cmd::JoinController { .. } => cluster("controller.join", String::new()),
        Cmd::RemoveController { id } => cluster("controller.remove", id.to_string()),
        Cmd::JoinMachine(machine) => cluster("node.join", machine.name.clone()),
        Cmd::AddJoinToken { id, .. } => cluster("token.create", short(id)),
        Cmd::RemoveJoinToken { id } => cluster("token.delete", short(id)),
        Cmd::RenewAuthority(_) => cluster("authority.renew", String::new()),
        Cmd::EndAuthorityRenewal { .. } => cluster("authority.end-renewal", String::new()),
        Cmd::ChangeUser(change) => describe_user_change(change),
        Cmd::Act(act) => describe_act(act),
        Cmd::SetDrain(Some(_)) => cluster("cluster.drain", String::new()),
        Cmd::SetDrain(None) => cluster("cluster.resume", String::new()),
        Cmd::TakeOver => cluster("cluster.take-over", String::new()),
        Cmd::Requested(request) => summary(&request.command),
    }
}

fn describe_storage_limit(workspace: &str, max_bytes: Option<u64>) -> Description {
    in_workspace("workspace.set", workspace, &format!("max_storage_bytes={}", or_none(max_bytes)))
}

fn format_run_limits(limits: RunLimits) -> String {
    format!("max_running={}, max_open={}", or_none(limits.max_running), or_none(limits.max_open))
}

fn format_settings(settings: &[RunSetting]) -> String {
    settings.iter().map(format_setting).collect::<Vec<_>>().join(", ")
}

fn describe_timed_drain(node: NodeId, time: Millis) -> Description {
    in_cluster("node.drain", format!("{node}: deadline={}s", time.0 / 1000))
}

fn describe_booking(command: &BookingCommand) -> Description {
    let (workspace, name) = command.key();
    let is_deletion = matches!(command, BookingCommand::Delete { .. });
    in_workspace(if is_deletion { "booking.delete" } else { "booking.apply" }, workspace, name)
}

fn describe_gpu_drain(node: NodeId, device: u8, drains: bool) -> Description {
    in_cluster(if drains { "node.drain" } else { "node.resume" }, format!("{node}: gpu={device}"))
}

fn describe_team_change(change: &TeamChange) -> Description {
    in_workspace(if change.deletes { "team.delete" } else { "team.set" }, &change.workspace, &change.team)
}

fn describe_act(act: &Act) -> Description {
    match act {
        Act::EnterRun { workspace, run, program } => {
            in_workspace("run.exec", workspace, &format!("{run}: {program}"))
        }
        Act::TransferLeadership { to } => in_cluster("controller.lead", to.clone()),
        Act::DeleteVms { provider, cluster } => {
            in_cluster("provider.delete-vms", format!("{provider}: {cluster}"))
        }
        Act::CreateBackup => in_cluster("backup.create", String::new()),
        Act::DrainCluster { ends: false } => in_cluster("cluster.drain", String::new()),
        Act::DrainCluster { ends: true } => in_cluster("cluster.resume", String::new()),
    }
}

fn in_workspace(action: &str, workspace: &str, target: &str) -> Description {
    Description {
        action: action.to_owned(),
        workspace: Some(workspace.to_owned()),
        target: target.to_owned(),
    }
}

fn in_cluster(action: &str, target: String) -> Description {
    Description { action: action.to_owned(), workspace: None, target }
}

impl State {
    /// Changes the configuration. An edit of a controller's file is not a user's request, so it is added to the audit log
    /// here.
    pub(super) fn configure_and_note(
        &mut self,
        command: &ConfigCommand,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        let before = self.configuration.clone();
        let outcome = self.configure(command)?;

        if before.trusts_users() != self.trusts_users() {
            self.pools().for_each(|(id, _)| context.touch(IndexUpdate::Pool(id)));
        }

        // A controller's first report of its file is no edit. After that, each changed value gets an entry.
        if let ConfigCommand::File { controller, .. } = command
            && before.file(*controller).is_some()
        {
            let all = [before.values(), self.configuration.values()];
            let changed = |key: &String| {
                let [old, new] = all.map(|values| values.get(key).map(|value| &value.json));
                let set = ConfigCommand::Set { key: key.clone(), value: new.cloned() };
                if old == new { None } else { Some(describe_configuration(&set)) }
            };

            let keys: BTreeSet<&String> = all.iter().flat_map(|values| values.keys()).collect();
            let by = Requester { user: SERVER_USER.into(), from: format!("the file of {controller}") };
            note(&by, keys.into_iter().filter_map(changed).collect(), &outcome, context);
        }
        Ok(outcome)
    }
}

fn describe_configuration(command: &ConfigCommand) -> Description {
    let (action, target) = match command {
        ConfigCommand::Set { key, value: None } => ("config.unset", key.clone()),
        // Omit the value, because a table can contain a URL with a password.
        ConfigCommand::Set { key, value: Some(value) } if value.starts_with('{') => {
            ("config.set", key.clone())
        }
        ConfigCommand::Set { key, value: Some(value) } => ("config.set", format!("{key}={value}")),
        ConfigCommand::File { .. } | ConfigCommand::EndLongLeases { .. } => ("config.report", String::new()),
    };
    Description { action: action.to_owned(), workspace: None, target }
}

fn describe_rental(command: &RentalCommand) -> Description {
    let (action, workspace, target) = match command {
        RentalCommand::ApplyPool { settings, .. } => {
            ("pool.apply", Some(settings.workspace.clone()), settings.name.clone())
        }
        RentalCommand::ImportQuota { account, .. } => ("quota.import", None, account.clone()),
        RentalCommand::SetAccount { account, .. } | RentalCommand::SetProblem { account, .. } => {
            ("provider.set", None, account.clone())
        }
        RentalCommand::SetPrice { pool, .. } | RentalCommand::SetDedicatedPrice { pool, .. } => {
            ("pool.price", None, pool.to_string())
        }
        RentalCommand::RenewImage { pool, image, .. } => ("pool.image", None, format!("{pool}: {image}")),
        RentalCommand::Forget { node } => ("node.forget", None, node.to_string()),
        RentalCommand::Join { node, .. } => ("node.join", None, node.to_string()),
    };
    Description { action: action.to_owned(), workspace, target }
}

fn describe_asset(AssetCommand { key, change, .. }: &AssetCommand) -> Description {
    let target =
        change.version().map_or_else(|| key.name.clone(), |version| format!("{}:{version}", key.name));

    let (verb, values) = match change {
        AssetChange::Put { .. } | AssetChange::Append { .. } => ("apply", None),
        AssetChange::Create { .. } => ("create", None),
        AssetChange::Move { key, .. } => ("label", Some(key.clone())),
        AssetChange::Label { labels, .. } if let Some(paused) = labels.get(crate::asset::PAUSED) => {
            (if paused.is_some() { "pause" } else { "resume" }, None)
        }
        // Record only the keys, because the values may be long.
        AssetChange::Label { labels, .. } => {
            ("label", Some(labels.keys().cloned().collect::<Vec<_>>().join(", ")))
        }
        AssetChange::Migrate { .. } => ("migrate", None),
        AssetChange::Rename { to } => ("rename", Some(to.clone())),
        AssetChange::Delete { .. } => ("delete", None),
    };

    let plain = Description {
        action: format!("{}.{verb}", key.kind),
        workspace: Some(key.workspace.clone()),
        target,
    };
    match values {
        Some(values) => plain.with(&values),
        None => plain,
    }
}

/// Describes a change of a user, including the roles or limits that it sets.
fn describe_user_change(change: &UserChange) -> Description {
    let none = || "none".to_owned();
    // `workspace` is the one whose log gets the entry, and `given` is the text that follows the user's name.
    let (workspace, given) = match change {
        UserChange::Add { roles, unix_user: None, .. } => (None, roles.to_string()),
        UserChange::Add { roles, unix_user: Some(unix_user), .. } => {
            (None, format!("{roles}, Unix user {unix_user}"))
        }
        UserChange::SetRole { workspace, role, .. } => {
            (workspace.clone(), role.map_or_else(String::new, |role| role.to_string()))
        }
        UserChange::SetRate { requests_per_second, .. } => {
            (None, requests_per_second.map_or_else(none, |rate| rate.to_string()))
        }
        // A token's ceiling is the highest role that it grants, so `Owner` restricts nothing and is not mentioned.
        UserChange::AddToken { token_name, ceiling: AccessRole::Owner, .. }
        | UserChange::RevokeToken { token_name, .. } => (None, token_name.clone()),
        UserChange::AddToken { token_name, ceiling, .. } => {
            (None, format!("{token_name}, at most {ceiling}"))
        }
        UserChange::SetUnixUser { unix_user, .. } => (None, unix_user.clone().unwrap_or_else(none)),
        UserChange::SignIn(new) => (None, new.token_name.clone()),
        UserChange::RenewSignIn { .. }
        | UserChange::SetGroupRights { .. }
        | UserChange::SetToken { .. }
        | UserChange::SignOut { .. }
        | UserChange::UseLink { .. }
        | UserChange::Remove { .. }
        | UserChange::RevokeServerToken { .. } => (None, String::new()),
    };

    let name = change.name();
    let target = if given.is_empty() { name.to_owned() } else { format!("{name}: {given}") };
    Description { action: user_action(change).to_owned(), workspace, target }
}

fn user_action(change: &UserChange) -> &'static str {
    match change {
        UserChange::Add { .. } => "user.create",
        UserChange::SetRole { role: Some(_), .. } => "user.grant",
        UserChange::SetRole { role: None, .. } => "user.revoke",
        UserChange::SetToken { .. } => "user.token",
        UserChange::AddToken { .. } => "user.create-token",
        UserChange::RevokeToken { .. } => "user.revoke-token",
        UserChange::SignIn(_) => "user.sign-in",
        UserChange::SignOut { .. } => "user.sign-out",
        UserChange::UseLink { .. } => "user.use-link",
        UserChange::RenewSignIn { .. } => "user.renew-sign-in",
        UserChange::SetGroupRights { .. } => "user.groups",
        UserChange::SetRate { .. } => "user.limit",
        UserChange::SetUnixUser { .. } => "user.map",
        UserChange::Remove { .. } | UserChange::RevokeServerToken { .. } => "user.delete",
    }
}

/// Abbreviates a token's digest in the same way as the list of tokens.
fn short(id: &ContentId) -> String {
    id.to_string().chars().take(12).collect()
}

fn format_run_allowance(allowance: &Allowance) -> String {
    allowance_values(allowance).replace("vCPU-hours", "hours")
}
