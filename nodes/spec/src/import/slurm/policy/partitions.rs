//! Translates partitions and QOS into pools and classes.
//!
//! A machine has one pool, so partitions that overlap become one pool. It takes the name of the default partition, or
//! else of the largest, and the others become its classes.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidegate_types::sorting::CompactSort;

use super::SlurmPolicy;
use super::accounts::{add_group_limits, list_users};
use super::entries::{SiteEntry, SiteFiles};

/// The partitions that become one pool, each with its machines. The one that names the pool comes first.
type PartitionGroup<'a> = Vec<(&'a SiteEntry, BTreeSet<String>)>;

/// Slurm's settings for each CPU and GPU, with the key and the unit that they have in a pool.
const AMOUNTS: [(&str, &str, &str, &str); 4] = [
    ("defmempercpu", "defaults", "memory_per_cpu", "Mi"),
    ("maxmempercpu", "limits", "memory_per_cpu", "Mi"),
    ("defmempergpu", "defaults", "memory_per_gpu", "Mi"),
    ("defcpupergpu", "defaults", "cpus_per_gpu", ""),
];

fn list_machines(site: &SiteFiles, partition: &SiteEntry) -> BTreeSet<String> {
    let mut machines = BTreeSet::new();
    for name in partition.take_hosts("nodes") {
        if name.eq_ignore_ascii_case("all") {
            machines.extend(site.list("nodename").flat_map(|node| node.take_hosts("nodename")));
        } else if let Some(set) = site.list("nodeset").find(|set| set.take_if("nodeset", &name)) {
            machines.extend(set.take_hosts("nodes"));
        } else {
            machines.insert(name);
        }
    }
    machines
}

/// Returns the groups of partitions that overlap, beginning with that of the default partition.
fn group_partitions(site: &SiteFiles) -> Vec<PartitionGroup<'_>> {
    let mut rest: PartitionGroup<'_> =
        site.list("partitionname").map(|one| (one, list_machines(site, one))).collect();
    rest.compact_sort_by_key(|(partition, machines)| {
        (!partition.take_if("default", "yes"), Reverse(machines.len()))
    });
    let mut groups = Vec::new();
    while !rest.is_empty() {
        let mut group = vec![rest.remove(0)];
        while let Some(at) =
            rest.iter().position(|(_, own)| group.iter().any(|(_, other)| !own.is_disjoint(other)))
        {
            group.push(rest.remove(at));
        }
        groups.push(group);
    }
    groups
}

pub(super) fn convert(site: &SiteFiles, policy: &mut SlurmPolicy) {
    let mut homeless: BTreeSet<String> =
        site.list("nodename").flat_map(|node| node.take_hosts("nodename")).collect();
    for group in group_partitions(site) {
        let pool = PoolConversion::new(site, group[0].0);
        let machines: BTreeSet<&String> = group.iter().flat_map(|(_, machines)| machines).collect();
        let mut settings = pool.convert_pool(policy);
        for (at, (partition, own)) in group.iter().enumerate() {
            partition.accept(&["partitionname"]);
            if own.len() < machines.len() {
                partition
                    .remark("nodes", "overlaps other partitions, so its jobs can use their machines too");
            }
            if at > 0 {
                pool.add_partition(partition, &mut settings, policy);
            }
        }
        policy.keys["pools"][&pool.main.name] = json!({"tidegate": settings});
        for node in site.list("nodename") {
            let mut names = node.take_hosts("nodename");
            names.retain(|name| machines.contains(name) && homeless.remove(name));
            if !names.is_empty() {
                policy.add_machines(site, node, &names, &pool.main.name);
            }
        }
    }
    for node in site
        .list("nodename")
        .filter(|node| node.take_hosts("nodename").iter().any(|name| homeless.contains(name)))
    {
        node.remark("nodename", "has machines that are in no partition, and so get no pool");
    }
}

struct PoolConversion<'a> {
    site: &'a SiteFiles,
    main: &'a SiteEntry,
    default_qos: &'a str,
    preempts_by_qos: bool,
    preempts_by_tier: bool,
}

impl<'a> PoolConversion<'a> {
    fn new(site: &'a SiteFiles, main: &'a SiteEntry) -> Self {
        let default_qos =
            site.list("cluster").find_map(|cluster| cluster.take_text("defaultqos")).unwrap_or("normal");
        let [preempts_by_qos, preempts_by_tier] =
            ["preempt/qos", "preempt/partition_prio"].map(|kind| site.general.take_if("preempttype", kind));
        site.general.remark("preempttype", "becomes preemption between three bands of priority");
        PoolConversion { site, main, default_qos, preempts_by_qos, preempts_by_tier }
    }

    fn find_qos(&self, name: &str) -> Option<&'a SiteEntry> {
        self.site.list("qos").find(|qos| qos.name.eq_ignore_ascii_case(name))
    }

    fn convert_pool(&self, policy: &mut SlurmPolicy) -> Value {
        let general = &self.site.general;
        let order = if general.take_if("prioritytype", "priority/basic") { "strict" } else { "people" };
        let mut pool = json!({"provider": "static", "order": order, "slurm": {"defaults": 2}, "limits": {"priority": 50}});
        if let Some(name) = general.take_text("clustername") {
            pool["slurm"]["cluster_name"] = json!(name);
        }
        if general.take_if("schedulertype", "sched/builtin") {
            pool["backfill"] = json!("none");
        }
        if self.preempts_by_qos || self.preempts_by_tier {
            pool["preemption"] = json!("bands");
            if let Some(minutes) = general.take_minutes("preemptexempttime") {
                pool["min_run_time"] = json!(format!("{minutes}m"));
            }
        }
        self.add_rules(self.main, None, &mut pool);
        if let Some(qos) = self.main.take("qos", |name| self.find_qos(name)) {
            self.add_qos_quotas(qos, &json!({"pool": self.main.name}), policy);
        }
        let mut names: BTreeSet<&str> = self.site.list("qos").map(|qos| qos.name.as_str()).collect();
        for association in ["cluster", "account", "user"].into_iter().flat_map(|kind| self.site.list(kind)) {
            association.accept(&["qos"]);
            association.take_if("defaultqos", self.default_qos);
            names.extend(association.qos.iter().map(String::as_str));
            if association.qos.iter().any(|name| self.find_qos(name).is_none()) {
                association.remark(
                    "qos",
                    "names a QOS whose limits are unknown; also convert the output of `sacctmgr -P show qos`",
                );
            }
        }
        if names.contains(self.default_qos) {
            pool["default_class"] = json!(self.default_qos);
        }
        for name in names {
            pool["classes"][name] = self.convert_qos(name, policy);
        }
        pool
    }

    /// Adds the defaults and limits of the jobs that have `partition` and `qos`. The lowest limit holds.
    fn add_rules(&self, partition: &SiteEntry, qos: Option<&SiteEntry>, rules: &mut Value) {
        let of_partition = partition.take("qos", |name| self.find_qos(name));
        let sources: Vec<&SiteEntry> = [Some(partition), of_partition, qos, self.site.list("cluster").next()]
            .into_iter()
            .flatten()
            .collect();
        let time = sources
            .iter()
            .filter_map(|source| source.take_minutes("maxtime").or(source.take_minutes("maxwall")))
            .min();
        let default_time =
            partition.take_minutes("defaulttime").map(|minutes| minutes.min(time.unwrap_or(minutes)));
        for (kind, minutes) in [("limits", time), ("defaults", default_time)] {
            if let Some(minutes) = minutes {
                rules[kind]["time"] = json!(if minutes.is_multiple_of(60) {
                    format!("{}h", minutes / 60)
                } else {
                    format!("{minutes}m")
                });
            }
        }
        for (key, names) in
            [("gpus", &["maxtres:gres/gpu"][..]), ("nodes", &["maxtres:node", "maxnodes"][..])]
        {
            if let Some(limit) = sources
                .iter()
                .flat_map(|source| names.iter().filter_map(|name| source.take_number(name)))
                .min()
            {
                rules["limits"][key] = json!(limit);
            }
        }
        for (name, kind, key, unit) in AMOUNTS {
            if let Some(amount @ 1..) = partition.take_number(name).or(self.site.general.take_number(name)) {
                rules[kind][key] =
                    if unit.is_empty() { json!(amount) } else { json!(format!("{amount}{unit}")) };
            }
        }
        for source in [partition, &self.site.general] {
            source.remark("maxmempercpu", "rejects a larger job, where Slurm gives it more CPUs");
            ["defmempergpu", "defcpupergpu"]
                .iter()
                .for_each(|key| source.remark(key, "is also kept free for each idle GPU"));
        }
    }

    fn add_qos_quotas(&self, qos: &SiteEntry, scope: &Value, policy: &mut SlurmPolicy) {
        let narrow = |key: &str, value: Value| {
            let mut scope = scope.clone();
            scope[key] = value;
            scope
        };
        add_group_limits(self.site, qos, scope, policy);
        policy.add_quotas(qos, ["maxtrespu", "maxjobspu", "maxsubmitpu"], &narrow("each_user", json!(true)));
        for account in self.site.list("account") {
            policy.add_quotas(
                qos,
                ["maxtrespa", "maxjobspa", "maxsubmitpa"],
                &narrow("team", json!(account.name)),
            );
        }
    }

    /// Sets the priority of a class from its `rank` against the default. In a pool with preemption, it leaves the middle
    /// band only if it takes part in that.
    fn set_priority(&self, class: &mut Value, rank: Ordering, takes_part: bool) {
        let step = if takes_part || !(self.preempts_by_qos || self.preempts_by_tier) { 25 } else { 12 };
        for kind in ["defaults", "limits"] {
            class[kind]["priority"] = json!(50 + step * rank as i32);
        }
    }

    fn convert_qos(&self, name: &str, policy: &mut SlurmPolicy) -> Value {
        let mut class = json!({});
        if list_users(self.site).any(|user| !user.qos.is_empty() && !user.qos.contains(name)) {
            let users = list_users(self.site).filter(|user| user.qos.contains(name)).map(|user| &user.name);
            class["users"] = json!(users.collect::<BTreeSet<_>>());
        }
        let Some(qos) = self.find_qos(name) else { return class };
        qos.accept(&["qos"]);
        self.add_rules(self.main, Some(qos), &mut class);
        self.add_qos_quotas(qos, &json!({"class": name}), policy);
        let preempts = |qos: &SiteEntry, victim: &str| {
            self.preempts_by_qos
                && qos.take_text("preempt").is_some_and(|list| list.split(',').any(|name| name == victim))
        };
        let normal = self.find_qos(self.default_qos).and_then(|qos| qos.take_number("priority"));
        let rank = qos.take_number("priority").unwrap_or(0).cmp(&normal.unwrap_or(0));
        if preempts(qos, self.default_qos) {
            self.set_priority(&mut class, Ordering::Greater, true);
        } else if name != self.default_qos && self.site.list("qos").any(|other| preempts(other, name)) {
            self.set_priority(&mut class, Ordering::Less, true);
        } else {
            self.set_priority(&mut class, rank, false);
        }
        if rank.is_ne() {
            qos.remark("priority", "keeps only whether it is above or below the default QOS");
        }
        class
    }

    /// Adds a partition as a class. It has the limits of the default QOS, which most of its jobs had.
    fn add_partition(&self, partition: &SiteEntry, pool: &mut Value, policy: &mut SlurmPolicy) {
        let namesake = self.find_qos(&partition.name);
        let qos = namesake.or(self.find_qos(self.default_qos));
        let mut class = pool["classes"][&partition.name].take();
        class["limits"] = json!({});
        self.add_rules(partition, qos, &mut class);
        let scope = json!({"class": partition.name});
        for qos in [qos, partition.take("qos", |name| self.find_qos(name))].into_iter().flatten() {
            self.add_qos_quotas(qos, &scope, policy);
        }
        partition.remark("partitionname", "becomes a class, whose quotas count apart from those of the default QOS, and which another --qos replaces");
        if ["time", "gpus", "nodes"]
            .iter()
            .any(|key| class["limits"].get(*key).is_none() && pool["limits"].get(*key).is_some())
        {
            partition.remark("partitionname", "inherits the limits of its pool where it has none of its own");
        }
        let [own, main] =
            [partition, self.main].map(|partition| partition.take_number("prioritytier").unwrap_or(1));
        if own != main || namesake.is_none() {
            self.set_priority(&mut class, own.cmp(&main), self.preempts_by_tier);
        }
        if let Some(teams) =
            partition.take_text("allowaccounts").filter(|list| !list.eq_ignore_ascii_case("all"))
        {
            class["teams"] = json!(teams.split(',').collect::<Vec<_>>());
        }
        pool["classes"][&partition.name] = class;
    }
}
