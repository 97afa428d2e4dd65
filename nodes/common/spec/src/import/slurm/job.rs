//! Translates the options of a batch script into the keys of a job.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidegate_types::sorting::CompactSort;

use super::begin::resolve_slurm_begin;
use super::dependency::SlurmDependency;
use super::host_list::expand_host_list;
use super::options::{SLURM_MEMORY_OPTIONS, SlurmOption, SlurmOptionError};
use super::script::{BatchScript, OptionPlace, SbatchCall, current_folder};
use super::settings::SlurmSettings;
use super::values::{LimitSignal, split_exports};
use crate::diagnostics::error::SpecError;
use crate::import::conversion::Converted;

/// The options on which no result depends, each group with a note on what Tidegate has in its place. All other options
/// that are not translated are refused.
const WITHOUT_EFFECT: [(&str, &str); 6] = [
    ("nice", "only `tidegate submit` and `tidegate sbatch` use it"),
    ("time-min", "a job waits until all of its --time fits; `scontrol update TimeLimit=` shortens that"),
    (
        "prefer switches spread-job",
        "choose machines with --partition, --constraint, --nodelist and --exclude",
    ),
    (
        "hint threads-per-core ntasks-per-core ntasks-per-socket mem-bind gpu-bind tres-bind gres-flags cpu-freq gpu-freq \
         oversubscribe overcommit",
        "tasks are not bound to cores, and share the CPUs that the run has reserved",
    ),
    ("kill-on-invalid-dep", "a run whose dependency cannot be met is always cancelled"),
    (
        "wckey profile acctg-freq propagate get-user-env delay-boot extra verbose quiet",
        "Tidegate has no such setting",
    ),
];

/// What to do in place of some of the options that are refused.
const ALTERNATIVES: [(&str, &str); 7] = [
    ("input", "begin the script with `exec < FILE`"),
    ("container container-image", "use `tidegate submit --environment IMAGE`"),
    ("reservation clusters", "submit the script itself, with `tidegate sbatch`"),
    ("priority", "use --nice, or `tidegate submit --priority`"),
    (
        "nodefile batch contiguous network tmp cores-per-socket sockets-per-node extra-node-info",
        "choose machines with --partition, --constraint, --nodelist and --exclude",
    ),
    ("licenses", "licences are not counted; remove it, and limit such jobs with a QOS or a quota"),
    ("no-kill", "a job starts again if one of its nodes is lost; remove it"),
];

const OWN_COPY: &str = "works in its own copy of this directory; to share files, give --chdir the absolute path of a directory that all nodes have";
const NAME_EXPRESSION: &str = "`sbatch` leaves `${{name}}` as it is; for the job's ID use $SLURM_JOB_ID, or submit the script with `tidegate submit`";

/// The unit to which an amount of GPUs or memory applies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AmountPer {
    Job,
    Node,
    Task,
    Cpu,
    Gpu,
}

pub(super) struct ScriptJob<'a> {
    script: BatchScript<'a>,
    call: &'a SbatchCall,
    keys: Value,
    settings: SlurmSettings,
    nodes: Option<u32>,
    /// How many nodes `--nodelist` names.
    listed_nodes: u32,
    gpus: Option<(u32, AmountPer)>,
    mebibytes: Option<(u64, AmountPer)>,
    cpus_per_gpu: u32,
    tasks_per_gpu: Option<u32>,
    min_cpus: u32,
    starts_once: bool,
    mail_users: Vec<String>,
}

impl<'a> ScriptJob<'a> {
    pub(super) fn convert(
        mut script: BatchScript<'a>,
        code: &str,
        call: &'a SbatchCall,
    ) -> Result<Converted, SpecError> {
        let source = script.source;
        let options = std::mem::take(&mut script.options);
        check_together(&mut script, &options)?;
        let mut job = ScriptJob {
            script,
            call,
            keys: json!({"type": "command", "display_name": source.name.rsplit('/').next()}),
            settings: SlurmSettings { arguments: call.arguments.clone(), ..SlurmSettings::default() },
            nodes: None,
            listed_nodes: 0,
            gpus: None,
            mebibytes: None,
            cpus_per_gpu: 0,
            tasks_per_gpu: None,
            min_cpus: 0,
            starts_once: false,
            mail_users: Vec::new(),
        };
        for (at, (option, place)) in options.iter().enumerate() {
            // If an option is repeated, the last occurrence wins.
            if options[at + 1..].iter().all(|(later, _)| later.name != option.name) {
                job.take(option, place).map_err(|error| job.script.error(place, error))?;
            }
        }
        // As in Slurm, an address alone asks for no mail.
        if let Some((_, place)) = options.iter().rfind(|(option, _)| option.name == "mail-user") {
            if options.iter().any(|(option, _)| option.name == "mail-type") {
                job.keys["tidegate"]["notify_email"] = json!(job.mail_users);
            } else {
                job.script.warn(place, "--mail-user has no effect without --mail-type");
            }
        }
        if job.starts_once {
            job.set_variable("no-requeue", 1);
        }
        let nodes = job.count_nodes()?;
        job.reserve(nodes)?;
        job.choose_folder(code, nodes)?;
        if call.is_sbatch {
            job.keep_verbatim();
        }
        job.keys["tidegate"]["slurm"] = json!(job.settings);
        job.keys["command"] = json!(source.text);
        job.script.notes.compact_sort_by_key(|note| note.place().line.unwrap_or(usize::MAX));
        Ok(Converted { keys: job.keys, notes: job.script.notes })
    }

    fn take(&mut self, option: &SlurmOption, place: &OptionPlace) -> Result<(), SlurmOptionError> {
        let SlurmOption { name, value } = option;
        match *name {
            _ if self.call.obeyed.contains(name) => {}
            "job-name" => self.keys["display_name"] = json!(value),
            "comment" => self.keys["description"] = json!(value),
            "partition" if value.contains(',') => {
                self.keys["tidegate"]["partitions"] = json!(Vec::from_iter(value.split(',')))
            }
            "partition" => self.keys["compute"] = json!(value),
            "time" => self.keys["limits"]["timeout"] = json!(option.parse_seconds()?),
            "nodes" => self.nodes = Some(option.count()?),
            "ntasks" => self.settings.ntasks = Some(option.count()?),
            "ntasks-per-node" => self.settings.ntasks_per_node = Some(option.count()?),
            "ntasks-per-gpu" => {
                self.tasks_per_gpu = Some(option.count()?);
                self.set_variable(name, value);
            }
            "cpus-per-task" => self.settings.cpus_per_task = Some(option.count()?),
            "cpus-per-gpu" => self.cpus_per_gpu = option.count()?,
            "mincpus" => self.min_cpus = option.count()?,
            "mem" => self.mebibytes = Some((option.parse_mebibytes()?, AmountPer::Node)),
            "mem-per-cpu" => self.mebibytes = Some((option.parse_mebibytes()?, AmountPer::Cpu)),
            "mem-per-gpu" => self.mebibytes = Some((option.parse_mebibytes()?, AmountPer::Gpu)),
            "gpus" => self.take_gpus(option, AmountPer::Job)?,
            "gres" | "gpus-per-node" => self.take_gpus(option, AmountPer::Node)?,
            "gpus-per-task" => self.take_gpus(option, AmountPer::Task)?,
            "exclusive" if value == "user" || value == "mcs" => {
                self.script.refuse(place, format!("--exclusive={value}"), "for a whole node, use --exclusive")
            }
            "exclusive" => self.settings.exclusive = true,
            "array" => {
                self.keys["tidegate"]["array"] =
                    json!(value.split('%').next().map(|indices| indices.trim_matches(['[', ']'])));
                if let Some((_, max)) = value.split_once('%') {
                    self.keys["tidegate"]["max_concurrent"] =
                        json!(SlurmOption { name, value: max.to_owned() }.count()?);
                }
            }
            "dependency" => self.take_dependency(option, place)?,
            "signal" => {
                LimitSignal::parse(value).ok_or_else(|| option.invalid(LimitSignal::EXPECTED))?;
                self.settings.signal = Some(value.clone());
            }
            "qos" => self.keys["tidegate"]["class"] = json!(value),
            "hold" => self.keys["tidegate"]["hold"] = json!(true),
            "output" => self.settings.output = Some(value.clone()),
            "error" => self.settings.error = Some(value.clone()),
            "open-mode" if value == "append" || value == "truncate" => {
                self.settings.append = value == "append"
            }
            "open-mode" => return Err(option.invalid("`append` or `truncate`")),
            "chdir" => self.settings.chdir = Some(value.clone()),
            "export" => self.take_variables(value, place),
            _ => self.take_other(option, place)?,
        }
        Ok(())
    }

    /// Takes the options that are not about amounts or files.
    fn take_other(&mut self, option: &SlurmOption, place: &OptionPlace) -> Result<(), SlurmOptionError> {
        let SlurmOption { name, value } = option;
        match *name {
            "nodelist" | "exclude" if !value.contains('/') => {
                let names =
                    expand_host_list(value).map_err(|_| option.invalid("hosts such as gpu[01-03],login"))?;
                if *name == "nodelist" {
                    self.listed_nodes = names.iter().collect::<BTreeSet<_>>().len() as u32;
                }
                let key = if *name == "nodelist" { "machines" } else { "exclude_machines" };
                self.keys["tidegate"][key] = json!(names);
            }
            "nodelist" | "exclude" => {
                self.script.refuse(place, format!("--{name} with a file"), "give the names themselves")
            }
            "mail-type" => {
                self.keys["tidegate"]["notify"] = json!(super::mail::translate_mail_types(option)?);
                if value.to_uppercase().contains("ARRAY_TASKS") {
                    self.script
                        .warn(place, "--mail-type=ARRAY_TASKS has no effect: an array sends one message");
                }
            }
            "mail-user" => self.mail_users = value.split(',').map(str::to_owned).collect(),
            "constraint" => self.settings.constraint = Some(value.clone()).filter(|value| !value.is_empty()),
            "gpu-bind" if option.parse_gpu_binding()?.is_some() => self.set_variable(name, value),
            "account" => {
                self.set_variable("job-account", value);
                self.keys["tidegate"]["team"] = json!(value);
            }
            "distribution" => {
                self.set_variable(name, if option.is_cyclic()? { "cyclic" } else { "block" });
            }
            "wait" | "parsable" | "quiet" | "test-only" if self.call.is_sbatch => {}
            "requeue" | "no-requeue" => self.starts_once = *name == "no-requeue",
            // Ignore these options, because every run already behaves that way.
            "wait-all-nodes" | "use-min-nodes" | "ignore-pbs" => {}
            "kill-on-invalid-dep" if value == "yes" => {}
            "begin" if value == "now" => {}
            "begin" => self.keys["tidegate"]["begin"] = json!(resolve_slurm_begin(value)?),
            _ => self.report_untranslated(name, place),
        }
        Ok(())
    }

    fn report_untranslated(&mut self, name: &str, place: &OptionPlace) {
        let find = |table: &[(&str, &'static str)]| {
            table.iter().find(|(names, _)| names.split(' ').any(|known| known == name)).map(|(_, text)| *text)
        };
        if ["wait", "test-only", "parsable", "wrap"].contains(&name) {
            self.script.refuse(place, format!("--{name} in a script"), "give it to `tidegate sbatch`");
        } else if let Some(instead) = find(&WITHOUT_EFFECT) {
            self.script.warn(place, format!("--{name} has no effect here: {instead}"));
        } else {
            self.script.refuse(place, format!("--{name}"), find(&ALTERNATIVES).unwrap_or("remove it"));
        }
    }

    /// Sets the `SLURM_*` environment variable for `option`. Slurm passes some options on to a script as they were
    /// given.
    fn set_variable(&mut self, option: &str, value: impl std::fmt::Display) {
        let name = format!("SLURM_{}", option.to_uppercase().replace('-', "_"));
        self.keys["environment_variables"][name] = json!(value.to_string());
    }

    fn take_gpus(&mut self, option: &SlurmOption, per: AmountPer) -> Result<(), SlurmOptionError> {
        let (model, count) = option.parse_gpus()?;
        if option.name != "gres" {
            self.set_variable(option.name, &option.value);
        }
        if let Some(model) = model {
            self.keys["tidegate"]["require"]["gpu"] = json!(model);
        }
        match per {
            _ if count == 0 => {}
            AmountPer::Task => self.settings.gpus_per_task = Some(count),
            _ => self.gpus = Some((count, per)),
        }
        Ok(())
    }

    /// The command line resolves the conditions that depend on other jobs, and hands none of them to the conversion.
    fn take_dependency(&mut self, option: &SlurmOption, place: &OptionPlace) -> Result<(), SlurmOptionError> {
        let mut after = Vec::new();
        let by_sbatch = "submit the script itself, with `tidegate sbatch`";
        for condition in option.parse_dependencies()? {
            match condition {
                SlurmDependency::Job { id, on } => after.push(json!({"run": id, "on": on})),
                SlurmDependency::Corresponding(id) => {
                    self.script.refuse(place, format!("--dependency=aftercorr:{id} in a job file"), by_sbatch)
                }
                SlurmDependency::Singleton => {
                    self.script.refuse(place, "--dependency=singleton in a job file", by_sbatch)
                }
                SlurmDependency::Unsupported(written) => {
                    let advice = "use `after`, `afterok`, `afternotok`, `afterany`, `aftercorr` and `singleton`, joined by \
                                  commas and without a delay";
                    self.script.refuse(place, format!("--dependency={written}"), advice);
                }
            }
        }
        if !after.is_empty() {
            self.keys["tidegate"]["after"] = json!(after);
        }
        Ok(())
    }

    fn take_variables(&mut self, list: &str, place: &OptionPlace) {
        for item in split_exports(list) {
            match (item.split_once('='), item.to_uppercase().as_str()) {
                (Some((name, value)), _) => self.keys["environment_variables"][name] = json!(value),
                (None, "NONE" | "NIL") => {}
                (None, "ALL") => self.script.refuse(
                    place,
                    "--export=ALL",
                    "use `tidegate sbatch`, which passes on this shell, or name the variables",
                ),
                (None, _) => match std::env::var(item) {
                    Ok(value) => self.keys["environment_variables"][item] = json!(value),
                    Err(error) => self.script.warn(place, format!("--export={item}: {error}")),
                },
            }
        }
    }

    /// Nodes of earlier releases refuse the key, so only a script that would be rewritten gets it.
    fn keep_verbatim(&mut self) {
        let text = &self.script.source.text;
        self.settings.verbatim = text.contains("${{") || text.contains("$[[");
        let is_name = |rest: &str| rest.split_once("}}").is_some_and(|(inner, _)| inner.trim() == "name");
        if text.split("${{").skip(1).any(is_name) {
            self.script.warn(&None, NAME_EXPRESSION);
        }
    }

    /// Returns the number of nodes that the job needs. Also sets the number of tasks, where it follows from the number
    /// of GPUs.
    fn count_nodes(&mut self) -> Result<u32, SpecError> {
        let settings = &mut self.settings;
        if let (None, None, Some((gpus, per))) = (settings.ntasks, settings.ntasks_per_node, self.gpus) {
            let tasks = self.tasks_per_gpu.map(|each| each.saturating_mul(gpus));
            let count =
                if per == AmountPer::Job { &mut settings.ntasks } else { &mut settings.ntasks_per_node };
            *count = tasks.or(settings.gpus_per_task.map(|each| gpus.div_ceil(each)));
        }
        let Some(tasks) = settings.ntasks else { return Ok(self.nodes.unwrap_or(self.listed_nodes.max(1))) };
        let min = settings.ntasks_per_node.map_or(1, |each| tasks.div_ceil(each));
        let nodes = self.nodes.unwrap_or(min.max(self.listed_nodes));
        if nodes < min {
            return Err(self.script.error(
                &None,
                format!("--ntasks={tasks} and --ntasks-per-node need {min} nodes, but --nodes is {nodes}"),
            ));
        }
        if nodes > tasks {
            self.script
                .warn(&None, format!("--ntasks={tasks} cannot use {nodes} nodes, so the run gets {tasks}"));
        }
        Ok(nodes.min(tasks))
    }

    /// Sets the CPUs, memory and GPUs that each instance reserves. All instances of a run are alike, so each reserves
    /// what the first needs.
    fn reserve(&mut self, nodes: u32) -> Result<(), SpecError> {
        let tasks = self.settings.tasks_on(0, nodes);
        let gpus = self
            .gpus
            .map_or(0, |(gpus, per)| if per == AmountPer::Job { gpus.div_ceil(nodes) } else { gpus });
        let gpus = gpus.max(self.settings.gpus_per_task.unwrap_or(0).saturating_mul(tasks));
        let gpus = gpus.max(self.tasks_per_gpu.map_or(0, |each| tasks.div_ceil(each)));
        let cpus = tasks.saturating_mul(self.settings.cpus_per_task.unwrap_or(1));
        let cpus = cpus.max(self.cpus_per_gpu.saturating_mul(gpus)).max(self.min_cpus);
        if gpus == 0 && matches!(self.mebibytes, Some((_, AmountPer::Gpu))) {
            return Err(self.script.error(&None, "--mem-per-gpu needs GPUs; add --gpus, or use --mem"));
        }
        let mebibytes = self.mebibytes.map(|(each, per)| {
            let (option, count) = match per {
                AmountPer::Cpu => ("mem-per-cpu", cpus),
                AmountPer::Gpu => ("mem-per-gpu", gpus),
                AmountPer::Job | AmountPer::Node | AmountPer::Task => return each,
            };
            self.set_variable(option, each);
            each.saturating_mul(count.into())
        });
        self.keys["resources"]["instance_count"] = json!(nodes);
        // `--mem=0` asks for all memory of a node.
        self.settings.exclusive |= self.mebibytes == Some((0, AmountPer::Node));
        if cpus > 1 || !self.settings.exclusive {
            self.keys["resources"]["cpus"] = json!(cpus);
        }
        if let Some(mebibytes @ 1..) = mebibytes {
            self.keys["resources"]["memory"] = json!(format!("{mebibytes}Mi"));
        }
        if gpus > 0 {
            self.keys["resources"]["gpus"] = json!(gpus);
        }
        Ok(())
    }

    fn choose_folder(&mut self, code: &str, nodes: u32) -> Result<(), SpecError> {
        if self.settings.works_in_place() {
            self.set_variable("submit-dir", current_folder()?);
            return Ok(());
        }
        self.keys["code"] = json!(code);
        self.keys["tidegate"]["keep_files"] = json!("10Gi");
        if self.keys["tidegate"].get("after").is_some() {
            self.script.warn(&None, format!("each run of a chain {OWN_COPY}"));
        } else if nodes > 1 {
            self.script.warn(&None, format!("until the run ends or restarts, each machine {OWN_COPY}"));
        }
        Ok(())
    }
}

/// Checks what depends on all `options` of a script and its command line together.
fn check_together(
    script: &mut BatchScript<'_>,
    options: &[(SlurmOption, OptionPlace)],
) -> Result<(), SpecError> {
    if options.iter().all(|(option, _)| option.name != "ignore-pbs") {
        for place in std::mem::take(&mut script.foreign_directives) {
            script.refuse(&place, "a directive of PBS or LSF", "write it as `#SBATCH`, or add --ignore-pbs");
        }
    }

    let mut of_memory = options.iter().filter(|(option, _)| SLURM_MEMORY_OPTIONS.contains(&option.name));
    if let Some((first, _)) = of_memory.next()
        && let Some((_, place)) = of_memory.find(|(other, _)| other.name != first.name)
    {
        return Err(
            script.error(place, "--mem, --mem-per-cpu, and --mem-per-gpu are mutually exclusive; keep one")
        );
    }
    Ok(())
}
