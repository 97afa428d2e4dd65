//! Lists what a conversion does not carry over, by what will now happen.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::entries::{SiteFiles, SiteSetting};

/// What a difference from Slurm affects, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Consequence {
    Access,
    Limits,
    Placement,
    Preemption,
    Order,
    Other,
}

impl Consequence {
    fn to_heading(self) -> &'static str {
        match self {
            Consequence::Access => "Changes of access:",
            Consequence::Limits => "Changes of limits:",
            Consequence::Placement => "Changes of placement:",
            Consequence::Preemption => "Changes of preemption:",
            Consequence::Order => "Changes of the queue's order:",
            Consequence::Other => "Other settings:",
        }
    }
}

/// The settings that say what holds in Tidegate anyway.
const IMPLIED: &str = "state=up state=unknown state=idle default=no oversubscribe=no shared=no shared=0 allowgroups=all \
    allowaccounts=all allowqos=all allocnodes=all usagefactor=1.000000 usagefactor=1 gracetime=00:00:00 gracetime=0 \
    preemptmode=cluster preemptmode=requeue share=1 selecttype=select/cons_tres selecttype=select/cons_res \
    schedulertype=sched/backfill prioritytype=priority/multifactor preempttype=preempt/none adminlevel=none hidden=no \
    rootonly=no reqresv=no lln=no exclusiveuser=no minnodes=0 minnodes=1 jobrequeue=1 killwait=30 overtimelimit=0 \
    overtimelimit=none priorityjobfactor=1 weight=1 maxmempernode=0 defmempernode=0 privatedata=none \
    priorityusageresetperiod=none defaulttime=none qos=n/a";

/// Parts of the names of the settings that concern only Slurm's own daemons and records.
const OF_DAEMONS: &str = "slurmctld slurmd slurmuser slurmsched accountingstor defaultstorage statesave auth cred crypto \
    proctrack jobacct jobcomp acctgather switchtype controlmachine controladdr backup logtime debug plugindir \
    messagetimeout tcptimeout batchstarttimeout unkillablestep treewidth communicationparameters portrange";

/// Further settings that change nothing for a job: whole names, or names with a value.
const WITHOUT_EFFECT: &str = "description organization comment port nodeaddr bcastaddr returntoservice minjobage \
    fastschedule cachegroups grestypes autodetect enforcepartlimits disablerootjobs schedulerport firstjobid maxjobid \
    waittime=0 inactivelimit=0 completewait mpidefault=none taskplugin=task/none usepam=0 topologyplugin=topology/none";

/// What happens without a setting. A name that ends in `*` stands for all that begin like it, and the first match holds.
const CONSEQUENCES: [(&str, Consequence, &str); 24] = [
    ("include", Consequence::Access, "whatever it defines is missing, unless you also name its files"),
    ("jobsubmitplugins", Consequence::Access, "no plugin rejects or changes a job"),
    ("privatedata", Consequence::Access, "everyone in the workspace sees all jobs, machines and usage"),
    ("allocnodes", Consequence::Access, "jobs can be submitted from any machine"),
    ("reqresv", Consequence::Access, "a job needs no reservation"),
    ("coordinator*", Consequence::Access, "only an operator can manage the team and the jobs of others"),
    ("defaulttime", Consequence::Limits, "a job without --time gets the time limit of its partition"),
    ("defmem*", Consequence::Limits, "a job without --mem does not get this amount reserved"),
    ("overtimelimit", Consequence::Limits, "a job is stopped at its time limit"),
    ("licenses", Consequence::Limits, "licences are not counted, so no job waits for one"),
    (
        "grptresmins*",
        Consequence::Limits,
        "this budget no longer holds; a budget is for GPUs or CPUs, and for a day, a week or a month",
    ),
    ("maxstep* maxtasks*", Consequence::Other, "is not carried over"),
    ("max* grp* minnodes mintres* minprio*", Consequence::Limits, "this limit no longer holds"),
    (
        "oversubscribe shared",
        Consequence::Placement,
        "jobs share a machine unless they ask for --exclusive, and no CPU is given to two jobs",
    ),
    (
        "selecttype exclusiveuser",
        Consequence::Placement,
        "jobs of all users share a machine unless they ask for --exclusive",
    ),
    (
        "selecttypeparameters",
        Consequence::Placement,
        "each job reserves the CPUs and the memory that it asks for, and a CPU is a hardware thread",
    ),
    (
        "weight lln topology*",
        Consequence::Placement,
        "among the machines that suit a job, it gets the one on which it leaves the smallest gap",
    ),
    (
        "state downnodes",
        Consequence::Placement,
        "a machine takes jobs as soon as it has joined; `tidegate node drain` prevents that",
    ),
    (
        "corespec* cpuspec* memspec*",
        Consequence::Placement,
        "nothing is set aside for the system; lower --cpus and --memory of the machine",
    ),
    (
        "jobrequeue",
        Consequence::Preemption,
        "a job that is preempted or loses its machine starts again, unless it has --no-requeue",
    ),
    ("gracetime", Consequence::Preemption, "a preempted job has only the time of KillWait to end"),
    ("preempt*", Consequence::Preemption, "it plays no part in which job is preempted"),
    (
        "priority* tresbilling* usage* share* schedulerparameters",
        Consequence::Order,
        "it plays no part in the order of the queue",
    ),
    (
        "schedulertype",
        Consequence::Order,
        "a job may start early if that does not delay the first one in the queue",
    ),
];

/// The number of settings that a line quotes.
const QUOTED_SETTINGS: usize = 6;

pub(super) fn is_implied(key: &str, value: &str) -> bool {
    let pair = format!("{key}={value}");
    let is_unlimited = ["unlimited", "infinite", "-1"].iter().any(|word| word.eq_ignore_ascii_case(value));
    (is_unlimited && key != "overtimelimit")
        || value.is_empty()
        || IMPLIED.split_whitespace().any(|known| known.eq_ignore_ascii_case(&pair))
}

fn has_no_effect(setting: &SiteSetting) -> bool {
    let pair = format!("{}={}", setting.key, setting.value);
    OF_DAEMONS.split_whitespace().any(|part| setting.key.contains(part))
        || WITHOUT_EFFECT
            .split_whitespace()
            .any(|known| known == setting.key || known.eq_ignore_ascii_case(&pair))
}

fn find_consequence(key: &str) -> (Consequence, String) {
    let matches = |name: &str| name.strip_suffix('*').map_or(name == key, |prefix| key.starts_with(prefix));
    match CONSEQUENCES.iter().find(|(names, ..)| names.split(' ').any(matches)) {
        Some((_, consequence, text)) => (*consequence, (*text).to_owned()),
        None => (Consequence::Other, "is not carried over".to_owned()),
    }
}

/// The settings of one file that have the same consequence.
struct LossGroup<'a> {
    consequence: Consequence,
    text: String,
    settings: Vec<&'a SiteSetting>,
}

impl LossGroup<'_> {
    fn takes(&self, setting: &SiteSetting, consequence: Consequence, text: &str) -> bool {
        let first = self.settings[0];
        self.consequence == consequence
            && self.text == text
            && first.file == setting.file
            && (consequence != Consequence::Other || first.key == setting.key)
    }

    fn format(&self) -> String {
        let numbers = Vec::from_iter(BTreeSet::from_iter(self.settings.iter().map(|setting| setting.line)));
        let format_range = |range: &[usize]| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        };
        let lines = Vec::from_iter(numbers.chunk_by(|a, b| a + 1 == *b).map(format_range)).join(",");

        let mut seen = BTreeSet::new();
        let distinct = self.settings.iter().filter(|setting| seen.insert(setting.written.as_str()));
        let mut quoted = Vec::from_iter(distinct.map(|setting| format!("`{:.200}`", setting.written)));
        if quoted.len() > QUOTED_SETTINGS {
            let rest = quoted.split_off(QUOTED_SETTINGS);
            quoted.push(format!("and {} more", rest.len()));
        }
        let separator = if self.text.starts_with("is ") { "" } else { ":" };
        format!("{}:{lines}: {}{separator} {}", self.settings[0].file, quoted.join(", "), self.text)
    }
}

/// Returns the lines of the list: a section for each kind of consequence, and one line for the settings that have none.
pub(super) fn list_losses(site: &SiteFiles) -> Vec<String> {
    let entries = site.entries.iter().filter(|entry| !entry.is_template()).chain([&site.general]);
    let in_force = BTreeSet::from_iter(entries.flat_map(|entry| entry.settings.values()).map(Rc::as_ptr));
    let mut groups: Vec<LossGroup<'_>> = Vec::new();
    let mut without_effect = BTreeSet::new();
    for setting in &site.settings {
        let mut fates = setting.remarks.take();
        let is_superseded = setting.is_replaced.get() && !in_force.contains(&Rc::as_ptr(setting));
        if fates.is_empty() && !setting.is_carried.get() && !is_superseded {
            if has_no_effect(setting) {
                without_effect
                    .insert(format!("{:.60}", setting.written.split('=').next().unwrap_or_default()));
            } else {
                fates.insert(find_consequence(&setting.key));
            }
        }
        for (consequence, text) in fates {
            match groups.iter_mut().find(|group| group.takes(setting, consequence, &text)) {
                Some(group) => group.settings.push(setting),
                None => groups.push(LossGroup { consequence, text, settings: vec![&**setting] }),
            }
        }
    }

    let mut sections: BTreeMap<Consequence, Vec<String>> = BTreeMap::new();
    for (consequence, text) in site.notes.take() {
        sections.entry(consequence).or_default().push(text.to_owned());
    }
    for group in groups {
        sections.entry(group.consequence).or_default().push(group.format());
    }

    let mut lines = Vec::new();
    for (consequence, section) in sections {
        lines.push(consequence.to_heading().to_owned());
        lines.extend(section);
    }
    if !without_effect.is_empty() {
        lines.push(format!("Without an effect on jobs: {}", Vec::from_iter(without_effect).join(", ")));
    }
    lines
}
