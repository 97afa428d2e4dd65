//! `sinfo` lists partitions, with their machines.

use super::columns::{CodedField, SlurmColumns, add_empty_fields};
use super::expand_lists;
use super::jobs::SlurmClusters;
use super::machines::{SlurmCluster, SlurmMachine, format_gres_prefix};
use super::policy::SlurmPartition;
use super::times::{format_short, print_date};
use clap::Args;
use std::collections::HashMap;
use std::rc::Rc;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_os::env_vars::SINFO_FORMAT;
use tidegate_spec::compress_host_list;

/// The machines of a pool that share one line of output. A pool without machines also has a line.
struct MachineGroup {
    cluster: Rc<SlurmCluster>,
    partition: Rc<SlurmPartition>,
    machines: Vec<SlurmMachine>,
}

/// The headings of the fields that describe a whole group. Machines that differ in any other field get separate lines.
const SUMS: [&str; 5] = ["NODELIST", "NODES", "NODES(A/I)", "NODES(A/I/O/T)", "CPUS(A/I/O/T)"];

const FIELDS: &[CodedField<MachineGroup>] = &[
    ("P", "Partition", "PARTITION", |group| {
        Ok(format!("{}{}", group.partition.name(), if group.partition.is_default() { "*" } else { "" }))
    }),
    ("R", "PartitionName", "PARTITION", |group| Ok(group.partition.name().to_owned())),
    ("a", "Available", "AVAIL", |group| {
        Ok(if group.partition.pool.drained.is_some() { "down" } else { "up" }.to_owned())
    }),
    ("l", "Time", "TIMELIMIT", |group| {
        Ok(group.partition.find_time("limits").map_or("infinite".to_owned(), format_short))
    }),
    ("L", "DefaultTime", "DEFAULTTIME", |group| {
        Ok(group.partition.find_time("defaults").map_or("n/a".to_owned(), format_short))
    }),
    ("N", "NodeList", "NODELIST", |group| Ok(format_names(&group.machines))),
    ("D", "Nodes", "NODES", |group| Ok(group.machines.len().to_string())),
    ("A", "NodeAI", "NODES(A/I)", |group| Ok(format_counts(&group.count_machines()[..2]))),
    ("F", "NodeAIOT", "NODES(A/I/O/T)", |group| Ok(format_counts(&group.count_machines()))),
    ("C", "CPUsState", "CPUS(A/I/O/T)", |group| Ok(format_counts(&group.count_cpus()))),
    ("n", "NodeHost", "HOSTNAMES", |group| group.describe(|machine| machine.name.clone())),
    ("o", "NodeAddr", "NODE_ADDR", |group| group.describe(SlurmMachine::format_address)),
    ("t", "StateCompact", "STATE", |group| group.describe(|machine| machine.find_state()[1].to_owned())),
    ("T", "StateLong", "STATE", |group| group.describe(|machine| machine.find_state()[0].to_owned())),
    ("c", "CPUs", "CPUS", |group| group.describe(|machine| machine.count_cpus().to_string())),
    ("m", "Memory", "MEMORY", |group| {
        group.describe(|machine| machine.sum(|node| node.memory_mib).to_string())
    }),
    ("", "AllocMem", "ALLOCMEM", |group| {
        group.describe(|machine| machine.count_allocated_memory().to_string())
    }),
    ("e", "FreeMem", "FREE_MEM", |group| group.describe(format_free_memory)),
    ("G", "Gres", "GRES", |group| group.describe(|machine| machine.format_gpus(false))),
    ("", "GresUsed", "GRES_USED", format_used_gpus),
    ("f", "Features", "AVAIL_FEATURES", |group| group.describe(SlurmMachine::format_features)),
    ("b", "features_act", "ACTIVE_FEATURES", |group| group.describe(SlurmMachine::format_features)),
    ("E", "Reason", "REASON", |group| {
        group.describe(|machine| machine.first().reason.clone().unwrap_or("none".to_owned()))
    }),
    // Toil reads the tier as a number.
    ("p", "PriorityTier", "PRIO_TIER", |group| Ok(group.partition.find_tier().to_string())),
    ("V", "Cluster", "CLUSTER", |group| Ok(group.cluster.name().to_owned())),
];

const EMPTY_FIELDS: &str = "MaxCPUsPerNode:B:MAX_CPUS_PER_NODE Disk:d:TMP_DISK Groups:g:GROUPS \
    TimeStamp:H:TIMESTAMP OverSubscribe:h:OVERSUBSCRIBE \
    PriorityJobFactor:I:PRIO_JOB_FACTOR PreemptMode:M:PREEMPT_MODE CPUsLoad:O:CPU_LOAD \
    Root:r:ROOT AllocNodes:S:ALLOCNODES Size:s:JOB_SIZE UserLong:U:USER User:u:USER \
    Version:v:VERSION Weight:w:WEIGHT Sockets:X:SOCKETS Cores:Y:CORES \
    Threads:Z:THREADS SocketCoreThread:z:S:C:T Comment Extra Port StateComplete";

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct SinfoArgs {
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<String>,
    #[arg(short, long)]
    nodes: Vec<String>,
    #[arg(short = 't', long, alias = "state", value_delimiter = ',')]
    states: Vec<String>,
    /// Print a line for each machine
    #[arg(short = 'N', long = "Node")]
    by_node: bool,
    #[arg(short, long)]
    summarize: bool,
    #[arg(short, long)]
    long: bool,
    /// List the machines that are out of service, and why
    #[arg(short = 'R', long)]
    list_reasons: bool,
    /// List the bookings
    #[arg(short = 'T', long)]
    reservation: bool,
    #[arg(short = 'o', long)]
    format: Option<String>,
    #[arg(short = 'O', long = "Format", value_name = "FIELDS")]
    long_format: Option<String>,
    #[arg(short = 'h', long)]
    noheader: bool,
    /// Ignored: no partition is hidden
    #[arg(short, long = "all")]
    _all: bool,
    /// Ignored: machines that differ always get separate lines
    #[arg(short = 'e', long = "exact")]
    _exact: bool,
    /// Ignored: amounts are always printed in their original units
    #[arg(long = "noconvert")]
    _no_convert: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
    #[arg(long = "help", action = clap::ArgAction::Help)]
    _help: Option<bool>,
}

impl SinfoArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        if self.reservation {
            return super::reservations::print_table(cluster, !self.noheader);
        }
        let fields = add_empty_fields(FIELDS, EMPTY_FIELDS);
        let rows = self.list_rows(cluster)?;
        let columns = match (&self.long_format, &self.format) {
            (Some(names), _) => SlurmColumns::parse_names(&fields, names)?,
            (None, Some(format)) => SlurmColumns::parse_codes(&fields, format)?,
            (None, None) => SlurmColumns::parse_codes(&fields, &self.choose_format(&rows))?,
        };
        let groups = if self.by_node { rows } else { merge_rows(rows, &columns)? };
        if self.long && !self.noheader {
            print_date()?;
        }
        columns.print(&groups, !self.noheader)?;
        let is_overview = self.partition.is_empty() && !self.noheader && !self.list_reasons;
        if is_overview && cluster.may_have_partition_classes() {
            note("sinfo: a class that stands for a partition is only listed if --partition names it");
        }
        Ok(())
    }

    /// Returns a group for each machine, and for each pool without machines.
    fn list_rows(&self, cluster: &Rc<SlurmCluster>) -> Result<Vec<MachineGroup>, CliError> {
        let names = expand_lists(&self.nodes)?;
        let fits = |machine: &SlurmMachine| {
            let has_state = |wanted: &String| {
                let wanted = wanted.to_lowercase();
                // As in Slurm, `alloc` includes machines that are partly in use.
                let is_in_use = wanted.starts_with("alloc") && machine.find_state()[0] == "mixed";
                wanted == "all"
                    || is_in_use
                    || machine.find_state().iter().any(|state| state.starts_with(&wanted))
            };
            (names.is_empty() || names.contains(&machine.name))
                && (self.states.is_empty() || self.states.iter().any(has_state))
                && (!self.list_reasons || machine.first().reason.is_some())
        };
        let machines = cluster.list_machines()?;
        let mut rows = Vec::new();
        for partition in cluster.list_partitions(&self.partition).into_iter().map(Rc::new) {
            let own: Vec<_> =
                machines.iter().filter(|machine| partition.has_machine(machine) && fits(machine)).collect();
            if own.is_empty() && !self.by_node && !self.list_reasons {
                rows.push(MachineGroup {
                    cluster: cluster.clone(),
                    partition: partition.clone(),
                    machines: Vec::new(),
                });
            }
            rows.extend(own.into_iter().map(|machine| MachineGroup {
                cluster: cluster.clone(),
                partition: partition.clone(),
                machines: vec![machine.clone()],
            }));
        }
        Ok(rows)
    }

    /// Returns the format that the flags select, with room for the longest names.
    fn choose_format(&self, rows: &[MachineGroup]) -> String {
        let pool = rows.iter().map(|row| row.partition.name().len() + 1).fold(9, usize::max);
        let node =
            rows.iter().flat_map(|row| &row.machines).map(|machine| machine.name.len()).fold(8, usize::max);
        match self {
            SinfoArgs { list_reasons: true, .. } => "%20E %N".to_owned(),
            SinfoArgs { summarize: true, .. } => format!("%{pool}P %.5a %.10l %.16F %N"),
            SinfoArgs { by_node: true, long: true, .. } => {
                format!("%{node}N %.6D %.{pool}P %.11T %4c %.6m %.8f %20E")
            }
            SinfoArgs { by_node: true, .. } => format!("%{node}N %.6D %.{pool}P %6t"),
            SinfoArgs { long: true, .. } => format!("%{pool}P %.5a %.10l %.6D %.11T %N"),
            _ => std::env::var(SINFO_FORMAT).unwrap_or_else(|_| format!("%{pool}P %.5a %.10l %.6D %.6t %N")),
        }
    }
}

/// Joins the rows that have the same text in all columns but the sums.
fn merge_rows(
    rows: Vec<MachineGroup>,
    table: &SlurmColumns<MachineGroup>,
) -> Result<Vec<MachineGroup>, ClientError> {
    let has_pools = table.columns.iter().any(|column| column.heading == "PARTITION");
    let has_machines = rows.iter().any(|row| !row.machines.is_empty());
    let mut groups: Vec<MachineGroup> = Vec::new();
    let mut positions = HashMap::new();
    for row in rows.into_iter().filter(|row| has_pools || !has_machines || !row.machines.is_empty()) {
        let cells = table
            .columns
            .iter()
            .filter(|column| !SUMS.contains(&column.heading))
            .map(|column| (column.value)(&row));
        let at = *positions.entry(cells.collect::<Result<Vec<_>, _>>()?).or_insert(groups.len());
        match groups.get_mut(at) {
            Some(group) => {
                // A machine that is in several partitions counts once on a line that does not tell them apart.
                for machine in row.machines {
                    if has_pools || group.machines.iter().all(|known| known.name != machine.name) {
                        group.machines.push(machine);
                    }
                }
            }
            None => groups.push(row),
        }
    }
    Ok(groups)
}

impl MachineGroup {
    fn describe(&self, describe: fn(&SlurmMachine) -> String) -> Result<String, ClientError> {
        Ok(self.machines.first().map_or("n/a".to_owned(), describe))
    }

    /// Counts the machines that are in use, idle or out of service, and all.
    fn count_machines(&self) -> [u64; 4] {
        self.count(|machine| (machine.nodes.iter().any(|node| !node.runs.is_empty()).into(), 1))
    }

    fn count_cpus(&self) -> [u64; 4] {
        self.count(|machine| (machine.count_allocated_cpus(), machine.count_cpus()))
    }

    fn count(&self, count_used_and_all: fn(&SlurmMachine) -> (u64, u64)) -> [u64; 4] {
        let mut counts = [0; 4];
        for machine in &self.machines {
            let (used, all) = count_used_and_all(machine);
            counts[0] += used;
            counts[if machine.is_up() { 1 } else { 2 }] += all - used;
            counts[3] += all;
        }
        counts
    }
}

fn format_counts(counts: &[u64]) -> String {
    counts.iter().map(u64::to_string).collect::<Vec<_>>().join("/")
}

fn format_free_memory(machine: &SlurmMachine) -> String {
    let usage = machine.first().usage.as_ref();
    usage
        .map_or("N/A".to_owned(), |usage| usage.total_memory_mib.saturating_sub(usage.memory_mib).to_string())
}

pub(crate) fn format_names(machines: &[SlurmMachine]) -> String {
    compress_host_list(&machines.iter().map(|machine| machine.name.clone()).collect::<Vec<_>>())
}

fn format_used_gpus(group: &MachineGroup) -> Result<String, ClientError> {
    let Some(machine) = group.machines.first().filter(|machine| machine.first().gpus > 0.0) else {
        return group.describe(|machine| machine.format_gpus(true));
    };
    let indexes = group.cluster.format_gpu_indexes(&|gpu| {
        !gpu.holders.is_empty() && machine.nodes.iter().any(|node| node.name == gpu.node)
    })?;
    Ok(format!("{}{indexes}", format_gres_prefix(machine.first())))
}
