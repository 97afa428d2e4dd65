//! Translates partitions into a pool and its partitions.
//!
//! A job can name any partitions of its cluster, and a run chooses only within its pool, so a cluster is one pool. It takes
//! the name of the default partition, or else of the largest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tidegate_types::names::check_name;
use tidegate_types::sorting::CompactSort;

use super::SlurmPolicy;
use super::accounts::list_accounts;
use super::classes::SiteClasses;
use super::entries::{SiteEntry, SiteFiles};
use super::job_limits::{SiteLimits, format_minutes};
use super::losses::Consequence;
use super::machines::{list_commands, list_features};
use super::priorities::add_priorities;
use crate::import::slurm::compress_host_list;

/// Slurm's files name no shared file system, but it presumes this one. `sbatch` finds others with a marker.
const SHARED_DIRECTORY: &str = "/home";

/// A partition with its machines.
pub(super) struct SitePartition<'a> {
    pub(super) entry: &'a SiteEntry,
    machines: BTreeSet<String>,
    /// Whether the partition has all machines, including any that the files do not describe.
    has_all: bool,
}

impl<'a> SitePartition<'a> {
    fn new(site: &SiteFiles, entry: &'a SiteEntry) -> SitePartition<'a> {
        let mut partition = SitePartition { entry, machines: BTreeSet::new(), has_all: false };
        for name in entry.take_hosts("nodes") {
            if name.eq_ignore_ascii_case("all") {
                partition.has_all = true;
                partition.machines.extend(site.list("nodename").flat_map(|node| node.take_hosts("nodename")));
            } else if let Some(set) = site.find("nodeset", &name) {
                let feature = set.take_text("feature");
                let nodes =
                    site.list("nodename").filter(|node| list_features(node).any(|own| Some(own) == feature));
                partition.machines.extend(nodes.flat_map(|node| node.take_hosts("nodename")));
                partition.machines.extend(set.take_hosts("nodes"));
            } else {
                partition.machines.insert(name);
            }
        }
        partition
    }

    pub(super) fn overlaps(&self, other: &SitePartition<'_>) -> bool {
        let spans = |all: &SitePartition<'_>, one: &SitePartition<'_>| {
            all.has_all && (one.has_all || !one.machines.is_empty())
        };
        spans(self, other) || spans(other, self) || !self.machines.is_disjoint(&other.machines)
    }
}

/// Returns the groups of partitions that overlap, beginning with that of the default partition.
fn group_partitions(site: &SiteFiles) -> Vec<Vec<SitePartition<'_>>> {
    // If several partitions claim to be the default, Slurm takes the last.
    let default =
        site.list("partitionname").filter(|one| one.take_if("default", "yes")).last().map(|one| &one.name);
    let mut rest = Vec::from_iter(site.list("partitionname").map(|one| SitePartition::new(site, one)));
    if default.is_none() && !rest.is_empty() {
        site.note(Consequence::Access, "No partition is the default. A job that names none is no longer rejected, and goes to the largest.");
    }
    rest.compact_sort_by_key(|one| (Some(&one.entry.name) != default, Reverse(one.machines.len())));

    let mut groups = Vec::new();
    while !rest.is_empty() {
        let mut group = vec![rest.remove(0)];
        while let Some(at) = rest.iter().position(|own| group.iter().any(|other| own.overlaps(other))) {
            group.push(rest.remove(at));
        }
        groups.push(group);
    }
    groups
}

/// Returns a name like that of `partition` which a pool can have.
fn name_pool(partition: &str) -> String {
    let name = format!("{:.200}", partition.replace('.', "-"));
    if name.to_lowercase().starts_with("serverless") { format!("slurm-{name}") } else { name }
}

pub(super) fn convert(site: &SiteFiles, classes: &SiteClasses<'_>, policy: &mut SlurmPolicy) {
    for set in site.list("nodeset") {
        set.accept(&["nodeset", "nodes", "feature"]);
    }

    let groups = group_partitions(site);
    let partitions = Vec::from_iter(groups.iter().flatten());
    let Some(default) = partitions.first().map(|first| &first.entry.name) else {
        policy.machines = list_commands(site, &BTreeMap::new());
        return;
    };

    let declared = BTreeSet::from_iter(site.list("nodename").flat_map(|node| node.take_hosts("nodename")));
    let machines = BTreeSet::from_iter(partitions.iter().flat_map(|one| one.machines.iter().cloned()));
    let is_complete = machines.is_subset(&declared) || partitions.iter().all(|one| !one.has_all);
    let mut pool = convert_general(site);
    pool["default_partition"] = json!(default);
    if groups.iter().filter(|group| !group[0].machines.is_empty()).count() > 1 {
        separate_queues(site, &mut pool);
    }

    for partition in &partitions {
        let mut keys = json!({});
        let conversion = PartitionConversion { site, classes, partition: partition.entry };
        conversion.add_limits(&mut keys);
        conversion.add_amounts(&mut keys);
        conversion.add_teams(&mut keys, policy);
        conversion.add_access(&mut keys);

        let is_whole_pool = partition.has_all || (is_complete && partition.machines == machines);
        if !is_whole_pool {
            add_machines(partition, &mut keys);
        }
        if !partition.machines.is_subset(&declared) {
            partition.entry.remark(
                "nodes",
                Consequence::Placement,
                "some of these machines have no NodeName line, and so no command to join",
            );
        }
        pool["partitions"][&partition.entry.name] = keys;
    }
    classes.add_classes(&mut pool);
    classes.add_team_rules(&mut pool, &partitions.iter().map(|one| one.entry.name.as_str()).collect());
    add_priorities(site, classes, &groups, &mut pool);

    let name = name_pool(default);
    policy.machines =
        list_commands(site, &machines.into_iter().map(|machine| (machine, name.clone())).collect());
    policy.keys["pools"][&name] = json!({"tidegate": pool});
}

/// Restricts a partition to its machines. One without any is closed, because an empty list stands for the whole pool.
fn add_machines(partition: &SitePartition<'_>, keys: &mut Value) {
    if partition.machines.is_empty() {
        keys["allow_users"] = json!([]);
        let text = "a partition without machines takes only the jobs of operators, which may use any machine";
        partition.entry.remark("partitionname", Consequence::Access, text);
    } else {
        keys["machines"] = json!(compress_host_list(&Vec::from_iter(partition.machines.iter().cloned())));
    }
}

/// Keeps a job that waits in one partition from affecting those that share no machine with it. With one reservation for
/// the whole pool, their large jobs could starve, and without backfill all their jobs would wait.
fn separate_queues(site: &SiteFiles, pool: &mut Value) {
    if pool["backfill"] == "none" {
        let text = "a job may start early if that delays no earlier one";
        site.general.remark("schedulertype", Consequence::Order, text);
    }
    pool["backfill"] = json!("conservative");
}

/// Returns the settings that hold in all partitions.
fn convert_general(site: &SiteFiles) -> Value {
    let general = &site.general;
    let order = if general.take_if("prioritytype", "priority/basic") { "strict" } else { "people" };
    if general.peek("prioritytype").is_none() {
        site.note(
            Consequence::Order,
            "There is no PriorityType, with which Slurm before 23.11 starts jobs in order of arrival. Now people take turns; \
             `order: strict` restores that order.",
        );
    }

    if general.peek("selecttype").is_none() {
        site.note(
            Consequence::Placement,
            "There is no SelectType, with which Slurm before 23.11 gives each job whole machines. Now jobs share a machine \
             unless they ask for --exclusive.",
        );
    }

    let mut pool = json!({"provider": "static", "order": order, "shared_directories": [SHARED_DIRECTORY]});
    if let Some(name) =
        general.take("clustername", |name| check_name("cluster", name).is_ok().then_some(name))
    {
        pool["slurm"]["cluster_name"] = json!(name);
    }
    if general.take_if("schedulertype", "sched/builtin") {
        pool["backfill"] = json!("none");
    }
    general.take_if("selecttypeparameters", "cr_cpu_memory");
    if !counts_memory(site) {
        let text = "Slurm did not count memory, but now each job reserves its --mem, so fewer jobs may fit on a machine; a CPU \
                    is a hardware thread";
        general.remark("selecttypeparameters", Consequence::Placement, text);
    }
    pool
}

/// Returns whether Slurm reserves the memory of jobs, as it does with `CR_Core_Memory` and not with `CR_Core`.
fn counts_memory(site: &SiteFiles) -> bool {
    let Some(list) = site.general.peek("selecttypeparameters").map(str::to_lowercase) else { return true };
    !list.split(',').any(|word| ["cr_core", "cr_cpu", "cr_socket"].contains(&word))
}

struct PartitionConversion<'a> {
    site: &'a SiteFiles,
    classes: &'a SiteClasses<'a>,
    partition: &'a SiteEntry,
}

impl PartitionConversion<'_> {
    /// Adds the limits on a job, and its default time.
    ///
    /// In Slurm, the partition's own limits hold together with the first of these: the limit of the partition's QOS, of the
    /// job's QOS, and of its association. Here the lowest holds, so each class for which that differs gets an exception.
    fn add_limits(&self, keys: &mut Value) {
        self.partition.accept(&["partitionname"]);
        let own = SiteLimits::take(self.partition);
        let of_qos = self.site.find_partition_qos(self.partition).map(SiteLimits::take).unwrap_or_default();
        let limits = own.restrict(of_qos);
        limits.write(keys, "limits");

        let associations = ["cluster", "account", "user"].into_iter().flat_map(|kind| self.site.list(kind));
        let associations = Vec::from_iter(associations.map(SiteLimits::take));
        let lowest = associations.iter().copied().fold(SiteLimits::default(), SiteLimits::restrict);
        let longest_of_association = associations.iter().filter_map(|limits| limits.minutes).max();
        let mut shortest = limits.minutes;
        let mut has_longer_limit = false;
        for name in &self.classes.names {
            let qos = self.site.find("qos", name);
            let has_flag = |flag| qos.is_some_and(|qos| qos.has_word("flags", flag));
            let of_class = qos.map(SiteLimits::take).unwrap_or_default();
            let first = if has_flag("overpartqos") { of_class.or(of_qos) } else { of_qos.or(of_class) };
            let mut in_slurm = first.restrict(own);
            let is_lifted = has_flag("partitiontimelimit") && first.minutes.is_some();
            if is_lifted {
                in_slurm.minutes = first.minutes;
            } else if let Some(qos) = qos
                && has_flag("partitiontimelimit")
                && own.minutes.is_some()
            {
                qos.remark(
                    "flags",
                    Consequence::Limits,
                    "a QOS without MaxWall no longer lifts the time limit of a partition",
                );
            }

            // Where no QOS has a limit, the association's holds here too.
            let exceptions = in_slurm.subtract(of_class.or(lowest).restrict(limits)).select(first);
            if exceptions != SiteLimits::default() {
                exceptions.write(&mut keys["class_limits"], name);
            }
            has_longer_limit |=
                own.minutes.is_some() && !is_lifted && first.minutes.or(longest_of_association) > own.minutes;
            shortest = shortest.into_iter().chain(in_slurm.minutes).chain(first.or(lowest).minutes).min();
        }

        let Some(minutes) = self.partition.take_minutes("defaulttime") else {
            if has_longer_limit {
                let text = "a job without --time gets this limit, where Slurm gave it a longer MaxWall and never started it";
                self.partition.remark("maxtime", Consequence::Limits, text);
            }
            return;
        };
        keys["defaults"]["time"] = format_minutes(minutes.min(limits.minutes.unwrap_or(minutes)));
        if shortest.is_some_and(|shortest| shortest < minutes) {
            let text = "a job without --time whose limit is shorter than this gets that limit, where Slurm never started it";
            self.partition.remark("defaulttime", Consequence::Limits, text);
        }
    }

    /// Adds the CPUs and the memory that a job gets by default, or may have.
    fn add_amounts(&self, keys: &mut Value) {
        let take = |key: &str| {
            self.partition
                .take_number(key)
                .or(self.site.general.take_number(key))
                .filter(|amount| *amount > 0)
        };
        let max = take("maxmempercpu");
        // A default would make jobs wait for memory that Slurm never counted.
        let take_default = |key: &str| if counts_memory(self.site) { take(key) } else { None };
        let default = take_default("defmempercpu").map(|amount| amount.min(max.unwrap_or(amount)));
        for (kind, key, amount) in [
            ("limits", "memory_per_cpu", max),
            ("defaults", "memory_per_cpu", default),
            ("defaults", "memory_per_gpu", take_default("defmempergpu")),
        ] {
            if let Some(mebibytes) = amount {
                keys[kind][key] = json!(format!("{mebibytes}Mi"));
            }
        }
        if let Some(cpus) = take("defcpupergpu") {
            keys["defaults"]["cpus_per_gpu"] = json!(cpus);
        }
    }

    /// Adds the teams that a job may be charged to.
    fn add_teams(&self, keys: &mut Value, policy: &mut SlurmPolicy) {
        let known =
            BTreeSet::from_iter(list_accounts(self.site).into_iter().map(|(team, _)| team.to_owned()));
        if let Some(mut allowed) = self.partition.take_names("allowaccounts") {
            // Slurm ignores this setting beside the other.
            self.partition.accept(&["denyaccounts"]);
            allowed.retain(|name| check_name("team", name).is_ok());
            for team in allowed.difference(&known) {
                policy.keys["teams"][team] = json!({"closed": true});
                let text = "an account that is not in a dump of `sacctmgr` is a team without members, until you add them";
                self.partition.remark("allowaccounts", Consequence::Access, text);
            }
            if self
                .site
                .list("account")
                .any(|account| allowed.contains(&account.parent) && !allowed.contains(&account.name))
            {
                let text = "sub-accounts may not use the partition, although Slurm lets them from 23.02 on; add them to `allow_teams`";
                self.partition.remark("allowaccounts", Consequence::Access, text);
            }
            keys["allow_teams"] = json!(allowed);
        } else if let Some(denied) = self.partition.take_names("denyaccounts") {
            if known.is_empty() {
                let text = "the partition is open to every team; also convert the output of `sacctmgr dump`";
                return self.partition.remark("denyaccounts", Consequence::Access, text);
            }
            self.partition.remark(
                "denyaccounts",
                Consequence::Access,
                "a team that is added later may use the partition only if you add it to `allow_teams`",
            );
            keys["allow_teams"] = json!(Vec::from_iter(known.difference(&denied)));
        }
    }

    /// Adds the classes and the users that the partition takes.
    fn add_access(&self, keys: &mut Value) {
        let classes = &self.classes.names;
        let denied = self.partition.take_names("denyqos");
        if let Some(allowed) = self.partition.take_names("allowqos") {
            keys["allow_classes"] = json!(Vec::from_iter(allowed.intersection(classes)));
        } else if let Some(denied) = denied.filter(|denied| !denied.is_disjoint(classes)) {
            keys["allow_classes"] = json!(Vec::from_iter(classes.difference(&denied)));
        }

        if let Some(groups) = self.partition.take_names("allowgroups") {
            let members = groups.iter().filter_map(|group| self.site.groups.get(group)).flatten();
            keys["allow_users"] = json!(BTreeSet::from_iter(members));
            let text = if groups.iter().all(|group| self.site.groups.contains_key(group)) {
                "`allow_users` has the listed members of today, without those for whom it is only the primary group"
            } else {
                "these groups are not known, so their members cannot use the partition; also convert the output of `getent group`, or add them to `allow_users`"
            };
            self.partition.remark("allowgroups", Consequence::Access, text);
        }

        for (key, value) in
            [("rootonly", "yes"), ("state", "down"), ("state", "drain"), ("state", "inactive")]
        {
            if self.partition.take_if(key, value) {
                keys["allow_users"] = json!([]);
                self.partition.remark(
                    key,
                    Consequence::Access,
                    "only operators may submit to the partition, and their jobs start",
                );
            }
        }
    }
}
