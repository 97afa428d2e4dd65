//! `sacctmgr show` lists teams as accounts, their members as associations, and classes as QOS.

use super::columns::{SlurmRow, SlurmTableStyle};
use super::jobs::is_own_name;
use super::machines::SlurmCluster;
use super::policy::{admits, apply_nice, find_default_class, find_member_rule, has_item, list_classes};
use super::times::format_long;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tidegate_api::RunQuotaView;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::note;

const FIELDS: &str = "Account User Cluster Name Partition Share%9 Priority QOS%20 DefaultQOS \
    DefaultAccount AdminLevel Description%20 Organization%20 ParentName GrpJobs%7 \
    GrpTRES%13 GrpSubmit%9 GrpWall%11 GrpTRESMins%13 GrpTRESRunMins%14 GrpCPUs GrpNodes \
    GrpMemory GrpCPUMins MaxJobs%7 MaxTRES%13 MaxTRESPerNode%14 MaxSubmit%9 MaxWall%11 \
    MaxTRESMins%13 MaxNodes MaxCPUs MaxCPUMins MaxTRESPU%13 MaxJobsPU%9 MaxSubmitPU%11 \
    MaxCPUsPU MaxNodesPU MaxTRESPA%13 MaxJobsPA%9 MaxSubmitPA%11 MinTRES%13 GraceTime \
    Preempt PreemptExemptTime%19 PreemptMode%11 Flags UsageThres UsageFactor%11 ID \
    ControlHost ControlPort RPC Coordinators DefaultWCKey";
const ASSOCIATION_FORMAT: &str = "Cluster Account User Partition Share Priority GrpJobs GrpTRES GrpSubmit GrpWall \
    GrpTRESMins MaxJobs MaxTRES MaxTRESPerNode MaxSubmit MaxWall MaxTRESMins QOS \
    DefaultQOS GrpTRESRunMins";
const QOS_FORMAT: &str = "Name Priority GraceTime Preempt PreemptExemptTime PreemptMode Flags UsageThres \
    UsageFactor GrpTRES GrpTRESMins GrpTRESRunMins GrpJobs GrpSubmit GrpWall MaxTRES \
    MaxTRESPerNode MaxTRESMins MaxWall MaxTRESPU MaxJobsPU MaxSubmitPU MaxTRESPA \
    MaxJobsPA MaxSubmitPA MinTRES";
const MEMBER_FORMAT: &str = "User DefaultAccount AdminLevel Cluster Account Partition Share Priority MaxJobs \
    MaxNodes MaxCPUs MaxSubmit MaxWall MaxCPUMins QOS DefaultQOS";
/// The fields for the limits on resources, on running jobs and on queued jobs.
const GROUP_LIMITS: [&str; 3] = ["GrpTRES", "GrpJobs", "GrpSubmit"];

#[derive(Debug, Args)]
pub(crate) struct SacctmgrArgs {
    /// The command, such as `show assoc user=ann format=account,qos`
    #[arg(required = true)]
    words: Vec<String>,
    /// List the associations of users or accounts
    #[arg(short = 's', long)]
    associations: bool,
    /// Ignored: nothing is changed
    #[arg(short = 'r', long = "readonly", short_aliases = ['i', 'Q'], aliases = ["immediate", "quiet"])]
    _readonly: bool,
    #[command(flatten)]
    style: SlurmTableStyle,
}

impl SacctmgrArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let refuse = |what: &str| {
            CliError::Usage(format!(
                "sacctmgr: `{what}` has no counterpart in Tidegate, which can `show` an association, account, user, qos or \
                 cluster; to change them, use `tidegate apply`"
            ))
        };
        let words: Vec<String> = self.words.iter().map(|word| word.to_lowercase()).collect();
        let [verb, entity, rest @ ..] = &words[..] else { return Err(refuse(&words[0])) };
        let is = |name: &str| name.starts_with(entity.as_str());
        let has_members = self.associations || rest.iter().any(|word| word.starts_with("withassoc"));
        let (key, format, mut rows) = match verb.as_str() {
            "show" | "list" if is("qos") => ("Name", QOS_FORMAT, list_qos(cluster)?),
            "show" | "list" if is("clusters") => {
                ("Cluster", "Cluster", vec![SlurmRow::from([("Cluster", cluster.name().to_owned())])])
            }
            "show" | "list" if is("users") => (
                "User",
                if has_members { MEMBER_FORMAT } else { "User DefaultAccount AdminLevel" },
                list_associations(cluster)?,
            ),
            "show" | "list" if is("accounts") && !has_members => {
                ("Account", "Account Description Organization", list_associations(cluster)?)
            }
            "show" | "list" if is("accounts") || is("associations") => {
                ("Account", ASSOCIATION_FORMAT, list_associations(cluster)?)
            }
            _ => return Err(refuse(&format!("{verb} {entity}"))),
        };
        let mut format = format.to_owned();
        for word in rest
            .iter()
            .filter(|word| !["where", "tree"].contains(&word.as_str()) && !word.starts_with("withassoc"))
        {
            let (name, list) = word.split_once('=').unwrap_or(("name", word));
            match name.trim_end_matches('s') {
                "format" => format = tidegate_spec::shorten_sacctmgr_names(list),
                "name" => keep_rows(cluster, &mut rows, key, list)?,
                "user" => keep_rows(cluster, &mut rows, "User", list)?,
                "account" => keep_rows(cluster, &mut rows, "Account", list)?,
                "cluster" => rows.retain(|_| cluster.has_name(list)),
                _ => return Err(refuse(word)),
            }
        }
        let mut seen = BTreeSet::new();
        rows.retain(|row| {
            row.get(key).is_some_and(|name| has_members || is("associations") || seen.insert(name.clone()))
        });
        self.style.print(FIELDS, &format, &rows)?;
        let lists_classes = key == "Name" || format.to_lowercase().contains("qos");
        if lists_classes && cluster.may_have_partition_classes() {
            note("sacctmgr: every class is listed as a QOS, even if it stands for a partition");
        }
        Ok(())
    }
}

/// Keeps the rows whose `field` has one of the names in `list`.
pub(crate) fn keep_rows(
    cluster: &SlurmCluster,
    rows: &mut Vec<SlurmRow>,
    field: &str,
    list: &str,
) -> Result<(), ClientError> {
    let own = cluster.fetch_own_name()?;
    let fits = |value: &String| {
        list.split(',')
            .any(|name| name.eq_ignore_ascii_case(value.trim()) || (is_own_name(name) && value == own))
    };
    rows.retain(|row| row.get(field).is_some_and(fits));
    Ok(())
}

/// Returns the members of each team. Of the people whose teams come from single sign-on, only the caller is known.
fn list_members(cluster: &SlurmCluster) -> Result<BTreeMap<String, BTreeSet<String>>, ClientError> {
    let mut teams: BTreeMap<String, BTreeSet<String>> = cluster
        .fetch_teams()?
        .iter()
        .map(|team| (team.name.clone(), team.members.iter().cloned().collect()))
        .collect();
    for team in cluster.list_own_teams()? {
        teams.entry(team).or_default().insert(cluster.fetch_own_name()?.to_owned());
    }
    Ok(teams)
}

/// Adds the weight, the budgets and the limits of some quotas to a row. A later quota replaces an earlier one.
fn add_limits(
    row: &mut SlurmRow,
    fields: [&'static str; 3],
    quotas: &mut dyn Iterator<Item = &RunQuotaView>,
) {
    let mut lists: BTreeMap<&'static str, BTreeMap<String, String>> = BTreeMap::new();
    for quota in quotas {
        row.extend(
            quota
                .allowance
                .filter(|allowance| allowance.weight != 1)
                .map(|allowance| ("Share", allowance.weight.to_string())),
        );
        let (field, prefix, suffix) = match quota.unit.as_str() {
            "runs" => (fields[1], String::new(), ""),
            "queued" => (fields[2], String::new(), ""),
            "vcpus" => (fields[0], "cpu=".to_owned(), ""),
            "memory" => (fields[0], "mem=".to_owned(), "G"),
            unit if unit.starts_with("gpus") => {
                (fields[0], format!("gres/gpu{}=", unit["gpus".len()..].to_lowercase()), "")
            }
            _ => continue,
        };
        for (field, amount) in [
            (field, quota.limit),
            ("GrpTRESMins", quota.budget.map(|budget| budget.hours.saturating_mul(60))),
        ] {
            if let Some(amount) = amount {
                lists.entry(field).or_default().insert(prefix.clone(), format!("{prefix}{amount}{suffix}"));
            }
        }
    }
    row.extend(
        lists.into_iter().map(|(field, items)| (field, items.into_values().collect::<Vec<_>>().join(","))),
    );
}

/// Returns a row for each team, followed by one for each of its members.
pub(crate) fn list_associations(cluster: &SlurmCluster) -> Result<Vec<SlurmRow>, ClientError> {
    let (teams, quotas) = (list_members(cluster)?, cluster.fetch_quotas()?);
    let default_pool = cluster.pools.iter().find(|pool| pool.is_default);
    let mut rows = Vec::new();
    for (team, members) in &teams {
        for user in [None].into_iter().chain(members.iter().map(Some)) {
            let name = user.map_or("", String::as_str);
            let default_class = default_pool.and_then(|pool| find_default_class(pool, team, name));
            let mut classes = BTreeSet::new();
            for pool in &cluster.pools {
                let allowed = find_member_rule(pool, team, name, "allow_classes");
                classes.extend(list_classes(pool).filter(|class| {
                    admits(pool, class, name, std::slice::from_ref(team))
                        && (allowed.is_null() || has_item(allowed, class))
                }));
            }
            let mut row = SlurmRow::from([
                ("Cluster", cluster.name().to_owned()),
                ("Account", team.clone()),
                ("Share", "1".to_owned()),
                ("QOS", Vec::from_iter(classes).join(",")),
                ("DefaultQOS", default_class.unwrap_or_default().to_owned()),
            ]);
            let general = quotas.iter().filter(|quota| quota.class.is_none() && quota.partition.is_none());
            if let Some(user) = user {
                row.insert("User", user.clone());
                row.extend(find_default_team(cluster, user)?.map(|team| ("DefaultAccount", team)));
                let own = general.clone().filter(|quota| quota.user.as_ref() == Some(user));
                add_limits(
                    &mut row,
                    ["GrpTRES", "MaxJobs", "MaxSubmit"],
                    &mut general.filter(|quota| quota.each_user).chain(own),
                );
            } else {
                add_limits(
                    &mut row,
                    GROUP_LIMITS,
                    &mut general.filter(|quota| quota.team.as_ref() == Some(team)),
                );
            }
            rows.push(row);
        }
    }
    Ok(rows)
}

fn find_default_team(cluster: &SlurmCluster, user: &String) -> Result<Option<String>, ClientError> {
    if user == cluster.fetch_own_name()? {
        return Ok(cluster.list_own_teams()?.first().cloned());
    }
    let own = cluster.fetch_teams()?.iter().filter(|team| team.members.contains(user));
    Ok(own.min_by_key(|team| !team.default_for.contains(user)).map(|team| team.name.clone()))
}

fn list_qos(cluster: &SlurmCluster) -> Result<Vec<SlurmRow>, ClientError> {
    let mut rows = Vec::new();
    for (pool, class) in
        cluster.pools.iter().flat_map(|pool| list_classes(pool).map(move |class| (pool, class)))
    {
        let limits = &pool.tidegate["classes"][class]["limits"];
        let per_job = [("gres/gpu", "gpus"), ("node", "nodes")]
            .into_iter()
            .filter_map(|(name, key)| Some(format!("{name}={}", limits[key].as_u64()?)));
        let mut row = SlurmRow::from([
            ("Name", class.to_owned()),
            ("Priority", apply_nice(pool, None, Some(class), 0).to_string()),
            ("MaxWall", limits["time"].as_u64().map(format_long).unwrap_or_default()),
            ("MaxTRES", per_job.collect::<Vec<_>>().join(",")),
        ]);
        let own = cluster.fetch_quotas()?.iter().filter(|quota| {
            quota.class.as_deref() == Some(class) && quota.team.is_none() && quota.user.is_none()
        });
        add_limits(&mut row, GROUP_LIMITS, &mut own.clone().filter(|quota| !quota.each_user));
        add_limits(
            &mut row,
            ["MaxTRESPU", "MaxJobsPU", "MaxSubmitPU"],
            &mut own.filter(|quota| quota.each_user),
        );
        rows.push(row);
    }
    Ok(rows)
}
