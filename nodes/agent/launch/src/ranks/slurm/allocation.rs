//! The data that the launcher writes to the attempt's folder for the processes of a batch script: its programs, nodes
//! and variables.

use std::{
    env, fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tidegate_os::env_vars::{self, MODULE_FUNCTION, TIDEGATE_RANKS_FOLDER};
use tidegate_os::search_path::shell_program;
use tidegate_transport::tls::SealingKey;

use super::{SlurmPlan, environment::Variables, node_names, submitter};
use crate::ranks::{
    interface,
    mpi::{self, MpiInstance},
    plan::{self, RanksPlan},
};

pub(in crate::ranks) const FOLDER: &str = "slurm";
const FILE: &str = "allocation";
/// The names under which a script finds `programs.sh`, beside `srun`.
const PROGRAMS: &str = "sbatch salloc squeue sacct sinfo scancel scontrol sbcast seff sstat sshare sprio sacctmgr sreport mpirun mpiexec";
/// The files in which Lmod and Environment Modules define `module` for login shells.
const MODULE_PROFILES: [&str; 3] =
    ["/etc/profile.d/z00_lmod.sh", "/etc/profile.d/lmod.sh", "/etc/profile.d/modules.sh"];

/// A run as one of its instances sees it.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::ranks) struct SlurmAllocation {
    pub(super) plan: RanksPlan,
    pub(super) slurm: SlurmPlan,
    pub(super) folder: PathBuf,
    /// The node name of each instance. Instances on the same joined machine have the same name.
    pub(super) nodes: Vec<String>,
    /// The process id of the launcher. `variables` are added to that process's environment.
    pub(super) launcher: u32,
    pub(super) variables: Variables,
    /// Paths that differ between instances. The first two are spellings of the working folder.
    pub(super) paths: [String; 5],
}

impl SlurmAllocation {
    pub(in crate::ranks) fn prepare(
        plan: &RanksPlan,
        slurm: &SlurmPlan,
        hosts: &[String],
        attempt: &Path,
        mpi: &MpiInstance,
    ) -> io::Result<Self> {
        let mut plan = plan.clone();
        if plan.key.is_none() {
            plan.key = Some(SealingKey::generate().map_err(io::Error::other)?.to_text());
        }
        let work = env::current_dir()?;
        let shown = env::var_os(env_vars::PWD).map_or(work.clone(), PathBuf::from);
        let mut job = SlurmAllocation {
            nodes: node_names::list_for_instances(&plan, hosts),
            plan,
            slurm: slurm.clone(),
            folder: attempt.join(FOLDER),
            launcher: std::process::id(),
            variables: slurm.variables.clone(),
            paths: [shown, work, attempt.to_owned(), attempt.canonicalize()?, env::temp_dir()]
                .map(|path| path.display().to_string()),
        };
        job.add_programs()?;
        job.add_variables();
        job.variables.extend(submitter::choose_home(&job).map(|home| (env_vars::HOME.to_owned(), home)));
        let host_file = job.folder.join("hosts");
        fs::write(&host_file, mpi::hosts_with_slots(&job.tasks()))?;
        job.variables.extend(mpi.for_scripts(&host_file, &job.plan));
        plan::write(&job.folder.join(FILE), &job)?;
        Ok(job)
    }

    pub(super) fn attempt_folder(&self) -> &Path {
        self.folder.parent().unwrap_or(Path::new("/"))
    }

    pub(super) fn read() -> io::Result<Self> {
        // A command that enters a running job lacks `TIDEGATE_RANKS_FOLDER`, but its notice file is in the attempt's
        // folder too.
        let find_entered = || {
            Some(Path::new(&env::var_os(env_vars::TIDEGATE_NOTICE_FILE)?).parent()?.to_owned())
                .filter(|attempt| attempt.join(FOLDER).is_dir())
        };
        let attempt = env::var_os(TIDEGATE_RANKS_FOLDER)
            .map(PathBuf::from)
            .or_else(find_entered)
            .ok_or_else(|| io::Error::other("this works only within a batch script"))?;
        let mut job: Self = plan::read(&attempt.join(FOLDER).join(FILE))?;
        // Only the first instance knows the host names, but tasks on other instances receive them from `srun`.
        if let Ok(list) = env::var(env_vars::SLURM_JOB_NODELIST)
            && job.plan.instance > 0
            && list.split(',').count() == job.nodes.len()
        {
            job.nodes = list.split(',').map(str::to_owned).collect();
        }
        Ok(job)
    }

    pub(super) fn parse_key(&self) -> io::Result<Arc<SealingKey>> {
        SealingKey::from_text(self.plan.key.as_deref().unwrap_or_default())
            .map(Arc::new)
            .map_err(io::Error::other)
    }

    /// Returns the number of tasks on each instance.
    pub(super) fn tasks(&self) -> Vec<u32> {
        let nodes = self.plan.instances();
        (0..nodes).map(|node| self.slurm.settings.tasks_on(node, nodes)).collect()
    }

    /// Returns the number of CPUs on each instance that are divided among steps.
    pub(super) fn cpus(&self) -> u32 {
        let settings = &self.slurm.settings;
        settings
            .tasks_on(0, self.plan.instances())
            .saturating_mul(settings.cpus_per_task.unwrap_or(1))
            .max(self.slurm.cpus)
    }

    /// Returns the memory of each instance in MiB, or `None` if the run has reserved none.
    pub(super) fn find_memory(&self) -> Option<u64> {
        Some(self.slurm.memory_mib).filter(|mebibytes| *mebibytes > 0)
    }

    fn add_programs(&mut self) -> io::Result<()> {
        let programs = self.folder.join("bin");
        fs::create_dir_all(&programs)?;
        let first = programs.join("srun");
        // Prefer bash as the interpreter, because other shells drop the functions that the script has exported.
        fs::write(&first, format!("#!{}\n{}", shell_program(), include_str!("programs.sh")))?;
        fs::set_permissions(&first, fs::Permissions::from_mode(0o755))?;
        for other in PROGRAMS.split(' ').map(|name| programs.join(name)) {
            // Fall back to a copy on file systems without hard links.
            fs::hard_link(&first, &other).or_else(|_| fs::copy(&first, &other).map(drop))?;
        }
        // Export the wrappers as bash functions, so that they win even after `module load` or `conda activate` puts
        // another MPI first in `PATH`.
        for name in ["mpirun", "mpiexec"].iter().filter(|_| self.plan.instances() > 1) {
            let function = format!("() {{ \"${TIDEGATE_RANKS_FOLDER}/{FOLDER}/bin/{name}\" \"$@\"; }}");
            self.variables.insert(format!("BASH_FUNC_{name}%%"), function);
        }
        if env::var_os(MODULE_FUNCTION).is_none()
            && let Some(profile) = MODULE_PROFILES.iter().find(|profile| Path::new(profile).exists())
        {
            // Clear `SLURM_NODELIST`: inside a Slurm job, Lmod's profile does nothing and expects `module` to be
            // inherited from the submitting shell.
            let function = format!(
                "() {{ local -; set +eu; unset -f module; SLURM_NODELIST= . {profile}; module \"$@\"; }}"
            );
            self.variables.insert(MODULE_FUNCTION.to_owned(), function);
        }
        let path = format!("{}:{}", programs.display(), env::var(env_vars::PATH).unwrap_or_default());
        self.variables.insert(env_vars::PATH.to_owned(), path);
        Ok(())
    }

    fn add_variables(&mut self) {
        let plan = &self.plan;
        let settings = &self.slurm.settings;
        let number = |number: u32| Some(number.to_string());
        let tasks =
            settings.ntasks.or(settings.ntasks_per_node).and(number(settings.tasks(plan.instances())));
        let uid = nix::unistd::getuid();
        let user = env::var(env_vars::USER).unwrap_or_else(|_| tidegate_os::unix_user::find_own_user_name());
        let of_slurm = [
            ("JOB_NODELIST NODELIST", Some(self.nodes.join(","))),
            ("JOB_NUM_NODES NNODES", number(plan.instances())),
            ("NTASKS NPROCS", tasks),
            ("NTASKS_PER_NODE", settings.ntasks_per_node.and_then(number)),
            ("TASKS_PER_NODE", Some(format_counts(&self.tasks()))),
            ("CPUS_PER_TASK", settings.cpus_per_task.and_then(number)),
            ("CPUS_ON_NODE", number(self.cpus())),
            ("JOB_CPUS_PER_NODE", Some(format_counts(&vec![self.cpus(); self.nodes.len()]))),
            ("JOB_GPUS", env::var(env_vars::CUDA_VISIBLE_DEVICES).ok().filter(|_| self.slurm.gpus > 0)),
            ("PROCID LOCALID NODEID GTIDS", number(0)),
            ("JOB_USER", Some(user.clone())),
            ("JOB_UID", number(uid.as_raw())),
            ("JOB_GID", number(nix::unistd::getgid().as_raw())),
            ("CLUSTER_NAME", Some("tidegate".to_owned())),
            ("SUBMIT_DIR", Some(self.paths[0].clone())),
            ("TMPDIR", Some(env::temp_dir().display().to_string())),
        ];
        let others = [
            ("SLURMD_NODENAME", self.nodes[plan.instance as usize].clone()),
            (env_vars::USER, user),
            (env_vars::MASTER_ADDR, plan.first_address().to_owned()),
            (env_vars::MASTER_PORT, plan.port.to_string()),
        ];
        let others = others
            .into_iter()
            .chain(interface::variables(plan.own_address()))
            .chain(node_names::for_torchrun(plan));
        let all = make_variables(of_slurm).chain(others.map(|(name, value)| (name.to_owned(), value)));
        self.variables.extend(all.filter(|(name, _)| env::var_os(name).is_none()));
        // Runs share the cores of a node instead of being bound to some, so only this variable can tell `nproc`.
        self.variables.insert(env_vars::OMP_THREAD_LIMIT.to_owned(), self.cpus().to_string());
    }
}

/// Builds `SLURM_*` variables. Each entry has names without that prefix, separated by spaces, and their common value.
/// Entries whose value is `None` are skipped.
pub(super) fn make_variables<const N: usize>(
    values: [(&'static str, Option<String>); N],
) -> impl Iterator<Item = (String, String)> {
    values.into_iter().flat_map(|(names, value)| {
        names.split(' ').filter_map(move |name| Some((format!("SLURM_{name}"), value.clone()?)))
    })
}

/// Formats one count per node in Slurm's compressed notation, as in `2(x3),1`.
pub(super) fn format_counts(counts: &[u32]) -> String {
    let text = |same: &[u32]| {
        if same.len() == 1 { same[0].to_string() } else { format!("{}(x{})", same[0], same.len()) }
    };
    counts.chunk_by(u32::eq).map(text).collect::<Vec<_>>().join(",")
}
