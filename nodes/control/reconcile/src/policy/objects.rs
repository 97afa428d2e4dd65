//! The things that make up a policy, and their keys as a policy file has them.

use crate::bookings::BookingDefinition;
use crate::capacity::pools::view_settings;
use crate::capacity::{run_quotas, vm_quotas};
use crate::error::ReconcileResult;
use serde_json::{Value, json};
use tidegate_api::{LimitRaise, PolicyKind, PolicyQuota, RunQuotaView};
use tidegate_scheduler::access::{AccessRole, SERVER_USER};
use tidegate_scheduler::booking::{Booking, BookingHolder};
use tidegate_scheduler::command::QuotaKey;
use tidegate_scheduler::duration::format_exact;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::run_quota::RunQuotaKey;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::{Refusal, State};

/// The keys of a pool whose values the API gives in seconds.
const DURATION_KEYS: [&str; 7] =
    ["time", "after", "grace_period", "yield_after", "fallback_after", "duration", "ahead"];

/// The identity of an item of a policy. Two strings are a workspace and a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyObject {
    User(String),
    VmQuota(QuotaKey),
    Workspace(String),
    Role(String, String),
    Pool(String, String),
    Team(String, String),
    Quota(RunQuotaKey),
    Booking(String, String),
}

/// Lists the objects of the cluster's policy. Pools are in the order of their creation, which decides the default pool.
pub fn list_objects(state: &State) -> Vec<PolicyObject> {
    let mut objects = vec![PolicyObject::User(SERVER_USER.to_owned())];
    objects.extend(state.users().iter().map(|(name, _)| PolicyObject::User(name.to_owned())));
    let of_vms = std::collections::BTreeSet::from_iter(vm_quotas::list_granted(state));
    objects.extend(of_vms.into_iter().map(PolicyObject::VmQuota));
    objects.extend(state.workspaces().map(|workspace| PolicyObject::Workspace(workspace.name.to_string())));
    for (name, user) in state.users().iter().filter(|(_, user)| user.person().is_none()) {
        objects.extend(
            user.roles
                .workspaces
                .keys()
                .map(|workspace| PolicyObject::Role(workspace.clone(), name.to_owned())),
        );
    }
    for (_, pool) in state.pools().filter(|(_, pool)| !pool.is_serverless() && pool.origin.is_none()) {
        objects.push(PolicyObject::Pool(pool.settings.workspace.clone(), pool.settings.name.clone()));
    }
    for workspace in state.list_workspaces_with_teams() {
        objects.extend(
            state
                .list_teams(workspace)
                .map(|(name, _)| PolicyObject::Team(workspace.to_owned(), name.to_owned())),
        );
    }
    let keys = state.run_quota().list_accounts(state.moment()).into_iter().map(|account| account.key);
    let keys = keys.filter(|key| key.to_machines_key().is_none() && !state.run_quota().is_left_behind(key));
    objects.extend(keys.map(PolicyObject::Quota));
    for booking in state.bookings().map(|stored| &stored.booking) {
        let is_abandoned = matches!(&booking.holder, BookingHolder::Users(users) if users.is_empty());
        let is_of_policy = !booking.is_personal && !booking.is_announced_end();
        if is_of_policy && !is_abandoned && !booking.list_windows_from(state.wall()).is_empty() {
            objects.push(PolicyObject::Booking(booking.workspace.clone(), booking.name.clone()));
        }
    }
    objects
}

pub fn find_pool<'a>(state: &'a State, workspace: &str, name: &str) -> Option<(PoolId, &'a Pool)> {
    state.find_pool(state.workspace(workspace)?, name).filter(|(_, pool)| pool.is_open())
}

impl PolicyObject {
    /// Returns the kind, the workspace and the name.
    pub fn identify(&self) -> (PolicyKind, Option<String>, String) {
        match self.clone() {
            PolicyObject::User(name) => (PolicyKind::User, None, name),
            PolicyObject::VmQuota(QuotaKey { region, family, tier, workspace, team, .. }) => {
                let parts = [
                    Some(region),
                    workspace,
                    team,
                    family.or(Some("all".to_owned())),
                    Some(tier.to_string()),
                ];
                (PolicyKind::VmQuota, None, Vec::from_iter(parts.into_iter().flatten()).join("/"))
            }
            PolicyObject::Workspace(name) => (PolicyKind::Workspace, Some(name.clone()), name),
            PolicyObject::Role(workspace, name) => (PolicyKind::Role, Some(workspace), name),
            PolicyObject::Pool(workspace, name) => (PolicyKind::Pool, Some(workspace), name),
            PolicyObject::Team(workspace, name) => (PolicyKind::Team, Some(workspace), name),
            PolicyObject::Quota(key) => (PolicyKind::Quota, key.scope.workspace.clone(), key.to_string()),
            PolicyObject::Booking(workspace, name) => (PolicyKind::Booking, Some(workspace), name),
        }
    }

    /// Returns the spelling that all names of this object share. Names of pools are case-insensitive.
    pub fn normalize(&self) -> PolicyObject {
        match self {
            PolicyObject::Pool(workspace, name) => {
                PolicyObject::Pool(workspace.clone(), name.to_ascii_lowercase())
            }
            other => other.clone(),
        }
    }

    /// Fails unless the object's own routes show it to `user`. Otherwise "unchanged" would confirm a guess.
    pub fn check_visible(&self, state: &State, user: &str) -> Result<(), Refusal> {
        let ((kind, workspace, _), users) = (self.identify(), state.users());
        let role = if kind == PolicyKind::Role { AccessRole::Owner } else { AccessRole::Reader };
        let is_visible = users.role(user, None).is_some()
            || users.role(user, workspace.as_deref()) >= Some(role)
            || matches!(self, PolicyObject::VmQuota(key) if vm_quotas::is_visible(state, user, key));
        if is_visible { Ok(()) } else { Err(Refusal::NotAllowed { user: user.to_owned(), role, workspace }) }
    }

    /// Returns the keys of the object, or `None` if `state` does not have it.
    pub fn describe(&self, state: &State) -> ReconcileResult<Option<Value>> {
        let keys = match self {
            PolicyObject::User(name) => describe_user(state, name),
            PolicyObject::VmQuota(key) => vm_quotas::view(state, key).allowance.map(|allowance| {
                let QuotaKey { region, family, tier, workspace, team, .. } = key.clone();
                let (region, tier) = (Some(region), Some(tier.to_string()));
                json!(
                    PolicyQuota { family, tier, region, workspace, team, ..PolicyQuota::default() }
                        .with_allowance(allowance)
                )
            }),
            PolicyObject::Workspace(name) => describe_limits(state, name),
            PolicyObject::Role(workspace, name) => {
                let role = state.users().get(name).and_then(|user| user.roles.workspaces.get(workspace));
                role.map(|role| json!({"role": role}))
            }
            PolicyObject::Pool(workspace, name) => {
                find_pool(state, workspace, name).map(|(id, pool)| describe_pool(state, id, pool))
            }
            PolicyObject::Team(workspace, name) => {
                state.list_teams(workspace).find(|(known, _)| known == name).map(|(_, team)| {
                    let default_for = Some(&team.default_for).filter(|users| !users.is_empty());
                    json!({
                        "members": team.members,
                        "closed": team.is_closed,
                        "default_for": default_for,
                        "max_price": team.max_price.map(tidegate_spec::HourlyPrice),
                        "vm_sizes": Some(&team.vm_sizes).filter(|sizes| !sizes.is_empty()),
                    })
                })
            }
            PolicyObject::Quota(key) => state.run_quota().allowance(key).map(|allowance| {
                let RunQuotaView {
                    unit,
                    team,
                    user,
                    each_user,
                    pool,
                    class,
                    partition,
                    except_classes,
                    except_partitions,
                    ..
                } = run_quotas::view_unused(key);
                let keys = PolicyQuota {
                    unit: Some(unit),
                    team,
                    user,
                    each_user,
                    pool,
                    class,
                    partition,
                    except_classes: Some(except_classes).filter(|names| !names.is_empty()),
                    except_partitions: Some(except_partitions).filter(|names| !names.is_empty()),
                    ..PolicyQuota::default()
                };
                json!(keys.with_allowance(vm_quotas::allowance_view(allowance)))
            }),
            PolicyObject::Booking(workspace, name) => state
                .find_booking(workspace, name)
                .map(|stored| describe_booking(&stored.booking))
                .transpose()?,
        };
        Ok(keys.map(simplify))
    }
}

/// Removes the keys that have no value, and gives durations a unit.
fn simplify(value: Value) -> Value {
    let Value::Object(keys) = value else { return value };
    let given = keys.into_iter().filter(|(_, value)| !value.is_null());
    let simplified =
        given.map(|(key, value)| match value.as_u64().filter(|_| DURATION_KEYS.contains(&key.as_str())) {
            Some(seconds) => (key, Value::from(format_exact(seconds.saturating_mul(1000)))),
            None => (key, simplify(value)),
        });
    simplified.collect()
}

fn describe_user(state: &State, name: &str) -> Option<Value> {
    let unix_user = state.users().unix_user(name);
    if name == SERVER_USER {
        return Some(json!({"unix_user": unix_user?}));
    }
    let user = state.users().get(name)?;
    // The roles of a person who signs in come from the groups at the issuer.
    let (role, sign_in) =
        if user.person().is_some() { (None, Some(true)) } else { (user.roles.cluster, None) };
    Some(
        json!({"role": role, "sign_in": sign_in, "unix_user": unix_user, "requests_per_second": user.requests_per_second}),
    )
}

fn describe_limits(state: &State, name: &str) -> Option<Value> {
    let workspace = state.workspaces().find(|workspace| *workspace.name == *name)?;
    let format = |bytes: u64| {
        if bytes.is_multiple_of(1 << 20) {
            LimitRaise::format_memory(bytes >> 20)
        } else {
            format!("{bytes}B")
        }
    };
    let (limits, storage) = (workspace.limits, workspace.storage.map(|limit| format(limit.max_bytes)));
    (limits.max_running.is_some() || limits.max_open.is_some() || storage.is_some()).then(
        || json!({"max_running": limits.max_running, "max_open": limits.max_open, "max_storage": storage}),
    )
}

fn describe_pool(state: &State, id: PoolId, pool: &Pool) -> Value {
    let mut file = view_settings(state, id, pool).file();
    if state.machines().has_pool(id) && !pool.is_unequal() {
        let (size, keys) = (pool.capacity(), &mut file["tidegate"]);
        keys["cpus"] = size.vcpu.into();
        keys["memory"] = LimitRaise::format_memory(size.memory_mib).into();
        keys["gpus"] = (size.gpu_milli / 1000).into();
    }
    if let Some(keys) = file.as_object_mut() {
        keys.retain(|key, _| key != "type" && key != "name");
    }
    file
}

/// Returns the keys of a booking with absolute times, since `friday` or `now` would mean something else later.
fn describe_booking(booking: &Booking) -> ReconcileResult<Value> {
    let (BookingDefinition { mut keys, time_zone, times }, zone) = BookingDefinition::decode(booking)?;
    let [start, end] = times.format_first_window(&zone);
    keys.end = keys.end.and(Some(end));
    (keys.start, keys.time_zone, keys.pool) = (start, Some(time_zone), Some(booking.pool.clone()));
    if let BookingHolder::Users(users) = &booking.holder {
        keys.users = users.iter().cloned().collect();
    }
    Ok(json!(keys))
}
