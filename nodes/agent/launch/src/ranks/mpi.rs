//! Runs ranks by `mpirun`, without ssh: the launcher of each instance starts the daemon that `mpirun` needs there.
//!
//! Open MPI lets no other program than its own daemons start ranks that can talk to each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use tidegate_os::{
    env_vars::{self, TIDEGATE_RANKS_LAUNCHER},
    program,
};
use tokio::process::Command;

use super::{host_name, interface, plan::RanksPlan};

/// Open MPI's parameter that selects the components for collective operations.
const COLLECTIVES: &str = "OMPI_MCA_coll";
/// Open MPI's parameter that lists the network interfaces to use.
const INCLUDE: &str = "OMPI_MCA_btl_tcp_if_include";
const EXCLUDE: &str = "OMPI_MCA_btl_tcp_if_exclude";
/// The variables that name the host file of Open MPI 4 and 5, for a `mpirun` that is given no hosts.
const DEFAULT_HOSTS: [&str; 2] = ["OMPI_MCA_orte_default_hostfile", "PRTE_MCA_prte_default_hostfile"];
/// The script in the attempt's folder that `mpirun` starts in place of `ssh`.
pub(super) const AGENT: &str = "mpi-agent";
/// The link to this program in the attempt's folder.
pub(super) const LAUNCHER: &str = "launcher";

/// A shell script that executes `mpirun`. It fails with advice if `mpirun` is missing, or belongs to MPICH or one of
/// its relatives, which would complain about the host file.
const MPIRUN: &str = r#"
advice='`type: mpi` needs Open MPI 4 or 5, and a program that is built for it. Add `openmpi` to the conda environment, or install
`openmpi-bin` on the nodes or in the image, and let its mpirun be the first on the PATH.'
refuse() { printf 'tidegate: %s. %s\n' "$1" "$advice" >&2; exit 127; }
found=$(command -v mpirun) || refuse 'there is no mpirun'
case $(mpirun --version 2>&1) in *HYDRA* | *'Intel(R) MPI'*) refuse "$found is not that of Open MPI" ;; esac
exec mpirun "$@"
"#;

/// Returns the settings for Open MPI 4 and 5 as environment variables. They also apply to a `mpirun` that the command
/// itself starts.
fn settings(folder: &Path) -> [(&'static str, String); 9] {
    // Use `/bin/sh` as the program: `mpirun` passes this setting to its daemons, which fail if the program is missing
    // on their host. They do not check its arguments.
    let agent = format!("/bin/sh {}", folder.join(AGENT).display());
    let yes = || "1".to_owned();
    [
        ("OMPI_MCA_plm_rsh_agent", agent.clone()),
        ("PRTE_MCA_plm_ssh_agent", agent),
        // Disable tree spawning, in which daemons start further daemons, because only the first instance can start
        // them.
        ("OMPI_MCA_plm_rsh_no_tree_spawn", yes()),
        ("PRTE_MCA_plm_ssh_no_tree_spawn", yes()),
        // Keep the daemons of Open MPI 4 attached. If a detached daemon fails, nothing is logged and `mpirun` waits
        // forever.
        ("OMPI_MCA_orte_leave_session_attached", yes()),
        // Allow root, because a node may run jobs as root and the user cannot change that.
        ("OMPI_ALLOW_RUN_AS_ROOT", yes()),
        ("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", yes()),
        ("PRTE_ALLOW_RUN_AS_ROOT", yes()),
        ("PRTE_ALLOW_RUN_AS_ROOT_CONFIRM", yes()),
    ]
}

/// The paths by which the stand-ins of an instance find their launcher.
pub(super) struct MpiInstance {
    folder: PathBuf,
    launcher: PathBuf,
}

impl MpiInstance {
    /// `agent` has the arguments of `tidegate ranks` that stand in for `ssh`.
    pub(super) fn prepare(folder: &Path, agent: &str) -> io::Result<Self> {
        let launcher = folder.join(LAUNCHER);
        symlink(program::current_program()?, &launcher)?;
        fs::write(folder.join(AGENT), format!("exec \"${TIDEGATE_RANKS_LAUNCHER}\" ranks {agent} \"$@\"\n"))?;
        Ok(Self { folder: folder.to_owned(), launcher })
    }

    /// Builds the `mpirun` command that starts all ranks from the first instance.
    pub(super) fn build_mpirun(&self, plan: &RanksPlan) -> io::Result<Command> {
        let hosts = self.folder.join("hosts");
        fs::write(&hosts, host_file(plan))?;
        let mut command = Command::new("/bin/sh");
        if plan.own_mpirun {
            command
                .args(["-c", "exec \"$@\"", "sh"])
                .args(&plan.command)
                .envs(interface::variables(plan.own_address()));
        } else {
            command.args(["-c", MPIRUN, "mpirun"]);
            command.arg("--hostfile").arg(hosts).args(["-n", &plan.world().to_string(), "--bind-to", "none"]);
            command.args(["sh", "-c", &format!("exec \"${TIDEGATE_RANKS_LAUNCHER}\" ranks rank")]);
        }
        if shares_hosts(plan) && env::var_os(COLLECTIVES).is_none() {
            command.env(COLLECTIVES, "^han");
        }
        self.complete(&mut command);
        Ok(command)
    }

    /// Builds the command that runs `line`, with which `mpirun` starts its daemon on another host.
    pub(super) fn daemon(&self, line: &str, plan: &RanksPlan) -> io::Result<Command> {
        let mut command = daemon_shell(plan)?;
        command.args(["-c", line]).envs(interface::variables(plan.own_address()));
        self.complete(&mut command);
        Ok(command)
    }

    /// Builds the command for one of the processes of a batch script: `tidegate ranks slurm` with `args`.
    pub(super) fn slurm_part(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.launcher);
        command.args(["ranks", "slurm"]).args(args).env(env_vars::TIDEGATE_RANKS_FOLDER, &self.folder);
        command
    }

    /// Returns the variables with which the `mpirun` of a batch script finds the host file `hosts`, and starts its
    /// daemons as tasks of `srun`.
    pub(super) fn for_scripts(&self, hosts: &Path, plan: &RanksPlan) -> Vec<(String, String)> {
        let mut all = settings(&self.folder).to_vec();
        all.push((env_vars::TIDEGATE_RANKS_FOLDER, self.folder.display().to_string()));
        all.push((TIDEGATE_RANKS_LAUNCHER, self.launcher.display().to_string()));
        all.extend(DEFAULT_HOSTS.map(|name| (name, hosts.display().to_string())));
        // Turn off Open MPI's Slurm support, which would treat instances on one host as one node.
        all.extend(
            ["OMPI_MCA_ras", "OMPI_MCA_plm", "PRTE_MCA_ras", "PRTE_MCA_plm"]
                .map(|name| (name, "^slurm".to_owned())),
        );
        all.extend(
            ["OMPI_MCA_hwloc_base_binding_policy", "PRTE_MCA_hwloc_default_binding_policy"]
                .map(|name| (name, "none".to_owned())),
        );
        all.extend(shares_hosts(plan).then(|| (COLLECTIVES, "^han".to_owned())));
        // Prefer a subnet to an interface name: `mpirun` passes the setting to all hosts, whose interfaces may be named
        // differently.
        let network = interface::network(&plan.addresses).or_else(|| interface::name(plan.own_address()));
        all.extend(
            network
                .filter(|_| plan.instances() > 1 && env::var_os(EXCLUDE).is_none())
                .map(|network| (INCLUDE, network)),
        );
        all.into_iter()
            .filter(|(name, _)| env::var_os(name).is_none())
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    fn complete(&self, command: &mut Command) {
        command
            .env(env_vars::TIDEGATE_RANKS_FOLDER, &self.folder)
            .env(TIDEGATE_RANKS_LAUNCHER, &self.launcher)
            .envs(settings(&self.folder));
    }
}

/// Builds the `mpirun` command for a step of a batch script, which runs the shell command `line` in each slot of the
/// host file `hosts`.
pub(super) fn for_step(hosts: &Path, ranks: u32, line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", &MPIRUN.replace("`type: mpi`", "MPI by `srun`"), "mpirun"])
        .envs(DEFAULT_HOSTS.map(|name| (name, hosts)));
    command.args(["-n", &ranks.to_string(), "--map-by", "slot", "sh", "-c", line]);
    command
}

/// Returns `true` if several instances are on one host. Open MPI 5's collectives `han` then hang, unless each daemon
/// has its own host name.
fn shares_hosts(plan: &RanksPlan) -> bool {
    plan.addresses.iter().collect::<BTreeSet<_>>().len() < plan.addresses.len()
}

/// Returns the shell command in which this instance's daemon runs, with a host name of its own if an earlier instance
/// is on the same host.
///
/// Open MPI lists ranks by the host name that their daemon reports. With two daemons of one name, ranks disagree on
/// which of them share memory. So only the first instance on a host keeps its name. The ranks themselves are outside of
/// the daemon's namespace.
pub(super) fn daemon_shell(plan: &RanksPlan) -> io::Result<Command> {
    if !plan.addresses.iter().take(plan.instance as usize).any(|other| other == plan.own_address()) {
        return Ok(Command::new("/bin/sh"));
    }
    let shell = host_name::shell_with_host_name(&format!("instance-{}", plan.instance)).map_err(|error| {
        io::Error::other(format!(
            "this instance shares its host with another, and Open MPI needs a host name for each: {error}; allow user \
             namespaces, or use one instance with more processes"
        ))
    })?;
    Ok(shell.into())
}

/// Returns the content of the host file for `mpirun`.
///
/// Several instances can be on one host, and each needs a daemon of its own. So the file has a made-up address for
/// each, which is never resolved and only comes back to [`parse_instance`].
fn host_file(plan: &RanksPlan) -> String {
    hosts_with_slots(&vec![plan.per_instance; plan.addresses.len()])
}

/// Returns the content of a host file with the given number of `slots` for each instance. Instances without slots are
/// left out.
pub(super) fn hosts_with_slots(slots: &[u32]) -> String {
    let line = |(instance, slots): (u32, &u32)| match instance.to_be_bytes() {
        [.., 0, 0] => format!("localhost slots={slots}\n"),
        [.., high, low] => format!("127.1.{high}.{low} slots={slots}\n"),
    };
    (0..).zip(slots).filter(|(_, slots)| **slots > 0).map(line).collect()
}

/// Returns the variables of a rank: MPI's variables among those with which `mpirun` has started the rank's stand-in,
/// and the settings for this host.
pub(super) fn rank_variables(
    started: BTreeMap<String, String>,
    plan: &RanksPlan,
) -> BTreeMap<String, String> {
    let address = plan.own_address();
    let from_mpi = ["OMPI_", "PMIX_", "PRTE_", "PMI_"];
    let mut variables = started;
    variables.retain(|name, _| from_mpi.iter().any(|start| name.starts_with(start)));
    // Select one interface, or ranks also try addresses such as those of bridges, which are the same on several hosts.
    // Use its name, because Open MPI matches `ADDRESS/32` with every interface. Open MPI rejects an include list
    // together with an exclude list.
    let is_chosen =
        [INCLUDE, EXCLUDE].iter().any(|name| variables.contains_key(*name) || env::var_os(name).is_some());
    if let Some(name) = interface::name(address).filter(|_| !is_chosen) {
        variables.insert(INCLUDE.to_owned(), name);
    }
    // Ranks share memory through files, whose names would collide between instances on one host, so use a directory per
    // instance.
    if plan.addresses.iter().filter(|other| *other == address).count() > 1 {
        let own = env::temp_dir().display().to_string();
        for name in ["OMPI_MCA_btl_vader_backing_directory", "OMPI_MCA_btl_sm_backing_directory"] {
            variables.entry(name.to_owned()).or_insert(own.clone());
        }
    }
    variables
}

/// Returns the instance that a made-up address in the host file stands for, or `None` if `host` is no such address.
pub(super) fn parse_instance(host: &str) -> Option<u32> {
    let (high, low) = host.strip_prefix("127.1.")?.split_once('.')?;
    Some(u32::from(high.parse::<u8>().ok()?) << 8 | u32::from(low.parse::<u8>().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranks::tests::plan;

    #[test]
    fn mpi_interface_is_set_by_name_unless_the_job_overrides_it() {
        let mut plan = plan("true", 2);
        plan.addresses = vec!["127.0.0.1".to_owned(); 2];
        let included = |started: &[(&str, &str)]| {
            let started = started.iter().map(|&(name, value)| (name.into(), value.into())).collect();
            rank_variables(started, &plan).remove("OMPI_MCA_btl_tcp_if_include")
        };
        assert_eq!(included(&[]).as_deref(), Some("lo"));
        assert_eq!(included(&[("OMPI_MCA_btl_tcp_if_include", "ib0")]).as_deref(), Some("ib0"));
        assert_eq!(included(&[("OMPI_MCA_btl_tcp_if_exclude", "docker0")]), None);
    }

    #[test]
    fn missing_mpirun_error_includes_advice() {
        let mut shell = std::process::Command::new("/bin/sh");
        let ended = shell.args(["-c", MPIRUN]).env("PATH", "/nowhere").output().unwrap();
        let stderr = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(127));
        assert!(stderr.starts_with("tidegate: there is no mpirun. `type: mpi` needs Open MPI"), "{stderr}");
    }

    #[test]
    fn each_instance_gets_a_distinct_mpi_host() {
        let mut plan = plan("true", 2);
        plan.addresses = vec!["10.0.0.4".to_owned(); 300];
        let hosts = host_file(&plan);
        assert!(hosts.starts_with("localhost slots=2\n127.1.0.1 slots=2\n"), "{hosts}");
        let found = hosts.lines().skip(1).map(|line| parse_instance(line.split(' ').next().unwrap()));
        assert!(found.eq((1..300).map(Some)));
        assert_eq!(["localhost", "127.1.0", "127.1.0.300", "10.0.0.4"].map(parse_instance), [None; 4]);
    }
}
