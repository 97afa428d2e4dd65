//! The processes of one instance, from the start of its ranks to the end of the last one.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    time::Duration,
};

use rustix::process::Pid;
use tidegate_os::env_vars;
use tokio::{
    process::Command,
    signal::unix::Signal,
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    cause::{Failure, FirstFailure, RankEnd},
    cluster,
    gang::InstanceLink,
    interface,
    message::{FromHub, ToHub},
    mpi::{self, MpiInstance},
    plan::{RankStarter, RanksFiles, RanksPlan, RanksReport},
    processes::{ProcessPurpose, Processes, SCRIPT},
    ray::RayInstance,
    server,
    slurm::{LimitAlarm, SlurmAllocation, start_script},
    stand_in::{PendingRequest, StandInRequest, StandIns},
};

const CLUSTER_WORKER: &str = "a worker of the cluster";
/// The interval at which the launcher polls processes that are not its children.
const GRACE_POLL: Duration = Duration::from_millis(50);

/// An instance whose ranks run.
pub(super) struct InstanceWork {
    pub(super) plan: RanksPlan,
    pub(super) gang: InstanceLink,
    processes: Processes,
    /// The variables that each process gets in place of those of the launcher.
    variables: Vec<(&'static str, String)>,
    /// The name of this node, for messages.
    node: String,
    mpi: Option<(MpiInstance, StandIns)>,
    ray: Option<RayInstance>,
    /// Stand-ins that wait for the end of a rank.
    replies: HashMap<Pid, oneshot::Sender<RankEnd>>,
    /// The stand-ins that wait until a daemon has started on another instance, by that instance.
    daemons: BTreeMap<u32, oneshot::Sender<RankEnd>>,
    /// Ranks whose stand-ins have ended.
    abandoned: (mpsc::UnboundedSender<Pid>, mpsc::UnboundedReceiver<Pid>),
    /// The number of ranks that have returned 0.
    succeeded: u32,
    /// The first end other than success.
    pub(super) end: RankEnd,
    /// Whether the instance is ending: nothing more is started, and running processes are to end.
    ending: bool,
    /// Whether the keeper has signalled this process to stop.
    pub(super) stopped: bool,
    pub(super) cause: Option<FirstFailure>,
    kill_at: Option<Instant>,
    files: RanksFiles,
    alarm: Option<LimitAlarm>,
    /// Whether a batch script has called `scontrol requeue`.
    pub(super) is_requeued: bool,
}

impl InstanceWork {
    /// Starts what this instance has to start. Its time limit counts from `started`. Only the first instance knows
    /// the `hosts` of all.
    ///
    /// # Errors
    ///
    /// The attempt's folder cannot be used.
    pub(super) fn begin(
        plan: RanksPlan,
        gang: InstanceLink,
        (node, hosts): (String, &[String]),
        variables: Vec<(&'static str, String)>,
        files: &RanksFiles,
        started: Instant,
    ) -> io::Result<Self> {
        let agent = match plan.framework {
            RankStarter::Mpi => Some("daemon"),
            RankStarter::Slurm(_) => Some("slurm -- ssh"),
            RankStarter::Variables | RankStarter::Ray(_) | RankStarter::Cluster(_) => None,
        };
        let mpi = match agent {
            Some(agent) => {
                Some((MpiInstance::prepare(files.folder(), agent)?, StandIns::listen(files.folder())?))
            }
            None => None,
        };
        let ray = match &plan.framework {
            RankStarter::Ray(options) => Some(RayInstance::prepare(&plan, options)?),
            RankStarter::Variables | RankStarter::Mpi | RankStarter::Slurm(_) | RankStarter::Cluster(_) => {
                None
            }
        };
        let (mut alarm, mut allocation) = (None, None);
        if let (RankStarter::Slurm(slurm), Some((mpi, _))) = (&plan.framework, &mpi) {
            allocation = Some(SlurmAllocation::prepare(&plan, slurm, hosts, files.folder(), mpi)?);
            alarm = LimitAlarm::new(slurm, files, started);
        }
        let mut work = Self {
            processes: Processes::new(plan.per_instance > 1)?,
            plan,
            gang,
            variables,
            node,
            mpi,
            ray,
            replies: HashMap::new(),
            daemons: BTreeMap::new(),
            abandoned: mpsc::unbounded_channel(),
            succeeded: 0,
            end: RankEnd::SUCCESS,
            ending: false,
            stopped: false,
            cause: None,
            kill_at: None,
            files: files.clone(),
            alarm,
            is_requeued: false,
        };
        match allocation.filter(|_| work.plan.instance == 0) {
            Some(job) => start_script(job, &mut work.processes).unwrap_or_else(|end| work.fail(&SCRIPT, end)),
            None => work.start_all(),
        }
        Ok(work)
    }

    fn start_all(&mut self) {
        let is_first = self.plan.instance == 0;
        match (&self.plan.framework, &self.mpi) {
            (RankStarter::Mpi, Some((mpi, _))) if is_first => {
                let command = mpi.build_mpirun(&self.plan);
                let name = if self.plan.own_mpirun { "the command" } else { "mpirun" };
                self.start(ProcessPurpose::Program(name), command);
            }
            (RankStarter::Mpi | RankStarter::Slurm(_), _) => {}
            (RankStarter::Cluster(options), _) => {
                let role = ProcessPurpose::Program(if is_first { "the driver" } else { CLUSTER_WORKER });
                let command = cluster::build_command(&self.plan, options);
                self.start(role, command);
            }
            (RankStarter::Ray(_), _) if is_first => self.start_ray(),
            (RankStarter::Ray(_), _) => {}
            (RankStarter::Variables, _) => {
                for local in 0..self.plan.per_instance {
                    let rank = self.plan.instance * self.plan.per_instance + local;
                    let command = self.rank_command(rank, local);
                    if !self.ending {
                        self.start(ProcessPurpose::Rank(rank), Ok(command));
                    }
                }
            }
        }
    }

    fn start_ray(&mut self) {
        if let Some(command) = self.ray.as_ref().map(|ray| ray.start(&self.plan)) {
            self.start(ProcessPurpose::Program("ray start"), command);
        }
    }

    /// Builds the job's command for `rank`, with the variables that differ between ranks. `local` is the rank's number
    /// within this instance.
    fn rank_command(&self, rank: u32, local: u32) -> Command {
        let (program, arguments) =
            self.plan.command.split_first().map_or(("", &[][..]), |(first, rest)| (first, rest));
        let mut command = Command::new(program);
        command.args(arguments).envs([
            (env_vars::RANK, rank.to_string()),
            (env_vars::LOCAL_RANK, local.to_string()),
            (env_vars::WORLD_SIZE, self.plan.world().to_string()),
            (env_vars::LOCAL_WORLD_SIZE, self.plan.per_instance.to_string()),
            (env_vars::NODE_RANK, self.plan.instance.to_string()),
            (env_vars::MASTER_ADDR, self.plan.first_address().to_owned()),
            (env_vars::MASTER_PORT, self.plan.port.to_string()),
        ]);
        command.envs(interface::variables(self.plan.own_address()));
        command
    }

    fn start(&mut self, role: ProcessPurpose, command: io::Result<Command>) -> Option<Pid> {
        let started = command.and_then(|mut command| {
            command.envs(self.variables.iter().cloned());
            self.processes.start(role.clone(), command)
        });
        match started {
            Ok(pid) => Some(pid),
            Err(error) => {
                eprintln!("tidegate: cannot start {role}: {error}");
                // Use exit code 127, as a shell does for a command that it cannot start.
                self.fail(&role, RankEnd::Code(127));
                None
            }
        }
    }

    /// Runs until nothing is left to do.
    pub(super) async fn run(&mut self, terminate: &mut Signal) {
        while !(self.ending && self.processes.is_empty()) || self.is_in_grace_period() {
            let stand_in = async {
                match &mut self.mpi {
                    Some((_, stand_ins)) => stand_ins.next().await,
                    None => std::future::pending().await,
                }
            };
            let near_limit = async {
                match &mut self.alarm {
                    Some(alarm) => alarm.due().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                (pid, role, end) = self.processes.wait_next() => self.on_end(pid, &role, end),
                message = self.gang.recv() => self.on_message(message),
                request = stand_in => self.on_request(request),
                () = near_limit, if !self.ending => self.gang.send(ToHub::NearLimit),
                Some(pid) = self.abandoned.1.recv() => self.on_stand_in_ended(pid),
                _ = terminate.recv() => {
                    self.stopped = true;
                    // The notice that comes with the signal may allow more time than an earlier stop by the hub.
                    self.kill_at = None;
                    self.stop_all();
                }
                () = server::sleep_until(self.kill_at) => {
                    self.kill_at = None;
                    self.processes.kill();
                }
                () = tokio::time::sleep(GRACE_POLL), if self.ending => {}
            }
        }
        self.processes.finish_output().await;
    }

    /// Returns `true` if the instance was cut short, and processes that were signalled to end are still running.
    ///
    /// The shell of a rank ends at once with SIGTERM, while its program saves its work. If the launcher ended then,
    /// that program would lose its output, or be killed by the keeper.
    fn is_in_grace_period(&self) -> bool {
        let is_cut_short =
            self.stopped || self.is_requeued || self.cause.is_some() || self.end != RankEnd::SUCCESS;
        is_cut_short && self.processes.is_any_ending()
    }

    fn on_end(&mut self, pid: Pid, role: &ProcessPurpose, end: RankEnd) {
        match role {
            ProcessPurpose::Daemon => {
                let code = if let RankEnd::Code(code) = end { code } else { 1 };
                return self.gang.send(ToHub::DaemonStarted { code });
            }
            ProcessPurpose::Task => {}
            // A cluster worker runs until it is stopped, so its exit during shutdown is not a failure.
            ProcessPurpose::Program(CLUSTER_WORKER) if self.ending => {}
            _ if end != RankEnd::SUCCESS => self.fail(role, end),
            ProcessPurpose::Program("ray start") => self.gang.send(ToHub::Serving),
            ProcessPurpose::Program(_) => self.complete(),
            ProcessPurpose::Rank(_) => {
                self.succeeded += 1;
                let expected = match self.plan.framework {
                    RankStarter::Variables => self.plan.per_instance,
                    RankStarter::Ray(_) | RankStarter::Cluster(_) => 1,
                    // Do not count ranks here: `mpirun` reports when all of them have exited.
                    RankStarter::Mpi | RankStarter::Slurm(_) => u32::MAX,
                };
                if self.succeeded == expected {
                    self.complete();
                }
            }
        }
        // Reply only after reporting the failure, so that the hub learns of it before `mpirun` does.
        if let Some(reply) = self.replies.remove(&pid) {
            // Ignore the error: the stand-in process may have exited.
            let _gone = reply.send(end);
        }
    }

    /// Stops `rank` if it is still running when its stand-in ends, which is how `mpirun` aborts a rank. A stand-in also
    /// ends after its rank, while other ranks may continue.
    fn on_stand_in_ended(&mut self, rank: Pid) {
        if self.replies.contains_key(&rank) {
            self.processes.terminate_one(rank);
            self.kill_later();
        }
    }

    fn on_message(&mut self, message: FromHub) {
        match message {
            FromHub::Broken(cause) => {
                self.cause = Some(cause);
                self.stop_all();
            }
            FromHub::Over => self.stop_all(),
            FromHub::NearLimit => self.alarm.iter_mut().for_each(LimitAlarm::ring),
            FromHub::Requeue => {
                self.requeue();
            }
            // Start Ray workers only once the head is up, or `ray start` would time out on a slow machine.
            FromHub::FirstServing if self.plan.instance > 0 && !self.ending => self.start_ray(),
            FromHub::AllServing if !self.ending => {
                if let Some(ray) = &self.ray {
                    let mut command = self.rank_command(0, 0);
                    command.envs(ray.variables());
                    self.start(ProcessPurpose::Rank(0), Ok(command));
                }
            }
            FromHub::StartDaemon { command } => {
                if let Some((mpi, _)) = &self.mpi {
                    let command = mpi.daemon(&command, &self.plan);
                    self.start(ProcessPurpose::Daemon, command);
                }
            }
            FromHub::StartTask { srun, rank } => {
                if let Some((mpi, _)) = &self.mpi {
                    let command = mpi.slurm_part(&["task", &srun, &rank.to_string()]);
                    self.start(ProcessPurpose::Task, Ok(command));
                }
            }
            FromHub::DaemonStarted { instance, code } => {
                if let Some(reply) = self.daemons.remove(&instance) {
                    let _gone = reply.send(RankEnd::Code(code));
                }
            }
            FromHub::FirstServing
            | FromHub::AllServing
            | FromHub::Begin
            | FromHub::Try
            | FromHub::Check
            | FromHub::Nodes(_)
            | FromHub::Port(_) => {}
        }
    }

    fn on_request(&mut self, pending: PendingRequest) {
        let PendingRequest { request, reply, gone } = pending;
        match request {
            // Accept a requeue even during shutdown: a script may request it when it gets SIGTERM at its time limit.
            StandInRequest::Requeue => {
                self.gang.send(ToHub::Requeue);
                let _gone = reply.send(self.requeue());
            }
            _ if self.ending => {}
            StandInRequest::LimitSignal => {
                if let Some(alarm) = &mut self.alarm {
                    alarm.add_listener(reply);
                }
            }
            StandInRequest::Daemon { host, command } => match mpi::parse_instance(&host) {
                Some(instance) => {
                    self.daemons.insert(instance, reply);
                    self.gang.send(ToHub::StartDaemon { instance, command });
                }
                None => eprintln!(
                    "tidegate: mpirun can start ranks only on the instances of this run, not on {host}"
                ),
            },
            StandInRequest::Tasks { srun, instances } => {
                for (rank, instance) in (0..).zip(instances) {
                    self.gang.send(ToHub::StartTask { instance, srun: srun.clone(), rank });
                }
                let _gone = reply.send(RankEnd::SUCCESS);
            }
            StandInRequest::Rank { variables } => {
                let number = |name: &str| variables.get(name)?.parse().ok();
                let rank = number(env_vars::OMPI_COMM_WORLD_RANK).unwrap_or(0);
                let mut command =
                    self.rank_command(rank, number(env_vars::OMPI_COMM_WORLD_LOCAL_RANK).unwrap_or(0));
                command.envs(mpi::rank_variables(variables, &self.plan));
                let Some(pid) = self.start(ProcessPurpose::Rank(rank), Ok(command)) else { return };
                self.replies.insert(pid, reply);
                let abandoned = self.abandoned.0.clone();
                tokio::spawn(async move {
                    // Nothing is ever sent on this channel, so it completes with an error when the stand-in
                    // disconnects.
                    let _gone = gone.await;
                    abandoned.send(pid)
                });
            }
        }
    }

    /// Marks the run as requeued and stops all processes. Returns how `scontrol` must end. The report is written first,
    /// because the keeper may kill this process at the time limit.
    fn requeue(&mut self) -> RankEnd {
        if let Err(error) =
            self.files.write_report(&RanksReport { is_requeued: true, ..RanksReport::default() })
        {
            eprintln!("tidegate: cannot requeue the run: {error}");
            return RankEnd::Code(1);
        }
        self.is_requeued = true;
        self.stop_all();
        RankEnd::SUCCESS
    }

    /// Reports the failure of a process to the hub, and stops all processes, since no rank can continue without it.
    fn fail(&mut self, role: &ProcessPurpose, end: RankEnd) {
        if self.end == RankEnd::SUCCESS {
            self.end = end;
        }
        if !self.ending {
            let instance = self.plan.instance;
            let process = role.to_string();
            let node = self.node.clone();
            let may_follow = *role == ProcessPurpose::Program("mpirun");
            self.gang.send(ToHub::Failed(Failure { instance, process, node, end, may_follow }));
            self.stop_all();
        }
    }

    /// Reports to the hub that all work of this instance has succeeded, and stops the remaining processes.
    fn complete(&mut self) {
        if !self.ending {
            self.gang.send(match self.plan.framework {
                RankStarter::Variables => ToHub::Done,
                RankStarter::Mpi | RankStarter::Slurm(_) | RankStarter::Ray(_) | RankStarter::Cluster(_) => {
                    ToHub::Over
                }
            });
            self.stop_all();
        }
    }

    fn stop_all(&mut self) {
        self.ending = true;
        self.processes.terminate(Duration::from_millis(self.plan.grace_ms));
        self.kill_later();
    }

    fn kill_later(&mut self) {
        let grace = super::processes::find_longest_stop(Duration::from_millis(self.plan.grace_ms));
        self.kill_at.get_or_insert(Instant::now() + grace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_aborted_mpi_rank_starts_the_grace_period_of_the_others() {
        for is_aborted in [false, true] {
            let temp = tempfile::tempdir().unwrap();
            let mut plan = crate::ranks::tests::plan(if is_aborted { "exec sleep 1000" } else { "true" }, 1);
            plan.framework = RankStarter::Mpi;
            // Use instance 1, because the first instance would start `mpirun`.
            plan.instance = 1;
            let gang = InstanceLink::join(&plan, "host".to_owned()).await.unwrap();
            let mut work = InstanceWork::begin(
                plan,
                gang,
                ("n1".to_owned(), &[]),
                Vec::new(),
                &RanksFiles::new(temp.path()),
                Instant::now(),
            )
            .unwrap();
            let (reply, _response) = oneshot::channel();
            let (stand_in, gone) = oneshot::channel();
            let request = StandInRequest::Rank { variables: BTreeMap::new() };
            work.on_request(PendingRequest { request, reply, gone });
            if !is_aborted {
                let (pid, role, end) = work.processes.wait_next().await;
                work.on_end(pid, &role, end);
            }
            drop(stand_in);
            let rank = work.abandoned.1.recv().await.unwrap();
            work.on_stand_in_ended(rank);
            assert_eq!(work.kill_at.is_some(), is_aborted);
        }
    }
}
