//! Finds the machines, teams and users that a pool's rules name, and that do not exist.

use super::quota_warnings::is_known_team;
use crate::policy::outcomes;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::policy::PoolOptions;
use tidegate_spec::compress_host_list;

/// A name in the options of a pool, with the key that has it.
struct NameInRule<'a> {
    place: String,
    name: &'a String,
}

fn list_teams(options: &PoolOptions) -> Vec<NameInRule<'_>> {
    let mut teams = Vec::new();
    for (partition, rules) in &options.partitions {
        let place = format!("`allow_teams` of partition {partition}");
        teams.extend(
            rules.allowed_teams.iter().flatten().map(|name| NameInRule { place: place.clone(), name }),
        );
    }
    for (class, access) in &options.class_access {
        let place = format!("`teams` of class {class}");
        teams.extend(access.teams.iter().map(|name| NameInRule { place: place.clone(), name }));
    }
    teams.extend(options.team_rules.keys().map(|name| NameInRule { place: "`team_rules`".to_owned(), name }));
    teams
}

/// Warns of each rule of the pool `id` that names nothing that exists.
pub fn list_warnings(state: &State, id: PoolId) -> Vec<String> {
    let Some((pool, options)) = state.pool(id).zip(state.find_pool_options(id)) else { return Vec::new() };
    let mut warnings = Vec::new();

    // A policy is usually applied before the first machine joins.
    let joined = outcomes::list_machines(state, id);
    for (name, partition) in options.partitions.iter().filter(|_| !joined.is_empty()) {
        let missing = Vec::from_iter(partition.machines.difference(&joined).cloned());
        if !missing.is_empty() {
            let missing = compress_host_list(&missing);
            warnings.push(format!(
                "`machines` of partition {name} has {missing:.300}, which no machine has joined as"
            ));
        }
    }

    // A converted Unix group may have members who never get an account, so one known user is enough.
    let is_user = |name: &String| name == SERVER_USER || state.users().get(name).is_some();
    let is_unknown = |users: &&BTreeSet<String>| !users.is_empty() && !users.iter().any(is_user);
    for (name, partition) in &options.partitions {
        if partition.allowed_users.as_ref().filter(is_unknown).is_some() {
            warnings.push(format!("`allow_users` of partition {name} has no user who exists"));
        }
    }

    for NameInRule { place, name } in list_teams(options) {
        if !is_known_team(state, &pool.settings.workspace, name) {
            warnings.push(format!("{place} has {name}, which is no team"));
        }
    }
    warnings
}

/// Warns of each rule in `workspace` that still names the `team`, which has been deleted.
pub(crate) fn warn_of_deleted_team(state: &State, workspace: &str, team: &String) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_known_team(state, workspace, team) {
        return warnings;
    }
    for (id, pool) in state.pools().filter(|(_, pool)| pool.is_open() && pool.settings.workspace == workspace)
    {
        let rules = state.find_pool_options(id).into_iter().flat_map(list_teams);
        for NameInRule { place, .. } in rules.filter(|rule| rule.name == team) {
            warnings.push(format!("{place} in pool {} still names it", pool.settings.name));
        }
    }
    warnings
}
