//! Warns about names in accepted requests that do not exist in the cluster, since they may be misspelled.

use crate::error::CliError;
use crate::output::note;
use std::collections::BTreeSet;
use tidegate_api::{PoolView, QuotaPut, QuotaView, RunSummary, WorkspaceView};
use tidegate_client::Client;
use tidegate_spec::{Converted, SpecError};
use tidegate_types::ids::SERVERLESS;
use tidegate_types::machine::MACHINES_REGION;

/// The workspaces, pools and quotas that exist.
pub struct ClusterNames {
    workspaces: Vec<WorkspaceView>,
    pools: Vec<PoolView>,
    quotas: Vec<QuotaView>,
}

impl ClusterNames {
    /// Prints warnings about an accepted request.
    pub fn warn(client: &Client, warnings: impl FnOnce(&ClusterNames) -> Vec<String>) {
        match ClusterNames::fetch(&client.in_workspace(None)) {
            Ok(known) => warnings(&known).into_iter().for_each(note),
            // The request was already accepted, so a failed check is only a note.
            Err(error) => note(format_args!("cannot check the names in the request: {error}")),
        }
    }

    fn fetch(client: &Client) -> Result<ClusterNames, CliError> {
        Ok(ClusterNames {
            workspaces: client.workspaces()?.items,
            pools: client.pools()?.items,
            quotas: client.quotas()?.items,
        })
    }

    /// Returns the warnings about a quota that was just set.
    pub fn about_quota(&self, set: &QuotaPut, now: &QuotaView) -> Vec<String> {
        let mut warnings = Vec::new();
        let workspace = set.workspace.as_deref();
        if let Some(name) = workspace.filter(|name| self.workspaces.iter().all(|known| known.name != *name)) {
            let known = format_names(self.workspaces.iter().map(|known| known.name.as_str()));
            warnings.push(format!("there is no workspace `{name}` yet; existing workspaces: {known}"));
        } else if let Some(team) = &set.team
            && now.region != MACHINES_REGION
            && self
                .pools
                .iter()
                .filter(|pool| Some(&*pool.workspace) == workspace)
                .all(|pool| pool.team != set.team)
        {
            warnings.push(format!(
                "no pool belongs to team {team}; to assign one, set `tidegate: {{team: {team}}}` in its pool file"
            ));
        }
        if !self.pools.is_empty() && self.pools.iter().all(|pool| pool.location != now.region) {
            let known = format_names(self.pools.iter().map(|pool| pool.location.as_str()));
            warnings
                .push(format!("there is no pool in region `{}`; regions with pools: {known}", now.region));
        }
        warnings.extend(self.overcommitment(now));
        warnings
    }

    /// Returns a warning if the nominal quotas of all accounts on a level exceed the limit of the level above.
    fn overcommitment(&self, now: &QuotaView) -> Option<String> {
        now.workspace.as_ref()?;
        let in_same_tree = |quota: &&QuotaView| {
            (&quota.family, &quota.tier, &quota.region) == (&now.family, &now.tier, &now.region)
        };
        let is_sibling = |quota: &&QuotaView| match (&now.workspace, &now.team) {
            (_, Some(_)) => {
                quota.workspace == now.workspace && quota.team.is_some() && quota.team != now.team
            }
            (Some(_), None) => {
                quota.workspace.is_some() && quota.team.is_none() && quota.workspace != now.workspace
            }
            (None, None) => false,
        };
        let is_parent = |quota: &&QuotaView| {
            quota.team.is_none()
                && quota.workspace.is_some() == now.team.is_some()
                && (now.team.is_none() || quota.workspace == now.workspace)
        };
        let whole = self.quotas.iter().filter(in_same_tree).find(is_parent)?.limit?;
        let nominal = |quota: &QuotaView| quota.allowance.map_or(0, |allowance| allowance.nominal);
        let others: u64 = self.quotas.iter().filter(in_same_tree).filter(is_sibling).map(nominal).sum();
        let sum = others + nominal(now);
        (nominal(now) > 0 && sum > whole).then(|| {
            format!("the nominal quotas add up to {sum} vCPU, but the common limit is {whole}: they cannot all be used at once")
        })
    }

    /// Returns the warnings about a pool that was just created or changed.
    pub fn about_pool(&self, pool: &PoolView) -> Vec<String> {
        let is_there = |name: &str| {
            self.pools.iter().any(|known| known.workspace == pool.workspace && known.name == *name)
        };
        let lost = pool.fallbacks.iter().filter(|name| !is_there(name));
        let mut warnings: Vec<String> =
            lost.map(|name| format!("the fallback pool `{name}` does not exist yet")).collect();
        let granted = self.quotas.iter().filter(|quota| {
            quota.family.as_ref() == Some(&pool.family)
                && quota.tier == pool.tier
                && quota.allowance.is_some()
        });
        let regions: BTreeSet<&str> = granted.map(|quota| quota.region.as_str()).collect();
        if pool.rental.is_none() && !regions.is_empty() && !regions.contains(pool.location.as_str()) {
            let known = format_names(regions.into_iter());
            warnings.push(format!(
                "{} has no quota in region `{}` of this pool; regions with quota: {known}",
                pool.family, pool.location
            ));
        }
        warnings
    }

    /// Returns a warning if `team` has a quota that does not count `run`, because the run's pool does not belong to the
    /// team.
    pub fn about_team_quota(&self, team: &str, run: &RunSummary) -> Option<String> {
        let is_teams = |workspace: Option<&str>, of: &Option<String>| {
            workspace == Some(&*run.workspace) && of.as_deref() == Some(team)
        };
        // Check only VM quotas, because on static pools a team's quota counts its runs in any pool.
        let mut of_vms = self.quotas.iter().filter(|quota| quota.region != MACHINES_REGION);
        of_vms.find(|quota| is_teams(quota.workspace.as_deref(), &quota.team))?;
        let pools = self.pools.iter().filter(|pool| is_teams(Some(&pool.workspace), &pool.team));
        let pools: Vec<&str> = pools.map(|pool| pool.name.as_str()).collect();
        // A serverless run gets a pool of its team, which may be newer than this list.
        let is_serverless_for_team =
            run.pool.starts_with(SERVERLESS) && run.pool.contains(&format!("-team-{team}"));
        let advice = match pools.iter().find(|pool| !pool.starts_with(SERVERLESS)) {
            _ if is_serverless_for_team || pools.contains(&&*run.pool) => return None,
            Some(pool) => format!("submit with `--pool {pool}`"),
            None => format!("give the team a pool, with `tidegate: {{team: {team}}}` in the pool's file"),
        };
        Some(format!(
            "warning: the quota of team {team} does not count this run, because pool {} is not the team's; {advice}",
            run.pool
        ))
    }

    /// Returns a warning if the `team` of a submitted run is unknown, unless there are no teams at all.
    pub fn about_team(&self, team: &str) -> Option<String> {
        let of_pools = self.pools.iter().filter_map(|pool| pool.team.as_deref());
        let teams: BTreeSet<&str> =
            of_pools.chain(self.quotas.iter().filter_map(|quota| quota.team.as_deref())).collect();
        (!teams.is_empty() && !teams.contains(team)).then(|| {
            let known = format_names(teams.into_iter());
            format!("team `{team}` has no pool and no quota; existing teams: {known}")
        })
    }
}

/// Returns whether an operator has declared a team, or given it a quota of runs.
pub fn is_known_team(client: &Client, team: &str) -> bool {
    client.teams().is_ok_and(|page| page.items.iter().any(|known| known.name == team))
        || client
            .run_quotas()
            .is_ok_and(|page| page.items.iter().any(|quota| quota.team.as_deref() == Some(team)))
}

/// Formats up to five distinct names as a sorted, comma-separated list.
fn format_names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: BTreeSet<&str> = names.collect();
    let some: Vec<&str> = names.iter().copied().take(5).collect();
    let more = if names.len() > some.len() { ", and others" } else { "" };
    format!("{}{more}", some.join(", "))
}

/// Prints the warnings from converting a file of another system. If the file uses unsupported features, returns an
/// error that lists all of them.
pub fn report_notes(converted: Option<Converted>) -> Result<(), CliError> {
    let notes = converted.into_iter().flat_map(|converted| converted.notes);
    let (refused, warnings): (Vec<_>, Vec<_>) = notes.partition(SpecError::is_unsupported);
    warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    if refused.is_empty() { Ok(()) } else { Err(CliError::Spec(refused)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn quota(workspace: Option<&str>, team: Option<&str>, nominal: u64) -> QuotaView {
        let quota = json!({
            "family": "f", "tier": "dedicated", "region": "local", "workspace": workspace, "team": team,
            "limit": workspace.is_none().then_some(nominal),
            "allowance": {"nominal": nominal, "weight": 1}, "used": 0, "reserved": 0, "provisioning": 0, "bound": 0,
            "borrowed": 0, "borrowed_lately": 0.0,
        });
        serde_json::from_value(quota).expect("a quota")
    }

    fn pool(name: &str, team: Option<&str>) -> PoolView {
        let pool = json!({
            "name": name, "workspace": "lab", "location": "local", "size": "s", "family": "f", "tier": "dedicated",
            "team": team, "order": "fair", "vcpu": 4, "memory_mib": 1, "gpus": 0.0, "min_instances": 0,
            "max_instances": 4, "idle_time_before_scale_down": 1.0, "backfill": "easy", "preemption": "none",
            "min_run_time": 0.0, "headroom": 0, "fallbacks": [], "evictions": 0, "queued_elements": 0,
            "nodes": {"coming": 0, "idle": 0, "running": 0, "unusable": 0, "leaving": 0}, "open_runs": 0,
            "deleting": false, "boot_failures": 0,
        });
        serde_json::from_value(pool).expect("a pool")
    }

    fn sample_names() -> ClusterNames {
        let workspaces = ["default", "lab"].map(|name| json!({"name": name, "running": 0, "open": 0}));
        ClusterNames {
            workspaces: workspaces.map(|view| serde_json::from_value(view).expect("a workspace")).into(),
            pools: vec![pool("main", Some("nlp"))],
            quotas: vec![quota(None, None, 64), quota(Some("default"), None, 40)],
        }
    }

    fn set(region: &str, workspace: &str, team: Option<&str>, nominal: u64) -> String {
        let now = QuotaView { region: region.into(), ..quota(Some(workspace), team, nominal) };
        let set = QuotaPut {
            family: now.family.clone(),
            tier: None,
            region: Some(region.into()),
            workspace: now.workspace.clone(),
            team: now.team.clone(),
            limit: None,
            allowance: now.allowance,
        };
        sample_names().about_quota(&set, &now).join("\n")
    }

    /// A region's own limit is compared with nothing.
    #[test]
    fn quota_without_a_workspace_gives_no_overcommit_warning() {
        let raised = quota(None, None, 640);
        assert_eq!(sample_names().overcommitment(&raised), None);
    }

    #[test]
    fn quota_with_unknown_names_gives_a_warning() {
        assert_eq!(set("local", "lab", Some("nlp"), 8), "");
        assert_eq!(
            set("local", "lba", None, 8),
            "there is no workspace `lba` yet; existing workspaces: default, lab"
        );
        assert!(set("local", "lab", Some("nlq"), 8).starts_with("no pool belongs to team nlq"));
        assert_eq!(
            set("esatus", "lab", None, 8),
            "there is no pool in region `esatus`; regions with pools: local"
        );
        assert!(
            set("local", "lab", None, 32)
                .starts_with("the nominal quotas add up to 72 vCPU, but the common limit is 64")
        );
    }

    #[test]
    fn unknown_fallbacks_and_unlimited_regions_give_warnings() {
        assert_eq!(sample_names().about_pool(&pool("main", None)), Vec::<String>::new());
        let pool = PoolView { fallbacks: vec!["man".into()], location: "esatus".into(), ..pool("x", None) };
        assert_eq!(
            sample_names().about_pool(&pool).join("\n"),
            "the fallback pool `man` does not exist yet\n\
             f has no quota in region `esatus` of this pool; regions with quota: local"
        );
    }

    #[test]
    fn unknown_team_gives_a_warning_only_if_teams_exist() {
        assert_eq!(sample_names().about_team("nlp"), None);
        assert!(
            sample_names().about_team("nlq").is_some_and(|warning| warning.ends_with("existing teams: nlp"))
        );
        let none = ClusterNames { pools: Vec::new(), ..sample_names() };
        assert_eq!(none.about_team("nlq"), None);
    }
}
