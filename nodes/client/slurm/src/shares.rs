//! `sshare`, `sprio` and `sreport` show what `tidegate share` and `tidegate usage` know.

use super::accounts::{keep_rows, list_associations};
use super::columns::{CodedField, SlurmColumns, SlurmRow, SlurmTableStyle, add_empty_fields};
use super::jobs::{JobFilter, SlurmClusters};
use super::machines::SlurmCluster;
use super::record::{PENDING, SlurmJob};
use super::times::{format_time, now, parse_time_option};
use clap::Args;
use std::collections::BTreeMap;
use std::rc::Rc;
use tidegate_api::{FairShareView, PoolShareView};
use tidegate_console::error::CliError;
use tidegate_console::output::{note, print_line};
use tidegate_types::sorting::CompactSort;

const SHARE_FIELDS: &str = "Account%-20 User RawShares NormShares%11 RawUsage%11 NormUsage%11 EffectvUsage%13 \
    FairShare LevelFS GrpTRESMins%30 GrpTRESRaw%30 TRESRunMins%30 Cluster Partition ID";
const SHARE_FORMAT: &str = "Account User RawShares NormShares RawUsage EffectvUsage FairShare";
const LONG_SHARE_FORMAT: &str = "Account User RawShares NormShares RawUsage NormUsage EffectvUsage FairShare LevelFS GrpTRESMins TRESRunMins";

#[derive(Debug, Args)]
pub(crate) struct SshareArgs {
    /// List all users, and not only you
    #[arg(short, long)]
    all: bool,
    #[arg(short = 'A', long)]
    accounts: Option<String>,
    #[arg(short, long)]
    users: Option<String>,
    /// Leave out the lines of accounts
    #[arg(short = 'U', long = "Users")]
    only_users: bool,
    #[arg(short, long)]
    long: bool,
    #[arg(short = 'o', long)]
    format: Option<String>,
    #[command(flatten)]
    style: SlurmTableStyle,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

fn find_share(pool: &PoolShareView, team: &str, user: Option<&str>) -> Option<FairShareView> {
    let team = pool.teams.iter().find(|known| known.team.as_deref().unwrap_or_default() == team)?;
    match user {
        Some(user) => team.people.iter().find(|person| person.user == user)?.share.fair_share,
        None => team.share.fair_share,
    }
}

/// Adds rows for those who use a pool without being declared, and orders each team before its people.
fn add_undeclared(rows: &mut Vec<SlurmRow>, pool: &PoolShareView) {
    for team in &pool.teams {
        let name = team.team.clone().unwrap_or_default();
        for user in [None].into_iter().chain(team.people.iter().map(|person| Some(&person.user))) {
            if !rows.iter().any(|row| row["Account"] == name && row.get("User") == user) {
                let weight =
                    find_share(pool, &name, user.map(String::as_str)).map_or(1, |share| share.weight);
                let mut row = SlurmRow::from([("Account", name.clone()), ("Share", weight.to_string())]);
                row.extend(user.map(|user| ("User", user.clone())));
                rows.push(row);
            }
        }
    }
    rows.compact_sort_by_key(|row| (row["Account"].clone(), row.get("User").cloned()));
}

impl SshareArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let default = cluster.pools.iter().find(|pool| pool.is_default).map(|pool| pool.name.clone());
        let pool = cluster.client.shares(default)?.items.pop();
        let usage = cluster.client.usage(None, None)?.items;
        let mut all = list_associations(cluster)?;
        pool.iter().for_each(|pool| add_undeclared(&mut all, pool));
        let weigh = |row: &SlurmRow| row["Share"].parse::<f64>().unwrap_or(1.0);
        let mut rows = Vec::new();
        for known in &all {
            let (team, user) = (known["Account"].as_str(), known.get("User").map(String::as_str));
            let peers = all.iter().filter(|row| {
                row.contains_key("User") == user.is_some() && (user.is_none() || row["Account"] == team)
            });
            let entitled = weigh(known) / peers.map(weigh).sum::<f64>();
            let used =
                pool.as_ref().and_then(|pool| find_share(pool, team, user)).map_or(0.0, |share| share.recent);
            let own = usage.iter().filter(|month| {
                month.team.as_deref().unwrap_or_default() == team
                    && user.is_none_or(|user| user == month.user)
            });
            let indent = if self.only_users { 0 } else { 1 + usize::from(user.is_some()) };
            let mut row = known.clone();
            row.extend([
                ("Account", format!("{:indent$}{team}", "")),
                ("RawShares", known["Share"].clone()),
                ("NormShares", format!("{entitled:.6}")),
                ("RawUsage", ((own.map(|month| month.vcpu_hours).sum::<f64>() * 3600.0) as u64).to_string()),
                ("EffectvUsage", format!("{used:.6}")),
                ("FairShare", format!("{:.6}", (-used / entitled).exp2())),
                ("LevelFS", format!("{:.6}", entitled / used)),
            ]);
            rows.push(row);
        }
        if let Some(list) = &self.accounts {
            keep_rows(cluster, &mut rows, "Account", list)?;
        }
        let mut chosen = rows.clone();
        keep_rows(cluster, &mut chosen, "User", self.users.as_deref().unwrap_or(cluster.fetch_own_name()?))?;
        rows.retain(|row| {
            if row.contains_key("User") { self.all || chosen.contains(row) } else { !self.only_users }
        });
        let format =
            self.format.as_deref().unwrap_or(if self.long { LONG_SHARE_FORMAT } else { SHARE_FORMAT });
        self.style.print(SHARE_FIELDS, format, &rows)?;
        if let Some(pool) = pool.filter(|_| cluster.pools.len() > 1) {
            note(format_args!(
                "sshare: these are the shares of pool {}; `tidegate share` shows all pools",
                pool.pool
            ));
        }
        Ok(())
    }
}

/// A pending job, with the fair-share factor of its team.
type RankedJob = (SlurmJob, f64);

const PRIORITY_FIELDS: &[CodedField<RankedJob>] = &[
    ("i", "", "JOBID", |(job, _)| Ok(job.id())),
    ("r", "", "PARTITION", |(job, _)| job.find_partition()),
    ("u", "", "USER", |(job, _)| Ok(job.summary().owner.clone())),
    ("o", "", "ACCOUNT", |(job, _)| Ok(job.find_team()?.unwrap_or_default().to_owned())),
    ("n", "", "QOSNAME", |(job, _)| job.find_qos().map(str::to_owned)),
    ("Y", "", "PRIORITY", |(job, _)| Ok(job.details()?.priority.to_string())),
    ("y", "", "PRIORITY", |(job, _)| Ok(format!("{:.8}", f64::from(job.details()?.priority) / 100.0))),
    // Six minutes of waiting count as one point of priority.
    ("A", "", "AGE", |(job, _)| {
        Ok(job.submit_time().map_or(0, |since| now().saturating_sub(since) / 360).to_string())
    }),
    ("Ff", "", "FAIRSHARE", |(_, factor)| Ok(format!("{factor:.6}"))),
    ("N", "", "NICE", |(job, _)| Ok(job.find_nice()?.to_string())),
];
const EMPTY_PRIORITY_FIELDS: &str =
    ":a:AGE :Bb:ASSOC :c:CLUSTER :Jj:JOBSIZE :Pp:PARTITION :Qq:QOS :S:SITE :Tt:TRES";

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct SprioArgs {
    #[arg(short, long)]
    jobs: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    user: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<String>,
    #[arg(short, long)]
    long: bool,
    #[arg(short = 'o', long)]
    format: Option<String>,
    #[arg(short = 'h', long)]
    noheader: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
    #[arg(long = "help", action = clap::ArgAction::Help)]
    _help: Option<bool>,
}

impl SprioArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let default =
            if self.long { "%.15i %9r %.8u %.10Y %.10A %.10F %.11N" } else { "%.15i %9r %.10Y %.10A %.10F" };
        let fields = add_empty_fields(PRIORITY_FIELDS, EMPTY_PRIORITY_FIELDS);
        let columns = SlurmColumns::parse_codes(&fields, self.format.as_deref().unwrap_or(default))?;
        let filter = JobFilter {
            ids: self.jobs,
            users: self.user,
            partitions: self.partition,
            states: vec![PENDING[0].to_owned()],
            ..JobFilter::default()
        };
        let pools = cluster.client.shares(None)?.items;
        let mut rows = Vec::new();
        for job in filter.find(cluster)?.into_iter().filter(|job| !job.summary().held) {
            let team = job.find_team()?.unwrap_or_default();
            let share = pools
                .iter()
                .find(|pool| pool.pool == job.summary().pool)
                .and_then(|pool| find_share(pool, team, None));
            rows.push((
                job,
                share
                    .filter(|share| share.entitled > 0.0)
                    .map_or(1.0, |share| (-share.recent / share.entitled).exp2()),
            ));
        }
        columns.print(&rows, !self.noheader)
    }
}

#[derive(Debug, Args)]
pub(crate) struct SreportArgs {
    /// `cluster AccountUtilizationByUser`, and conditions such as `start=2027-03-01`
    #[arg(required = true)]
    words: Vec<String>,
    #[arg(short = 't', default_value = "minutes", value_parser = ["seconds", "minutes", "hours", "hour"], ignore_case = true)]
    unit: String,
    #[arg(short = 'T', long, default_value = "cpu", value_delimiter = ',', value_parser = ["cpu", "gres/gpu"])]
    tres: Vec<String>,
    #[command(flatten)]
    style: SlurmTableStyle,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

impl SreportArgs {
    /// Returns the conditions of the one report that there is.
    fn parse_conditions(&self) -> Option<BTreeMap<String, &str>> {
        let [group, report, rest @ ..] = &self.words[..] else { return None };
        let mut conditions = BTreeMap::new();
        for word in rest.iter().filter(|word| !word.eq_ignore_ascii_case("tree")) {
            let (key, value) = word.split_once('=')?;
            conditions.insert(key.to_lowercase().trim_end_matches('s').to_owned(), value);
        }
        let is_known = conditions
            .keys()
            .all(|key| ["start", "end", "user", "account", "format"].contains(&key.as_str()));
        (is_known && group == "cluster" && report.eq_ignore_ascii_case("AccountUtilizationByUser"))
            .then_some(conditions)
    }

    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let refusal = "sreport: Tidegate has only `cluster AccountUtilizationByUser`, with start, end, users, accounts and \
                       format; see `tidegate usage --help`";
        let conditions = self.parse_conditions().ok_or_else(|| CliError::Usage(refusal.to_owned()))?;
        let [start, end] = ["start", "end"].map(|key| parse_time_option(conditions.get(key).copied()));
        let (start, end) = (start?, end?);
        let cuts_month = |time: &u64| !format_time(Some(*time), "").ends_with("-01T00:00:00");
        // An end of about now cuts nothing off.
        if start.iter().chain(end.iter().filter(|end| *end + 60 < now())).any(cuts_month) {
            return Err(CliError::Usage(
                "sreport: usage is kept by month, so `start` and `end` must be the first day of one"
                    .to_owned(),
            ));
        }
        let [first, last] = [start, end.map(|end| end.saturating_sub(1))]
            .map(|time| format!("{:.7}", format_time(time.or(Some(now())), "")));
        let (unit, per_hour) = match self.unit.to_lowercase().as_str() {
            "seconds" => ("Seconds", 3600.0),
            "minutes" => ("Minutes", 60.0),
            _ => ("Hours", 1.0),
        };
        let mut sums = BTreeMap::<_, f64>::new();
        for month in cluster
            .client
            .usage(None, None)?
            .items
            .iter()
            .filter(|one| first <= one.month && one.month <= last)
        {
            for (user, tres) in self.tres.iter().flat_map(|tres| [("", tres), (month.user.as_str(), tres)]) {
                let key = (month.team.clone().unwrap_or_default(), user.to_owned(), tres.clone());
                *sums.entry(key).or_default() +=
                    if tres == "cpu" { month.vcpu_hours } else { month.gpu_hours };
            }
        }
        let mut rows = Vec::new();
        for ((team, user, tres), hours) in sums {
            let used = format!("{:.0}", hours * per_hour);
            rows.push(SlurmRow::from([
                ("Cluster", cluster.name().to_owned()),
                ("Account", team),
                ("Login", user),
                ("TRESName", tres),
                ("Used", used),
            ]));
        }
        for (key, field) in [("user", "Login"), ("account", "Account")] {
            conditions.get(key).map_or(Ok(()), |list| keep_rows(cluster, &mut rows, field, list))?;
        }
        if start.is_none() {
            // The note comes first, because a reader such as `head` can end this process.
            note(format_args!("sreport: without `start`, this covers {first}, and not only yesterday"));
        }
        if !self.style.noheader {
            print_line(&format!(
                "{0:-<80}\nCluster/Account/User Utilization {first} - {last}\nUsage reported in TRES {unit}\n{0:-<80}",
                ""
            ))?;
        }
        let fields = "Cluster%9 Account%15 Login%9 ProperName%15 TRESName%14 Used%10";
        self.style.print(fields, conditions.get("format").copied().unwrap_or(fields), &rows)
    }
}
