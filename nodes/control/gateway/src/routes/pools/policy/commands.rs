//! Translates the items of a policy into commands.

use super::owners::build_placeholder_token;
use crate::app::App;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::routes::access::users::check_not_last_owner;
use crate::routes::pools::bookings::{BookingRequest, request::build_booking};
use crate::routes::pools::{self, gpu_models, options, quotas, rented_pools, run_quotas, stall_rules};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::num::NonZeroU32;
use tidegate_api::{BookingPut, PolicyItem, PolicyKind, PolicyPut, PolicyQuota};
use tidegate_reconcile::policy::PolicyStep;
use tidegate_reconcile::policy::objects::{PolicyObject, find_pool};
use tidegate_scheduler::State;
use tidegate_scheduler::access::{AccessRole, Roles, SERVER_USER, UserChange};
use tidegate_scheduler::booking::BookingCommand;
use tidegate_scheduler::command::{ClientCommand, RunLimits};
use tidegate_scheduler::run_quota::{QuotaUnit, TeamChange};
use tidegate_spec::{MemorySize, NamedZone, has_hidden_password, hide_passwords_in};

pub(super) struct PolicyRequest<'a> {
    pub(super) app: &'a App,
    pub(super) caller: &'a Caller,
    pub(super) is_dry_run: bool,
    /// The workspace of the items that name none.
    pub(super) workspace: String,
    pub(super) zone: NamedZone,
    pub(super) policy: PolicyPut,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PolicyUser {
    role: Option<AccessRole>,
    unix_user: Option<String>,
    requests_per_second: Option<NonZeroU32>,
    sign_in: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PolicyTeam {
    members: Vec<String>,
    closed: bool,
    default_for: Option<Vec<String>>,
    max_price: f64,
    vm_sizes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyLimits {
    max_running: Option<u32>,
    max_open: Option<u32>,
    max_storage: Option<String>,
}

pub(super) fn reject(detail: impl ToString) -> ApiError {
    ApiError::new(422, "bad-policy", "The policy is invalid", detail.to_string())
}

fn parse<T: DeserializeOwned>(keys: &Value) -> ApiResult<T> {
    T::deserialize(keys).map_err(reject)
}

impl PolicyRequest<'_> {
    /// Builds the step for `item`. `state` includes the earlier steps.
    pub(super) async fn translate(&self, state: &State, item: &PolicyItem) -> ApiResult<PolicyStep> {
        let (workspace, name) =
            (item.workspace.as_ref().unwrap_or(&self.workspace).clone(), item.name.clone());
        // Check this first, because the errors below tell what exists.
        match item.kind {
            PolicyKind::User => PolicyObject::User(name.clone()).check_visible(state, self.caller.user())?,
            PolicyKind::VmQuota => {}
            _ => self.app.require(self.caller, AccessRole::Operator, &workspace)?,
        }
        if !item.keys.is_object() {
            return Err(reject("`keys` must be an object"));
        }
        match item.kind {
            PolicyKind::User => self.translate_user(state, &name, parse(&item.keys)?),
            PolicyKind::VmQuota => {
                let wanted = parse::<PolicyQuota>(&item.keys)?.into_vm_quota().map_err(reject)?;
                let (key, allowance) = quotas::parse_change(self.app, state, wanted).await?;
                Ok(PolicyStep::new(
                    PolicyObject::VmQuota(key.clone()),
                    vec![ClientCommand::SetQuota { key, allowance }],
                ))
            }
            PolicyKind::Workspace => {
                let PolicyLimits { max_running, max_open, max_storage } = parse(&item.keys)?;
                let size = max_storage.map(|text| text.parse::<MemorySize>()).transpose().map_err(reject)?;
                Ok(PolicyStep::limit(
                    workspace,
                    RunLimits::default().with_max_running(max_running).with_max_open(max_open),
                    size.map(MemorySize::bytes),
                ))
            }
            PolicyKind::Role => {
                let role: AccessRole = parse(&item.keys["role"])?;
                if name == self.caller.user() && role < AccessRole::Owner {
                    check_not_last_owner(state.users(), &name, &workspace)?;
                }
                let change = UserChange::SetRole {
                    name: name.clone(),
                    workspace: Some(workspace.clone()),
                    role: Some(role),
                };
                Ok(PolicyStep::new(
                    PolicyObject::Role(workspace, name),
                    vec![ClientCommand::ChangeUser(change)],
                ))
            }
            PolicyKind::Pool => self.translate_pool(state, workspace, name, item.keys.clone()).await,
            PolicyKind::Team => self.translate_team(state, workspace, name, parse(&item.keys)?),
            PolicyKind::Quota => self.translate_quota(state, workspace, parse(&item.keys)?).await,
            PolicyKind::Booking => self.translate_booking(state, workspace, name, parse(&item.keys)?),
        }
    }

    /// Returns the object that a skipped `item` defines. Its file was never checked, so only the keys that identify it
    /// count. Returns `None` if even those are invalid, since the cluster then has no such object.
    pub(super) async fn identify_skipped(&self, state: &State, item: &PolicyItem) -> Option<PolicyObject> {
        let workspace = item.workspace.as_ref().unwrap_or(&self.workspace).clone();
        let name = item.name.clone();
        Some(match item.kind {
            PolicyKind::User => PolicyObject::User(name),
            PolicyKind::Workspace => PolicyObject::Workspace(workspace),
            PolicyKind::Role => PolicyObject::Role(workspace, name),
            PolicyKind::Pool => PolicyObject::Pool(workspace, name),
            PolicyKind::Team => PolicyObject::Team(workspace, name),
            PolicyKind::Booking => PolicyObject::Booking(workspace, name),
            PolicyKind::Quota | PolicyKind::VmQuota => {
                let mut keys = item.keys.as_object()?.clone();
                keys.retain(|key, _| PolicyQuota::IDENTITY.contains(&key.as_str()));
                keys.insert("limit".to_owned(), 1.into());
                self.translate(state, &PolicyItem { keys: keys.into(), ..item.clone() }).await.ok()?.object
            }
        })
    }

    fn translate_user(&self, state: &State, user: &str, keys: PolicyUser) -> ApiResult<PolicyStep> {
        let (name, known) = (|| user.to_owned(), state.users().get(user));
        let (object, role) = (PolicyObject::User(name()), keys.role);
        let requests_per_second = keys.requests_per_second.map(NonZeroU32::get);
        if keys.sign_in && (role.is_some() || known.is_some_and(|known| known.person().is_none())) {
            return Err(reject(
                "`sign_in` is only for a person whose account and roles come from single sign-on",
            ));
        }
        let mut changes = Vec::new();
        match known {
            None if user == SERVER_USER => {
                if role.is_some_and(|role| role != AccessRole::Owner) || requests_per_second.is_some() {
                    return Err(reject("this user always owns the cluster, and takes only `unix_user`"));
                }
            }
            None if keys.sign_in => {
                let reason = format!(
                    "{user:.300} has not signed in yet, and is left out of teams and bookings; apply the files again afterwards"
                );
                return Ok(PolicyStep::skip(object, reason));
            }
            None => {
                changes.push(UserChange::Add {
                    name: name(),
                    token: build_placeholder_token(user),
                    roles: Roles { cluster: role, ..Roles::default() },
                    requests_per_second,
                    unix_user: None,
                    lifetime: None,
                });
            }
            Some(known) => {
                if known.roles.cluster != role && (role.is_some() || known.person().is_none()) {
                    changes.push(UserChange::SetRole { name: name(), workspace: None, role });
                }
                if known.requests_per_second != requests_per_second {
                    changes.push(UserChange::SetRate { name: name(), requests_per_second });
                }
            }
        }
        // An omitted Unix user is kept, because without it the user's runs would get the rights of the agent.
        let unix_user = keys.unix_user.map(|account| Some(account).filter(|account| account != "none"));
        changes.extend(unix_user.map(|unix_user| UserChange::SetUnixUser { name: name(), unix_user }));
        Ok(PolicyStep::new(object, changes.into_iter().map(ClientCommand::ChangeUser).collect()))
    }

    /// Returns whether the policy expects `user` to come by single sign-on, and that has not happened yet.
    fn is_awaited(&self, state: &State, user: &str) -> bool {
        let is_entry = |item: &PolicyItem| {
            item.kind == PolicyKind::User && item.name == user && item.keys["sign_in"] == true
        };
        state.users().get(user).is_none() && self.policy.items.iter().any(is_entry)
    }

    async fn translate_pool(
        &self,
        state: &State,
        workspace: String,
        name: String,
        mut keys: Value,
    ) -> ApiResult<PolicyStep> {
        let stored_name = find_pool(state, &workspace, &name).map_or(&name, |(_, pool)| &pool.settings.name);
        let (app, object) = (self.app, PolicyObject::Pool(workspace.clone(), stored_name.clone()));
        restore_passwords(&mut keys, &object.describe(state)?.unwrap_or_default())?;
        let spec = pools::read_spec(name, keys)?;
        // A dry run comes before the datastores of the same directory are applied.
        if !self.is_dry_run {
            app.admission.check_pool_mounts(&workspace, &spec).await?;
        }
        let mut commands = vec![pools::build_command(app, self.caller, workspace.clone(), &spec).await?];
        commands.extend(stall_rules::change(app, workspace.clone(), &spec).await?);
        commands.extend(options::change(app, workspace, &spec).await?);
        Ok(PolicyStep {
            warnings: rented_pools::list_warnings(app, &spec).await?,
            ..PolicyStep::new(object, commands)
        })
    }

    fn translate_team(
        &self,
        state: &State,
        workspace: String,
        name: String,
        keys: PolicyTeam,
    ) -> ApiResult<PolicyStep> {
        let known = state.list_teams(&workspace).find(|(known, _)| *known == name);
        let known = known.map(|(_, team)| team.clone()).unwrap_or_default();
        let keep_present = |users: Vec<String>| {
            Vec::from_iter(users.into_iter().filter(|user| !self.is_awaited(state, user)))
        };
        let mut change = TeamChange::new(&workspace, &name);
        change.remove = known.members.into_iter().filter(|user| !keys.members.contains(user)).collect();
        (change.add, change.is_closed) = (keep_present(keys.members), Some(keys.closed));
        // People choose their default team themselves, so their choices stay unless the policy has the key.
        if let Some(users) = keys.default_for {
            change.not_default_for =
                known.default_for.into_iter().filter(|user| !users.contains(user)).collect();
            change.default_for = keep_present(users);
        }
        // Bounds that stay are left out, so that a policy without them applies during an upgrade.
        let max_price = crate::routes::access::teams::parse_max_price(keys.max_price)?;
        change.max_price = (max_price != known.max_price.unwrap_or(0)).then_some(max_price);
        change.vm_sizes = Some(keys.vm_sizes).filter(|sizes| *sizes != known.vm_sizes);
        Ok(PolicyStep::new(
            PolicyObject::Team(workspace, name),
            vec![ClientCommand::ChangeTeam(Box::new(change))],
        ))
    }

    async fn translate_quota(
        &self,
        state: &State,
        workspace: String,
        keys: PolicyQuota,
    ) -> ApiResult<PolicyStep> {
        let mut change = run_quotas::parse_change(workspace, keys.into_run_quota().map_err(reject)?)?;
        let mut warnings = Vec::new();
        if let QuotaUnit::GpusOfModel(model) = &change.key.scope.unit {
            (change.vm_sizes, warnings) = gpu_models::list_sizes_with(self.app, model).await;
        }
        state.normalize_key(&mut change.key);
        let object = PolicyObject::Quota(change.key.clone());
        Ok(PolicyStep {
            warnings,
            ..PolicyStep::new(object, vec![ClientCommand::SetRunQuota(Box::new(change))])
        })
    }

    fn translate_booking(
        &self,
        state: &State,
        workspace: String,
        name: String,
        mut keys: BookingPut,
    ) -> ApiResult<PolicyStep> {
        let object = PolicyObject::Booking(workspace.clone(), name.clone());
        if keys.personal {
            return Err(reject("a personal booking is no part of a policy; use `tidegate booking apply`"));
        }
        let pool = keys.pool.as_ref().and_then(|pool| find_pool(state, &workspace, pool));
        if !keys.whole_pool && pool.is_some_and(|(id, pool)| state.machines().has_pool(id) && pool.nodes == 0)
        {
            return Ok(PolicyStep::skip(
                object,
                "its pool has no machines yet; apply the files again when they have joined".to_owned(),
            ));
        }
        if !keys.users.is_empty() && keys.users.iter().all(|user| self.is_awaited(state, user)) {
            return Ok(PolicyStep::skip(object, "none of its users has signed in yet".to_owned()));
        }
        keys.users.retain(|user| !self.is_awaited(state, user));
        let request =
            BookingRequest { workspace, name, keys, zone: self.zone.clone(), may_have_started: true };
        let booking = build_booking(state, &request, state.wall())?;
        if booking.as_ref().is_some_and(|booking| booking.windows.is_empty()) {
            return Ok(PolicyStep::skip(
                object,
                "it lies in the past; remove it, or give it a new start".to_owned(),
            ));
        }
        let command = booking.map(|booking| ClientCommand::Booking(Box::new(BookingCommand::Put(booking))));
        Ok(PolicyStep::new(object, Vec::from_iter(command)))
    }
}

/// Puts the passwords that an export has hidden back into `wanted`, where a value is otherwise that of `known`.
fn restore_passwords(wanted: &mut Value, known: &Value) -> ApiResult<()> {
    if let Value::Object(keys) = wanted {
        return keys.iter_mut().try_for_each(|(key, value)| restore_passwords(value, &known[key]));
    }
    if has_hidden_password(wanted) {
        let mut exported = known.clone();
        hide_passwords_in(&mut exported);
        if exported != *wanted {
            return Err(reject("the export has hidden a password in a URL as `****`; put the real one back"));
        }
        wanted.clone_from(known);
    }
    Ok(())
}
