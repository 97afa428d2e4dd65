//! Parses the options of one call of `srun`.

use std::{
    env,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use tidegate_os::search_path::{find_program, list_programs};
use tidegate_spec::{GpuBinding, SlurmOption, expand_host_list, parse_slurm_options, split_exports};

use super::{
    SlurmAllocation, SlurmError,
    environment::{ScriptStart, Variables},
    node_names::host_name,
};
use crate::ranks::{mpi, own_variables};

/// Options that are accepted silently: every step behaves that way anyway, or Slurm too ignores them within a job.
const AS_ALWAYS: &str = "exact exclusive unbuffered quiet verbose job-name partition account qos reservation jobid external-launcher quit-on-interrupt";
/// Options on which no result depends.
const WITHOUT_EFFECT: &str = "cpu-bind cpu_bind mem-bind gpu-bind hint threads-per-core ntasks-per-core \
    ntasks-per-socket cpu-freq gpu-freq gres-flags mem mem-per-cpu mem-per-gpu cpus-per-gpu whole pty propagate \
    preserve-env comment accel-bind mem_bind tres-bind";
/// The variables that set options, in the order in which they override each other.
const DEFAULTS: [(&str, &str); 5] = [
    ("SRUN_CPUS_PER_TASK", "cpus-per-task"),
    ("SLURM_DISTRIBUTION", "distribution"),
    ("SLURM_MPI_TYPE", "mpi"),
    ("SLURM_NTASKS_PER_GPU", "ntasks-per-gpu"),
    ("SLURM_GPU_BIND", "gpu-bind"),
];
/// Names the program of `--task-prolog` for the supervisor of each task.
pub(super) const TASK_PROLOG: &str = "SLURM_TASK_PROLOG";
/// The number of bytes at the start of a file that are searched for the libraries that a program uses.
const HEAD_BYTES: u64 = 4 << 20;

#[derive(Debug, Clone, Default)]
pub(super) struct JobStep {
    pub(super) command: Vec<String>,
    pub(super) variables: Variables,
    pub(super) folder: PathBuf,
    /// The instances that the step may use.
    pub(super) candidates: Vec<u32>,
    pub(super) nodes: Option<u32>,
    pub(super) tasks: u32,
    pub(super) tasks_per_node: Option<u32>,
    pub(super) cpus_per_task: u32,
    pub(super) gpus_per_task: u32,
    pub(super) gpus_per_node: u32,
    pub(super) gpus: u32,
    /// The memory of `--mem` and of `--mem-per-cpu` in MiB, or 0.
    pub(super) memory_per_node: u64,
    pub(super) memory_per_cpu: u64,
    /// The content of the file of `--multi-prog`.
    pub(super) programs: Option<String>,
    pub(super) gpu_binding: Option<GpuBinding>,
    /// The ranks go round the nodes, and do not fill one after the other.
    pub(super) is_cyclic: bool,
    /// Whether the step starts without waiting for the CPUs and GPUs of other steps.
    pub(super) overlaps: bool,
    pub(super) overcommits: bool,
    pub(super) label: bool,
    pub(super) kill_on_bad_exit: bool,
    /// The time from the step's start until all its tasks are killed, in seconds. `wait` is the same, counted from the
    /// end of the first task. 0 means no limit.
    pub(super) time: u64,
    pub(super) wait: u64,
    pub(super) input: Option<String>,
    pub(super) output: Option<String>,
    pub(super) error: Option<String>,
    pub(super) append: bool,
    pub(super) is_mpi: Option<bool>,
    /// Whether the command is the shell line of a daemon of `mpirun`.
    pub(super) is_daemon: bool,
}

impl JobStep {
    pub(super) fn read(job: &SlurmAllocation, args: &[String]) -> Result<JobStep, SlurmError> {
        let (options, command) = parse_slurm_options(args, true)?;
        command.first().ok_or(SlurmError::NoCommand)?;
        let settings = &job.slurm.settings;
        let variables = own_variables();
        let mut step = JobStep {
            command: command.to_vec(),
            folder: env::current_dir()?,
            candidates: (0..job.plan.instances()).collect(),
            cpus_per_task: settings.cpus_per_task.unwrap_or(1),
            gpus_per_task: settings.gpus_per_task.unwrap_or(0),
            append: settings.append,
            // A nested step shares the CPUs of the step that starts it.
            overlaps: variables.contains_key("SLURM_STEP_ID") || variables.contains_key("SLURM_OVERLAP"),
            variables,
            ..JobStep::default()
        };
        for (variable, name) in DEFAULTS {
            if let Some(value) = step.variables.get(variable).filter(|value| !value.is_empty()).cloned() {
                step.take(job, &SlurmOption { name, value })?;
            }
        }
        for (at, option) in options.iter().enumerate() {
            // As in Slurm, only the last value of a repeated option has to be valid.
            if options[at + 1..].iter().all(|later| later.name != option.name) {
                step.take(job, option)?;
            }
        }
        if step.tasks == 0 {
            let nodes = step.nodes.unwrap_or(step.candidates.len() as u32);
            step.tasks = step.tasks_per_node.map_or(settings.tasks(nodes), |each| each.saturating_mul(nodes));
        }
        // Ignore `--mpi` if there is no `mpirun`: many scripts pass `--mpi=pmix` for programs that use only NCCL and
        // need no MPI.
        let requested = step.is_mpi.filter(|is_mpi| !is_mpi || has_mpirun());
        step.is_mpi = requested.or_else(|| Some(uses_open_mpi(command)));
        if step.is_cyclic && step.is_mpi == Some(true) && step.nodes.unwrap_or(job.plan.instances()) > 1 {
            return Err(SlurmError::CyclicMpi);
        }
        step.is_cyclic &= step.is_mpi != Some(true);
        Ok(step)
    }

    /// Returns the command of the task `rank`.
    pub(super) fn find_command(&self, rank: usize) -> Result<Vec<String>, SlurmError> {
        let Some(file) = &self.programs else { return Ok(self.command.clone()) };
        let own = super::multi_prog::find_command(file, rank).ok_or(SlurmError::NoProgram(rank))?;
        Ok([&own[..], &self.command[1..]].concat())
    }

    /// Creates the step that runs `line` on `host`, for a `mpirun` that calls `ssh` to start a daemon.
    pub(super) fn for_daemon(
        job: &SlurmAllocation,
        host: &str,
        line: &[String],
    ) -> Result<JobStep, SlurmError> {
        let instance = mpi::parse_instance(host).filter(|instance| *instance < job.plan.instances());
        Ok(JobStep {
            command: vec![line.join(" ")],
            variables: own_variables(),
            folder: env::current_dir()?,
            candidates: instance
                .map_or_else(|| resolve_instances(job, host), |instance| Ok(vec![instance]))?,
            tasks: 1,
            overlaps: true,
            is_daemon: true,
            ..JobStep::default()
        })
    }

    fn take(&mut self, job: &SlurmAllocation, option: &SlurmOption) -> Result<(), SlurmError> {
        let SlurmOption { name, value } = option;
        let number = || value.parse::<u32>().map_err(|_| option.invalid("a whole number"));
        let file =
            (value != "all").then(|| if value == "none" { "/dev/null".to_owned() } else { value.clone() });
        match *name {
            "nodes" => self.nodes = Some(option.count()?),
            "ntasks" => self.tasks = option.count()?,
            "ntasks-per-node" => self.tasks_per_node = Some(option.count()?),
            "cpus-per-task" => {
                self.cpus_per_task = option.count()?;
                self.variables.insert("SLURM_CPUS_PER_TASK".to_owned(), value.clone());
            }
            "gpus-per-task" => self.gpus_per_task = option.parse_gpus()?.1,
            "gres" | "gpus-per-node" => self.gpus_per_node = option.parse_gpus()?.1,
            "gpus" => self.gpus = option.parse_gpus()?.1,
            "nodelist" => {
                let names = parse_hosts(option)?;
                self.candidates = resolve_instances(job, &names.join(","))?;
                self.nodes.get_or_insert(names.len().min(self.candidates.len()) as u32);
            }
            "exclude" => {
                for name in &parse_hosts(option)? {
                    // If several instances share a host, each occurrence of its name excludes one of them.
                    let first = resolve_instances(job, name)?
                        .into_iter()
                        .find(|instance| self.candidates.contains(instance));
                    self.candidates.retain(|instance| Some(*instance) != first);
                }
            }
            "relative" => self.candidates = (number()?..job.plan.instances()).collect(),
            "overlap" | "oversubscribe" => self.overlaps = true,
            "overcommit" => self.overcommits = true,
            "label" => self.label = true,
            "kill-on-bad-exit" => self.kill_on_bad_exit = value != "0",
            "time" => self.time = option.parse_seconds()?,
            "wait" => self.wait = number()?.into(),
            "input" => self.input = file,
            "output" => self.output = file,
            "error" => self.error = file,
            "open-mode" => self.append = value == "append",
            "chdir" => {
                self.folder = Path::new(value)
                    .canonicalize()
                    .map_err(|error| SlurmError::Path { path: value.clone(), error })?;
            }
            "mpi" => self.is_mpi = Some(value != "none"),
            _ => self.take_task_option(job, option)?,
        }
        Ok(())
    }

    /// Takes the options that decide what each task starts with.
    fn take_task_option(&mut self, job: &SlurmAllocation, option: &SlurmOption) -> Result<(), SlurmError> {
        let SlurmOption { name, value } = option;
        let is_among = |names: &str| names.split(' ').any(|known| known == *name);
        match *name {
            "export" => {
                if !split_exports(value).any(|item| item.eq_ignore_ascii_case("all")) {
                    let start = ScriptStart::read(job)?.variables;
                    self.variables.retain(|name, _| {
                        start.contains_key(name) || split_exports(value).any(|item| item == name)
                    });
                }
                let set = split_exports(value).filter_map(|item| item.split_once('='));
                self.variables.extend(set.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            "ntasks-per-gpu" => self.gpu_binding = Some(GpuBinding::Single(option.count()?)),
            "gpu-bind" if let Some(binding) = option.parse_gpu_binding()? => self.gpu_binding = Some(binding),
            "distribution" => self.is_cyclic = option.is_cyclic()?,
            "mem" if job.find_memory().is_some() => self.memory_per_node = option.parse_mebibytes()?,
            "mem-per-cpu" if job.find_memory().is_some() => self.memory_per_cpu = option.parse_mebibytes()?,
            "multi-prog" => {
                let path = self.command[0].clone();
                let text = File::open(&path).and_then(|file| std::io::read_to_string(file.take(HEAD_BYTES)));
                self.programs = Some(text.map_err(|error| SlurmError::Path { path, error })?);
            }
            "task-prolog" => {
                self.variables.insert(TASK_PROLOG.to_owned(), value.clone());
            }
            "cpu-bind" | "cpu_bind" if ["q", "quiet", "no", "none"].contains(&value.as_str()) => {}
            _ if is_among(AS_ALWAYS) => {}
            _ if is_among(WITHOUT_EFFECT) => eprintln!("srun: warning: --{name} has no effect in Tidegate"),
            _ => return Err(SlurmError::Unsupported(name)),
        }
        Ok(())
    }
}

fn parse_hosts(option: &SlurmOption) -> Result<Vec<String>, SlurmError> {
    Ok(expand_host_list(&option.value).map_err(|_| option.invalid("hosts such as gpu[01-03],login"))?)
}

/// Returns whether the `PATH` has an `mpirun` other than the one in a script's own folder of programs.
fn has_mpirun() -> bool {
    list_programs("mpirun").iter().any(|program| !program.with_file_name("../allocation").exists())
}

fn resolve_instances(job: &SlurmAllocation, list: &str) -> Result<Vec<u32>, SlurmError> {
    let own = host_name();
    let has_name = |instance: u32, name: &str| {
        job.nodes[instance as usize] == name || instance == job.plan.instance && name == own
    };
    let all = || 0..job.plan.instances();
    match list.split(',').find(|name| !all().any(|instance| has_name(instance, name))) {
        Some(unknown) => Err(SlurmError::UnknownNode(unknown.to_owned())),
        None => Ok(all().filter(|instance| list.split(',').any(|name| has_name(*instance, name))).collect()),
    }
}

/// Returns `true` if a word of `command` is a program that is linked with Open MPI, or a script that imports `mpi4py`.
fn uses_open_mpi(command: &[String]) -> bool {
    let program = find_program(&[command[0].as_str()]);
    let is_mpi = |file: PathBuf| {
        let mut head = Vec::new();
        // Treat an unreadable file as not using MPI. The task reports the error later.
        let is_read = file.is_file()
            && File::open(file).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).is_ok();
        let markers = if head.starts_with(b"\x7fELF") {
            ["\0libmpi.so.40\0", "\0libmpi_mpifh.so"]
        } else {
            ["from mpi4py ", "import mpi4py"]
        };
        let text = String::from_utf8_lossy(&head);
        is_read && markers.iter().any(|marker| text.contains(marker))
    };
    command.iter().any(|arg| arg == "mpi4py")
        || program.into_iter().chain(command.iter().take(8).map(PathBuf::from)).any(is_mpi)
}
