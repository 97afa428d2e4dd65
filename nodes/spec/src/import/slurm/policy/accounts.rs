//! Translates accounts into teams, and the limits of associations into quotas.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tidegate_types::limits::agreed;

use super::entries::{SiteEntry, SiteFiles};
use super::{SlurmPolicy, name_unit};

const GROUP_LIMITS: [&str; 3] = ["grptres", "grpjobs", "grpsubmit"];

/// Lists the associations of users. Slurm's `root` is left out, because the cluster's owner takes its place.
pub(super) fn list_users(site: &SiteFiles) -> impl Iterator<Item = &SiteEntry> {
    site.list("user").filter(|user| user.name != "root")
}

pub(super) fn convert(site: &SiteFiles, policy: &mut SlurmPolicy) {
    for cluster in site.list("cluster") {
        cluster.accept(&["cluster"]);
        policy.add_quotas(cluster, GROUP_LIMITS, &json!({}));
    }
    for account in site.list("account") {
        account.accept(&["account"]);
        let members = || list_users(site).filter(|user| user.parent == account.name);
        let default_for: BTreeSet<&str> = members()
            .filter(|user| user.peek("defaultaccount") == Some(account.name.as_str()))
            .map(|user| user.name.as_str())
            .collect();
        let members: BTreeSet<&str> = members().map(|user| user.name.as_str()).collect();
        policy.keys["teams"][&account.name] =
            json!({"members": members, "closed": true, "default_for": default_for});
        if account.parent != "root" {
            account.remark(
                "account",
                "becomes a team of its own, outside the limits and the share of its parent",
            );
        }
        // Slurm fills in the account's name for these.
        account.take_if("description", &account.name);
        account.take_if("organization", &account.name);
        add_group_limits(site, account, &json!({"team": account.name}), policy);
    }
    let mut users: BTreeMap<&str, Vec<&SiteEntry>> = BTreeMap::new();
    list_users(site).for_each(|user| users.entry(&user.name).or_default().push(user));
    for (name, associations) in users {
        for association in &associations {
            association.accept(&["user", "defaultaccount"]);
            let is_operator = association.take_if("adminlevel", "operator")
                || association.take_if("adminlevel", "administrator");
            if is_operator {
                association.remark(
                    "adminlevel",
                    "makes the user an operator, who is exempt from the limits of pools and classes",
                );
            }
            policy.keys["users"][name] =
                json!({"role": if is_operator { "operator" } else { "contributor" }, "unix_user": name});
            let (common, scope) = (association.keep_common(&associations), json!({"user": name}));
            add_group_limits(site, &common, &scope, policy);
            policy.add_quotas(&common, ["", "maxjobs", "maxsubmit"], &scope);
        }
    }
}

/// Adds the limits, the weight and the budgets that hold for all jobs of an association or a QOS together.
pub(super) fn add_group_limits(site: &SiteFiles, entry: &SiteEntry, scope: &Value, policy: &mut SlurmPolicy) {
    policy.add_quotas(entry, GROUP_LIMITS, scope);
    if let Some(share @ 2..) = entry.take("share", parse_share) {
        // Only the ratios matter, so shares above the highest weight are scaled down together.
        let peers = site.list(if scope["team"].is_null() { "user" } else { "account" });
        let highest = peers
            .filter_map(|peer| parse_share(peer.peek("share")?))
            .fold(u64::from(agreed::WEIGHT), u64::max);
        let weight = (share * u64::from(agreed::WEIGHT)).div_ceil(highest);
        policy.set_quota(scope, "gpus", "weight", json!(weight));
    }
    for (resource, setting) in entry.list_resources("grptresmins") {
        let periods = [("daily", "day"), ("weekly", "week"), ("monthly", "month")];
        if let Some((_, period)) =
            periods.iter().find(|(name, _)| site.general.take_if("priorityusageresetperiod", name))
            && let Some(unit) = name_unit(resource).filter(|unit| unit != "memory")
            && let Some(minutes) = setting.take(|text| text.parse::<u64>().ok())
        {
            policy.set_quota(scope, &unit, "budget", json!(format!("{}/{period}", minutes.div_ceil(60))));
        }
    }
}

/// Parses a number of shares. A dump writes `Fairshare=parent` as the highest 32-bit integer.
fn parse_share(text: &str) -> Option<u64> {
    text.parse().ok().filter(|share| (1..i32::MAX as u64).contains(share))
}
