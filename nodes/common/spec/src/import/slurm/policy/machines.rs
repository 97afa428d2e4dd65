//! Translates nodes and their GPUs into the commands with which machines join.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_types::action::quoted;
use tidegate_types::machine::{DOMAIN_LABEL, GPU_LABEL};

use super::entries::{SiteEntry, SiteFiles};
use super::losses::Consequence;
use crate::import::slurm::{compress_host_list, expand_host_list};

/// The label with the type that a machine's GPUs have in Slurm.
const TYPE_LABEL: &str = "gres";

/// More GPUs than any machine has.
const MAX_GPUS: usize = 256;

/// What `gres.conf` says about the GPUs of one machine.
#[derive(Clone, Default)]
struct SiteGpus {
    types: BTreeSet<String>,
    /// The number of each device file, with its type.
    devices: BTreeMap<u32, Option<String>>,
}

impl SiteGpus {
    /// Adds `count` GPUs of a type to those that the machine has `offered`. As in Slurm, the first ones are taken.
    fn offer(&self, kind: Option<&str>, count: usize, offered: &mut BTreeSet<u32>) {
        let has_kind = |own: &Option<String>| kind.is_none() || own.is_none() || own.as_deref() == kind;
        let is_described =
            |number: &u32| self.devices.is_empty() || self.devices.get(number).is_some_and(has_kind);
        let free = (0..MAX_GPUS as u32).filter(|number| is_described(number) && !offered.contains(number));
        let chosen = Vec::from_iter(free.take(count));
        offered.extend(chosen);
    }
}

pub(super) fn list_features(node: &SiteEntry) -> impl Iterator<Item = &str> {
    let list = node.take_text("feature").or(node.take_text("features")).unwrap_or_default();
    list.split(',').filter(|feature| !feature.is_empty())
}

/// Returns the numbers in a list such as `/dev/nvidia[2-3]`.
fn parse_devices(list: &str) -> Option<Vec<u32>> {
    expand_host_list(list).ok()?.iter().map(|path| path.strip_prefix("/dev/nvidia")?.parse().ok()).collect()
}

/// Reads `gres.conf`. The empty name stands for all machines.
fn read_gpus(site: &SiteFiles) -> BTreeMap<String, SiteGpus> {
    let mut machines: BTreeMap<String, SiteGpus> = BTreeMap::new();
    for gres in site.list("gres") {
        let mut names = gres.take_hosts("nodename");
        gres.accept(&["name", "count"]);
        if gres.peek("name").is_some_and(|name| name != "gpu") {
            gres.accept(&["type", "file"]);
            gres.remark(
                "name",
                Consequence::Placement,
                "only GPUs are reserved, so a job that asks for this resource is rejected",
            );
            continue;
        }

        let devices = gres.take("file", parse_devices).unwrap_or_default();
        if devices.is_empty() {
            gres.remark(
                "file",
                Consequence::Placement,
                "the machine offers its first GPUs, up to their number in slurm.conf",
            );
        }
        if gres.peek("nodename").is_none() {
            names.push(String::new());
        }
        for name in names {
            let own = machines.entry(name).or_default();
            let kind = gres.take_text("type").map(str::to_owned);
            own.types.extend(kind.clone());
            own.devices.extend(devices.iter().map(|number| (*number, kind.clone())));
        }
    }
    machines
}

/// Lists the commands with which the machines join. `pools` has the pool of each machine that is in a partition.
pub(super) fn list_commands(site: &SiteFiles, pools: &BTreeMap<String, String>) -> Vec<String> {
    let gpus = read_gpus(site);
    let mut lines = Vec::new();
    for node in site.list("nodename") {
        let names = node.take_hosts("nodename");
        if node.peek("nodehostname").is_some() && node.take_hosts("nodehostname") != names {
            let text =
                "partitions know a machine by its name in Slurm, so it must join with that as its --name";
            node.remark("nodehostname", Consequence::Placement, text);
        }

        let options = list_options(node);
        let mut groups: Vec<(String, Vec<String>)> = Vec::new();
        for name in names {
            let Some(pool) = pools.get(&name) else {
                node.remark(
                    "nodename",
                    Consequence::Placement,
                    "the machines that are in no partition get no pool",
                );
                continue;
            };
            let own = gpus.get(&name).or(gpus.get("")).cloned().unwrap_or_default();
            let command = format!("in pool {pool}: {}", format_command(node, own, &options));
            match groups.iter_mut().find(|(known, _)| *known == command) {
                Some((_, names)) => names.push(name),
                None => groups.push((command, vec![name])),
            }
        }
        lines
            .extend(groups.iter().map(|(command, names)| format!("{} {command}", compress_host_list(names))));
    }
    lines
}

/// Lists the options for the CPUs, the memory and the features of a `NodeName` line.
fn list_options(node: &SiteEntry) -> Vec<String> {
    let factors = ["boards", "sockets", "socketsperboard", "corespersocket", "threadspercore"];
    let product = factors.iter().filter_map(|key| node.take_number(key)).reduce(u64::saturating_mul);
    let cpus = node.take_number("cpus").or(node.take_number("procs")).or(product);
    let mut options = Vec::from_iter(cpus.map(|cpus| format!("--cpus {cpus}")));
    options.extend(node.take_number("realmemory").map(|mebibytes| format!("--memory {mebibytes}Mi")));

    for feature in list_features(node) {
        // A constraint also matches the value of a label, so a feature can stay clear of the built-in names.
        let is_taken = [GPU_LABEL, TYPE_LABEL, DOMAIN_LABEL].contains(&feature);
        let label = if is_taken { format!("feature.{feature}={feature}") } else { format!("{feature}=true") };
        options.push(format!("--label {}", quoted(&label)));
    }
    options
}

fn format_command(node: &SiteEntry, mut gpus: SiteGpus, options: &[String]) -> String {
    let mut offered = BTreeSet::new();
    for resource in
        node.take_text("gres").unwrap_or_default().split(',').filter(|resource| !resource.is_empty())
    {
        match resource.split('(').next().unwrap_or_default().split(':').collect::<Vec<_>>()[..] {
            ["gpu", ref rest @ ..] => {
                let count = rest.last().and_then(|count| count.parse().ok());
                let names = &rest[..rest.len() - usize::from(count.is_some())];
                let kind = names.first().copied().filter(|name| *name != "no_consume");
                gpus.types.extend(kind.map(str::to_owned));
                gpus.offer(kind, count.unwrap_or(1), &mut offered);
            }
            _ => node.remark(
                "gres",
                Consequence::Placement,
                "only GPUs are reserved, so a job that asks for another resource is rejected",
            ),
        }
    }

    // An empty list hides the GPUs of a machine on which Slurm had none.
    let devices = Vec::from_iter(offered.iter().map(u32::to_string)).join(",");
    let mut words = vec![format!("CUDA_VISIBLE_DEVICES={devices} tidegate worker join TOKEN")];
    words.extend_from_slice(options);
    if offered.is_empty() {
        return words.join(" ");
    }
    match gpus.types.first() {
        Some(only) if gpus.types.len() == 1 => {
            words.push(format!("--label {}", quoted(&format!("{TYPE_LABEL}={only}"))))
        }
        Some(_) => {
            let text = "on a machine with several types, a type must occur in the name of the GPU's model, and is not used if another machine has only that type";
            node.remark("gres", Consequence::Placement, text);
        }
        None => {}
    }
    words.join(" ")
}
