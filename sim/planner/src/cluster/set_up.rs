//! Creates the cluster of a scenario as a client would: first quotas, then pools. The VMs that always exist start out
//! ready.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scheduler::access::{AccessRole, Roles, UserChange};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::command::{
    AccountTerms, ClientCommand, Command, Entry, Observation, PlanCommand, PoolSettings, QuotaKey,
    RentalCommand, RentalTerms,
};
use tidegate_scheduler::event::Event;
use tidegate_scheduler::forecast::DurationModel;
use tidegate_scheduler::ids::{ContentId, NodeId, PoolId};
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_scheduler::run_quota::{QuotaHolder, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Refusal, State};

use super::bookings::make_bookings;
use super::ledger::{Ledger, pool_name};
use super::machines::join_machines;
use super::teams::Teams;
use crate::scenario::{PlannedAccount, PlannedPool, PricedSize, Scenario, ScenarioError};
use crate::workload::Workload;

/// Returns a cluster with the quotas, pools, machines, users and bookings of a scenario, but without VMs.
pub(super) fn configure(
    scenario: &Scenario,
    teams: &Teams<'_>,
    wall: WallMicros,
) -> Result<State, ScenarioError> {
    let mut state = State::new();
    for (field, key, allowance) in allowances(scenario, teams) {
        execute(&mut state, wall, ClientCommand::SetQuota { key, allowance: Some(allowance) })
            .map_err(|refusal| ScenarioError { field, reason: refusal.to_string() })?;
    }

    // The limits come after the pools, because a pool whose VMs they never allow would be refused.
    let unlimited = |account: &PlannedAccount| PlannedAccount {
        max_hourly_cost: None,
        max_monthly_cost: None,
        ..account.clone()
    };
    set_accounts(&mut state, scenario.accounts.iter().map(unlimited), wall)?;
    for number in 0..scenario.pools.len() {
        add_pool(&mut state, (scenario, number), None, teams, wall)?;
    }
    for (number, team) in list_team_offers(&state, scenario, teams) {
        add_pool(&mut state, (scenario, number), Some(&team), teams, wall)?;
    }
    set_accounts(&mut state, scenario.accounts.iter().cloned(), wall)?;

    set_run_quotas(&mut state, scenario, teams, wall)?;
    add_users(&mut state, scenario, teams, wall)?;
    make_bookings(&mut state, scenario, teams, wall)?;
    Ok(state)
}

fn set_accounts(
    state: &mut State,
    accounts: impl Iterator<Item = PlannedAccount>,
    wall: WallMicros,
) -> Result<(), ScenarioError> {
    for (at, account) in accounts.enumerate() {
        let mut terms = AccountTerms { max_vms: account.max_vms, ..AccountTerms::default() };
        (terms.limits.hourly, terms.limits.monthly) = (account.max_hourly_cost, account.max_monthly_cost);
        let account = region_name(&account.region);
        let command = RentalCommand::SetAccount { account, terms, cluster: "plan".into(), key: vec![0] };
        execute(state, wall, ClientCommand::Rental(Box::new(command))).map_err(|refusal| ScenarioError {
            field: format!("accounts[{at}]"),
            reason: refusal.to_string(),
        })?;
    }
    Ok(())
}

/// Lists the index of each offer with each team that rents serverless VMs of its own.
fn list_team_offers(state: &State, scenario: &Scenario, teams: &Teams<'_>) -> Vec<(usize, String)> {
    let Some(workspace) = state.workspace(DEFAULT_WORKSPACE) else { return Vec::new() };
    let renting =
        (1..teams.count()).map(Teams::code).filter(|team| state.find_renting_team(workspace, team).is_some());
    let offers = || (0..scenario.pools.len()).filter(|number| scenario.pools[*number].is_offer);
    renting.flat_map(|team| offers().map(move |number| (number, team.clone()))).collect()
}

/// Creates the pool `number`, or the pool that the offer `number` has for `team`. The core adopts the pool of an offer when
/// it first wants a VM of it.
fn add_pool(
    state: &mut State,
    (scenario, number): (&Scenario, usize),
    team: Option<&str>,
    teams: &Teams<'_>,
    wall: WallMicros,
) -> Result<(), ScenarioError> {
    let plan = &scenario.pools[number];
    let Some(size) = scenario.size(&plan.size) else { return Ok(()) };
    let mut settings = settings(scenario, number, plan, size, teams);
    if plan.is_offer {
        let place = (settings.region.as_str(), plan.tier);
        let created = state.build_offer_settings(&settings.workspace, place, &settings.size, team);
        (settings.name, settings.team) = (created.name, created.team);
    }

    let options = (!plan.options.is_empty()).then(|| ClientCommand::SetPoolOptions {
        workspace: settings.workspace.clone(),
        pool: settings.name.clone(),
        options: Box::new(plan.options.clone()),
    });
    let create = if plan.has_machines() {
        ClientCommand::ApplyMachinePool(Box::new(settings))
    } else if scenario.find_account(plan).is_some() {
        ClientCommand::Rental(Box::new(RentalCommand::ApplyPool { settings, terms: RentalTerms::default() }))
    } else {
        ClientCommand::ApplyPool(Box::new(settings))
    };
    let refuse =
        |refusal: Refusal| ScenarioError { field: format!("pools[{number}]"), reason: refusal.to_string() };
    for command in [create].into_iter().chain(options) {
        execute(state, wall, command).map_err(refuse)?;
    }
    if plan.has_machines() {
        join_machines(state, scenario, number, wall).map_err(refuse)?;
    }
    Ok(())
}

/// Adds the operators and the users who hold a booking to `state`. The core does not need to know other users.
fn add_users(
    state: &mut State,
    scenario: &Scenario,
    teams: &Teams<'_>,
    wall: WallMicros,
) -> Result<(), ScenarioError> {
    let mut users = BTreeMap::new();
    for booking in &scenario.bookings {
        if let BookingHolder::Users(holders) = &booking.holder {
            users.extend(holders.iter().map(|user| (user, (AccessRole::Contributor, "bookings"))));
        }
    }
    users.extend(scenario.operators.iter().map(|user| (user, (AccessRole::Operator, "operators"))));
    for (user, (role, field)) in users {
        let name = teams.encode_user(Some(user));
        // No two users may have the same token.
        let mut token = ContentId([0; 32]);
        token.0[..name.len()].copy_from_slice(name.as_bytes());
        let roles = Roles { cluster: Some(role), ..Roles::default() };
        let add = UserChange::Add {
            name,
            token,
            roles,
            requests_per_second: None,
            unix_user: None,
            lifetime: None,
        };
        execute(state, wall, ClientCommand::ChangeUser(add))
            .map_err(|refusal| ScenarioError { field: field.into(), reason: refusal.to_string() })?;
    }
    Ok(())
}

/// Returns an error if the scenario has a booking that a cluster would refuse.
pub(crate) fn check_bookings(scenario: &Scenario) -> Result<(), ScenarioError> {
    configure(scenario, &Teams::of(&Workload::default(), scenario), WallMicros(0)).map(drop)
}

/// Returns an error if the scenario has a run quota that a cluster would refuse.
pub(crate) fn check_run_quotas(scenario: &Scenario) -> Result<(), ScenarioError> {
    set_run_quotas(&mut State::new(), scenario, &Teams::of(&Workload::default(), scenario), WallMicros(0))
}

fn set_run_quotas(
    state: &mut State,
    scenario: &Scenario,
    teams: &Teams<'_>,
    wall: WallMicros,
) -> Result<(), ScenarioError> {
    for (at, quota) in scenario.run_quotas.iter().enumerate() {
        let holder = match &quota.holder {
            QuotaHolder::Team(team) => QuotaHolder::Team(Teams::code(teams.number(team))),
            QuotaHolder::User(user) => QuotaHolder::User(teams.encode_user(Some(user))),
            holder => holder.clone(),
        };
        let mut key = RunQuotaKey::new(DEFAULT_WORKSPACE, quota.unit.clone(), holder);
        key.scope.class.clone_from(&quota.class);
        if let Some(pool) = &quota.pool {
            let Some(number) = scenario.find_counted_pool(pool) else { continue };
            let created = state.pools().nth(number).map(|(_, pool)| pool.settings.name.clone());
            key = key.in_pool(created.unwrap_or_else(|| pool_name(number)));
        }
        let mut change = RunQuotaChange::new(key, Some(quota.allowance));
        let sizes = scenario.sizes.iter().filter(|size| quota.names_model_of(size));
        change.vm_sizes = sizes.map(|size| encode_size(scenario, size)).collect();
        execute(state, wall, ClientCommand::SetRunQuota(Box::new(change))).map_err(|refusal| {
            // Report only the reason, because the key contains the core's internal names, which would mean nothing to
            // the user.
            let reason =
                if let Refusal::BadQuota { reason, .. } = refusal { reason } else { refusal.to_string() };
            ScenarioError { field: format!("run_quotas[{at}]"), reason }
        })?;
    }
    Ok(())
}

/// Returns the core's name for `size`. A size that a run quota refers to, or that may be offered, is named by its index,
/// because the core restricts the names of quotas and pools more.
fn encode_size(scenario: &Scenario, size: &PricedSize) -> String {
    let is_named =
        scenario.serverless.is_some() || scenario.run_quotas.iter().any(|quota| quota.names_model_of(size));
    let number = scenario.sizes.iter().position(|known| is_named && known.name == size.name);
    number.map_or_else(|| size.name.clone(), |number| format!("s{number}"))
}

/// Builds the cluster state at the beginning of a simulation.
pub(super) fn set_up(
    scenario: &Scenario,
    ledger: &mut Ledger<'_>,
    wall: WallMicros,
) -> Result<State, ScenarioError> {
    let mut state = configure(scenario, &ledger.teams, wall)?;
    let of_teams = list_team_offers(&state, scenario, &ledger.teams).into_iter().map(|(number, _)| number);
    let names = state.pools().map(|(_, pool)| pool.settings.name.clone());
    ledger.pool_numbers = names.zip((0..scenario.pools.len()).chain(of_teams)).collect();

    let pools: Vec<(PoolId, u32)> = state
        .pools()
        .take(scenario.pools.len())
        .map(|(id, pool)| (id, pool.settings.min_instances))
        .collect();
    for (number, (pool, nodes)) in pools.into_iter().enumerate() {
        if state.machines().has_pool(pool) {
            for (id, node) in state.nodes().filter(|(_, node)| node.pool == pool) {
                ledger.vms.request(id, number, node.size, Millis(0));
            }
            continue;
        }
        let requests = (0..nodes).map(|_| Command::Plan(PlanCommand::RequestNode { pool })).collect();
        let events = apply(&mut state, wall, requests).1;
        events.iter().for_each(|event| ledger.sees(event, Millis(0)));
    }
    let exist = |node: &NodeId| !ledger.vms.is_refused(*node);
    let ready = |node| Command::Observed(Observation::NodeReady { node, incarnation: 1 });
    let nodes: Vec<Command> = state.nodes().map(|(node, _)| node).filter(exist).map(ready).collect();
    let events = apply(&mut state, wall, nodes).1;
    events.iter().for_each(|event| ledger.sees(event, Millis(0)));
    Ok(state)
}

pub(super) fn apply(
    state: &mut State,
    wall: WallMicros,
    commands: Vec<Command>,
) -> (Option<Refusal>, Vec<Event>) {
    let entry = Entry { now: Millis(0), wall, commands };
    let changes = state.apply(state.applied() + 1, &entry);
    (changes.replies.into_iter().find_map(|(_, reply)| reply.err()), changes.events)
}

pub(super) fn execute(state: &mut State, wall: WallMicros, command: ClientCommand) -> Result<(), Refusal> {
    apply(state, wall, vec![Command::Client { key: None, command }]).0.map_or(Ok(()), Err)
}

/// Returns the `size` of the pool `plan` as the core knows it.
pub(super) fn build_vm_size(scenario: &Scenario, plan: &PlannedPool, size: &PricedSize) -> VmSize {
    VmSize {
        name: encode_size(scenario, size),
        family: size.family.clone(),
        capacity: size.capacity,
        hourly_price_micros: plan.hourly_price(size).unwrap_or(0),
    }
}

fn settings(
    scenario: &Scenario,
    number: usize,
    plan: &PlannedPool,
    size: &PricedSize,
    teams: &Teams<'_>,
) -> PoolSettings {
    let renamed = |name: &String| {
        scenario.pools.iter().position(|pool| pool.name == *name && !pool.is_offer).map(pool_name)
    };
    let fallbacks = plan.policy.fallbacks.iter().filter_map(renamed).collect();
    let mut size = build_vm_size(scenario, plan, size);
    if plan.has_machines() {
        // Quota on a GPU model counts machines by their GPUs, so a pool of machines must not use the name of a VM size.
        size.name = pool_name(number);
        // In a pool without a capacity, each machine becomes a single node.
        size.capacity = Resources::default();
    }
    PoolSettings::new(pool_name(number), size, plan.max_nodes)
        .with_team(plan.team.as_deref().map(|team| Teams::code(teams.number(team))))
        .with_region(region_name(&plan.region))
        .with_tier(plan.tier)
        .with_min_instances(plan.min_nodes)
        .with_idle_time_before_scale_down(plan.idle)
        .with_order(plan.order)
        .with_policy(plan.policy.clone().with_fallbacks(fallbacks))
}

/// Returns all quota allowances of the scenario, each with its key and the scenario field that it comes from. A team's
/// weight applies wherever the team could have VMs.
fn allowances(scenario: &Scenario, teams: &Teams<'_>) -> Vec<(String, QuotaKey, Allowance)> {
    let weight = |team: Option<&str>| {
        let known = scenario.teams.iter().find(|known| Some(&*known.team) == team);
        known.map_or(1, |known| known.weight)
    };
    let key = |region: &str, family: Option<&str>, tier, team: Option<&str>| {
        QuotaKey::new(region_name(region), tier)
            .with_family(family.map(str::to_owned))
            .with_workspace(team.map(|_| DEFAULT_WORKSPACE.to_owned()))
            .with_team(team.map(|team| Teams::code(teams.number(team))))
    };
    let mut all = Vec::new();
    for (at, quota) in scenario.quotas.iter().enumerate() {
        let team = quota.team.as_deref();
        let allowance = Allowance { weight: weight(team), ..quota.allowance() };
        let key = key(&quota.region, quota.family.as_deref(), quota.tier, team);
        all.push((format!("quotas[{at}]"), key, allowance));
    }
    let mut known: BTreeSet<QuotaKey> = all.iter().map(|(_, key, _)| key.clone()).collect();
    for (at, team) in scenario.teams.iter().enumerate() {
        for pool in &scenario.pools {
            let Some(size) = scenario.size(&pool.size) else { continue };
            let mut key = key(&pool.region, Some(&size.family), pool.tier, Some(&team.team));
            if pool.has_machines() {
                MACHINES_REGION.clone_into(&mut key.region);
            }
            if known.insert(key.clone()) {
                let allowance = Allowance { weight: team.weight, ..Allowance::default() };
                all.push((format!("teams[{at}]"), key, allowance));
            }
        }
    }
    all
}

/// Returns the core's name for `region`, which is never empty. glibc compares empty strings very slowly on some
/// processors, and every quota lookup compares regions: that took a quarter of a simulation's time.
pub(super) fn region_name(region: &str) -> String {
    format!("r{region}")
}
