//! What one call of `srun` asks for.

use std::{
    env,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use tidegate_os::env_vars::PATH;
use tidegate_spec::{SlurmOption, parse_slurm_options};

use super::{
    SlurmAllocation, SlurmError,
    environment::{ScriptStart, Variables},
    node_names::host_name,
};
use crate::ranks::{mpi, own_variables};

/// Options that are accepted silently: every step behaves so anyway, or Slurm too ignores them within a job.
const AS_ALWAYS: &str =
    "exact exclusive unbuffered quiet verbose job-name partition account qos jobid external-launcher";
/// Options on which no result depends.
const WITHOUT_EFFECT: &str = "cpu-bind cpu_bind mem-bind gpu-bind hint distribution threads-per-core ntasks-per-core \
    ntasks-per-socket cpu-freq gpu-freq gres-flags mem mem-per-cpu mem-per-gpu cpus-per-gpu whole pty no-kill propagate \
    constraint network preserve-env comment accel-bind mem_bind tres-bind";
/// A program names its libraries within so many bytes.
const HEAD_BYTES: u64 = 4 << 20;

#[derive(Debug, Clone, Default)]
pub(super) struct JobStep {
    pub(super) command: Vec<String>,
    pub(super) variables: Variables,
    pub(super) folder: PathBuf,
    /// The instances that it may use.
    pub(super) candidates: Vec<u32>,
    pub(super) nodes: Option<u32>,
    pub(super) tasks: u32,
    pub(super) tasks_per_node: Option<u32>,
    pub(super) cpus_per_task: u32,
    pub(super) gpus_per_task: u32,
    pub(super) gpus_per_node: u32,
    pub(super) gpus: u32,
    /// It does not wait for the CPUs and GPUs of other steps.
    pub(super) overlaps: bool,
    pub(super) overcommits: bool,
    pub(super) label: bool,
    pub(super) kill_on_bad_exit: bool,
    /// Seconds from its start, and from the end of its first task, until all tasks are killed; 0 is for ever.
    pub(super) time: u64,
    pub(super) wait: u64,
    pub(super) input: Option<String>,
    pub(super) output: Option<String>,
    pub(super) error: Option<String>,
    pub(super) append: bool,
    pub(super) is_mpi: Option<bool>,
    /// The command is the shell line of a daemon of `mpirun`.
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
        for (variable, name) in [("SRUN_CPUS_PER_TASK", "cpus-per-task"), ("SLURM_MPI_TYPE", "mpi")] {
            if let Some(value) = step.variables.get(variable).filter(|value| !value.is_empty()).cloned() {
                step.take(job, &SlurmOption { name, value })?;
            }
        }
        options.iter().try_for_each(|option| step.take(job, option))?;
        if step.tasks == 0 {
            let nodes = step.nodes.unwrap_or(step.candidates.len() as u32);
            step.tasks = step.tasks_per_node.map_or(settings.tasks(nodes), |each| each.saturating_mul(nodes));
        }
        step.is_mpi = step.is_mpi.or_else(|| Some(uses_open_mpi(command)));
        Ok(step)
    }

    /// What `mpirun` asks of `ssh`.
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
        let is_among = |names: &str| names.split(' ').any(|known| known == *name);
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
                self.candidates = resolve_instances(job, value)?;
                self.nodes.get_or_insert(value.split(',').count().min(self.candidates.len()) as u32);
            }
            "exclude" => {
                for name in value.split(',') {
                    // Of instances that share a host, each mention excludes one.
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
            "export" => {
                if !value.split(',').any(|item| item.eq_ignore_ascii_case("all")) {
                    let start = ScriptStart::read(job)?.variables;
                    self.variables.retain(|name, _| {
                        start.contains_key(name) || value.split(',').any(|item| item == name)
                    });
                }
                let set = value.split(',').filter_map(|item| item.split_once('='));
                self.variables.extend(set.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            "cpu-bind" | "cpu_bind" if ["q", "quiet", "no", "none"].contains(&value.as_str()) => {}
            _ if is_among(AS_ALWAYS) => {}
            _ if is_among(WITHOUT_EFFECT) => eprintln!("srun: warning: --{name} has no effect in Tidegate"),
            _ => return Err(SlurmError::Unsupported(name)),
        }
        Ok(())
    }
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

/// Whether a word of the command is a program that is linked with Open MPI, or a script that imports `mpi4py`.
fn uses_open_mpi(command: &[String]) -> bool {
    let path = env::var_os(PATH).unwrap_or_default();
    let program = env::split_paths(&path).map(|folder| folder.join(&command[0])).find(|file| file.is_file());
    let is_mpi = |file: PathBuf| {
        let mut head = Vec::new();
        // The task reports a file that cannot be read.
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
