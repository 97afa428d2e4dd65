//! Starts a worker's agent, and waits for its end.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, Instant},
};

use actix::{Actor, Addr};
use tidegate_os::program;
use tidegate_store::FolderLock;
use tidegate_transport::{
    config::Config,
    endpoint::Endpoint,
    error::EndpointBindError,
    tls::{CaCert, Identity},
};
use tidegate_types::time::Millis;
use tidegate_wire::node::MachineHello;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{oneshot, watch},
};

use crate::{
    WorkerConfig, WorkerError,
    actors::{
        AgentActor, AgentParts, CloudNotice, ControllerLinksActor, DialSettings, ExitReason, KeeperLocation,
        RenewCertificates, Terminate,
    },
    attempts::{Attempts, Settings},
    clock::AgentClock,
    environments::NodeEnvironments,
    folder::WorkerFolder,
    gpus::{GpuLimits, NodeGpus},
    host,
    job::{JobCache, NodeVariables},
    keeper_client::KeeperLaunch,
    link::{Cache, CertificateFiles, LeaderClient},
    prepare::Preparer,
    run_api::RunApi,
    tenants::Tenants,
    threads::FileThreads,
};

/// The number of threads for file operations.
const FILE_THREADS: usize = 4;
/// The maximum number of attempts that are prepared at the same time.
const PREPARING_MAX: usize = 8;
/// How long a controller may send nothing before its link is closed.
const LEASE: Duration = Duration::from_secs(3);
/// Disk space that the cache leaves free, beyond what a run needs to start.
const CACHE_LEAVES_BYTES: u64 = 32 << 20;

static VERSION: OnceLock<&str> = OnceLock::new();

/// Sets the version that the agents of this process report to controllers, in place of the crate's. Later calls have no
/// effect.
pub fn set_version(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// Runs a worker's agent until its node leaves the cluster, or a signal ends it. Blocks; never call it inside an
/// asynchronous runtime. A later call on the same folder takes over what the earlier one left.
///
/// # Errors
///
/// Something in the configuration cannot be used, another worker uses the folder, or no keeper can be started.
pub fn run(config: WorkerConfig) -> Result<ExitReason, WorkerError> {
    run_joined(config, Arc::new(|| {}), None)
}

/// What a cloud announces for a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmNotice {
    /// The VM ends at this time, which is so soon that its runs must stop now.
    Eviction(Instant),
    /// Nothing has to stop yet.
    Outlook {
        /// The time at which the VM ends, unless the cloud changes its plan.
        ends: Option<Instant>,
        /// Whether an eviction has become likely.
        is_at_risk: bool,
    },
}

/// The additional settings for the agent of a rented VM.
#[derive(Clone)]
pub struct RentedAgent {
    /// Without a leader for this long, an agent that has no run ends with [`ExitReason::NoController`].
    pub idle_after: Duration,
    /// Without a leader for this long, the agent ends even if it has runs.
    pub busy_after: Duration,
    /// What the cloud announces for the VM. The value is `None` until the cloud has answered for the first time.
    pub notices: watch::Receiver<Option<VmNotice>>,
    /// Names of the agent's variables that runs get too.
    pub variables: Vec<String>,
}

/// Runs an agent like [`run`], for a node of a machine that has joined. `renew` is called when the cluster's CA was
/// renewed, and `vm` has the settings for a rented VM.
///
/// # Errors
///
/// As [`run`].
pub fn run_joined(
    mut config: WorkerConfig,
    renew: RenewCertificates,
    vm: Option<RentedAgent>,
) -> Result<ExitReason, WorkerError> {
    config.pass_environment.extend(vm.iter().flat_map(|vm| vm.variables.clone()));
    let node = WorkerFolder::open(&config.folder)
        .map_err(WorkerError::doing(format!("open its directory {}", config.folder.display())))?;
    let _lock = FolderLock::take(node.root())?;
    let system = actix::System::new();
    let ended = system.block_on(run_agent(config, node, renew, vm));
    // Unfinished transfers and file operations can be abandoned, because the next agent takes them over.
    drop(system);
    tidegate_remote::abort_uploads();
    ended
}

async fn run_agent(
    config: WorkerConfig,
    node: WorkerFolder,
    renew: RenewCertificates,
    vm: Option<RentedAgent>,
) -> Result<ExitReason, WorkerError> {
    let in_folder =
        |error| WorkerError::Io { what: format!("use its directory {}", node.root().display()), error };
    let incarnation = node.ensure_incarnation().map_err(in_folder)?;
    let found = node.recover().map_err(in_folder)?;
    tracing::info!(node = config.node, folder = %node.root().display(), attempts = found.len(), "the worker starts");
    let (current, link) = watch::channel(None);
    let (all, links) = watch::channel(Vec::new());
    let api = RunApi::start(&node, links, found.iter().map(|(fence, _)| *fence));
    let dialing = DialSettings {
        certificates: CertificateFiles::new(config.identity.clone(), config.ca.clone()),
        endpoint: bind_endpoint(&config, false)?,
        addresses: config.controller_file.clone(),
        idle: LEASE,
        seed: incarnation,
        current,
        all,
        node: node.clone(),
        reachable: config.address.clone(),
    };
    let clock = AgentClock;
    let settings = Settings {
        incarnation,
        preparing_max: PREPARING_MAX,
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        lease: millis(LEASE),
        leave_after: vm.as_ref().map_or(Millis::seconds(config.leave_after), |vm| millis(vm.idle_after)),
        give_up_after: vm.as_ref().map_or(Millis::NEVER, |vm| millis(vm.busy_after)),
    };
    let mut attempts = Attempts::new(settings, clock.now());
    attempts.on_recovered(clock.now(), found);
    let threads = FileThreads::new(FILE_THREADS).map_err(WorkerError::doing("start its threads"))?;
    let ordered_writes = FileThreads::new(1).map_err(WorkerError::doing("start its threads"))?;
    let program = find_own_program(&config)?;
    node.install_program(&program).map_err(WorkerError::doing("offer its own program to commands"))?;
    let keeper = keeper_location(&config, &program, &node);
    let remote = LeaderClient::new(link, &config);
    let is_vm = vm.is_some();
    let preparer = Arc::new(preparer(config, node, remote, api, is_vm)?);
    let (exit, exited) = oneshot::channel();
    let agent = AgentActor::create(|ctx| {
        use actix::AsyncContext;
        let link = ControllerLinksActor::new(dialing, ctx.address()).start();
        AgentActor::new(AgentParts {
            ordered_writes,
            attempts,
            clock,
            preparer,
            threads,
            keeper,
            link,
            is_vm,
            renew,
            exit,
        })
    });
    if let Some(vm) = vm {
        actix::spawn(pass_on_notices(vm, agent.clone()));
    }
    wait_until_ended(&agent, exited).await
}

async fn pass_on_notices(mut vm: RentedAgent, agent: Addr<AgentActor>) {
    let measure_time_until = |end: Instant| millis(end.saturating_duration_since(Instant::now()));
    loop {
        let notice = *vm.notices.borrow_and_update();
        match notice {
            Some(VmNotice::Eviction(end)) => agent.do_send(CloudNotice::Eviction(measure_time_until(end))),
            Some(VmNotice::Outlook { ends, is_at_risk }) => {
                agent.do_send(CloudNotice::Outlook { ends_in: ends.map(measure_time_until), is_at_risk });
            }
            None => {}
        }
        if vm.notices.changed().await.is_err() {
            return;
        }
    }
}

async fn wait_until_ended(
    agent: &Addr<AgentActor>,
    exited: oneshot::Receiver<Result<ExitReason, WorkerError>>,
) -> Result<ExitReason, WorkerError> {
    let signals = "wait for signals";
    let mut terminate = signal(SignalKind::terminate()).map_err(WorkerError::doing(signals))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(WorkerError::doing(signals))?;
    let signaled = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        agent.do_send(Terminate);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        ended = await_agent_result(exited) => ended,
        () = signaled => Ok(ExitReason::Terminated),
    }
}

/// Waits for the result of the agent's actor. The actor drops its sender without a result only if it panics, which is
/// returned as an error so that the agent is restarted.
async fn await_agent_result(
    exited: oneshot::Receiver<Result<ExitReason, WorkerError>>,
) -> Result<ExitReason, WorkerError> {
    exited.await.unwrap_or_else(|_dropped| {
        let error = std::io::Error::other("its agent has panicked; see the log");
        Err(WorkerError::Io { what: "continue".to_owned(), error })
    })
}

fn preparer(
    config: WorkerConfig,
    node: WorkerFolder,
    remote: LeaderClient,
    api: Arc<RunApi>,
    is_vm: bool,
) -> Result<Preparer, WorkerError> {
    let environments = config.environments_folder.clone().unwrap_or_else(|| node.environments());
    let cache = config.cache.clone().unwrap_or_else(|| node.cache());
    let leaves = CACHE_LEAVES_BYTES + (config.keep_free_mib << 20);
    // Round a fractional GPU up to a whole one.
    let offered = config.capacity.gpu_milli.div_ceil(1000) as usize;
    let gpus =
        NodeGpus::claim(node.root(), offered, config.machine_gpus.as_ref(), GpuLimits::from_config(&config))
            .map_err(WorkerError::doing("keep its GPUs apart from those of other nodes"))?;
    Ok(Preparer {
        base: NodeVariables::read(config.node, config.resolve_passed_variables(), &node.programs(), gpus),
        tenants: Arc::new(Tenants::new(&config, &node, &environments, is_vm)),
        environments: NodeEnvironments::new(&config, environments),
        keeper: Mutex::default(),
        checkpoints: crate::checkpoint::NodeCheckpoints::default(),
        bodies: Mutex::new(JobCache::default()),
        cache: Cache::new(cache, leaves, config.store_limit_mib << 20),
        shortages: crate::prepare::DiskShortages::default(),
        finish_steps: crate::finish::FinishSteps::default(),
        excesses: crate::excesses::FileExcesses::default(),
        recent_shell: crate::prepare::RecentShell::default(),
        remote,
        api,
        is_root: rustix::process::geteuid().is_root(),
        config,
        node,
    })
}

fn find_own_program(config: &WorkerConfig) -> Result<PathBuf, WorkerError> {
    match &config.keeper_program {
        Some(program) => Ok(program.clone()),
        None => program::current_program()
            .map_err(WorkerError::doing("find its own program, which is also the keeper")),
    }
}

fn keeper_location(config: &WorkerConfig, program: &Path, node: &WorkerFolder) -> KeeperLocation {
    let name = format!("n{}", config.node);
    let launch = KeeperLaunch::new(program, node.root(), &name);
    KeeperLocation { folder: node.root().to_owned(), launch, leaving: Rc::default() }
}

/// Binds the socket for connections to controllers, which accepts no connections itself. If `is_check` is `true`,
/// controllers do not mistake a connection for one of the node's agent.
pub(crate) fn bind_endpoint(config: &WorkerConfig, is_check: bool) -> Result<Endpoint, WorkerError> {
    let identity = Identity::load(&config.identity)?;
    let ca = CaCert::load(&config.ca)?;
    if ca.cluster() != config.cluster {
        let what = format!(
            "`cluster` is {:?}, but the authority's certificate is for {:?}",
            config.cluster,
            ca.cluster()
        );
        return Err(WorkerError::Config { path: config.ca.clone(), what });
    }
    let hello = if config.joined {
        host::hello(config.node)
    } else {
        MachineHello { node: config.node, ..MachineHello::default() }
    };
    let payload = rmp_serde::to_vec(&hello)
        .map_err(|error| WorkerError::Config { path: config.ca.clone(), what: error.to_string() })?;
    let transport = Config {
        accept: Vec::new(),
        build: VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION")).to_owned(),
        payload: if is_check { Vec::new() } else { payload },
        idle_timeout: LEASE,
        // Allow many streams, because each request to a deployment instance uses one.
        max_bulk_streams: 2048,
        ..Config::default()
    };
    // Bind a dual-stack socket, because controllers may have IPv4 or IPv6 addresses. Fall back to IPv4 on machines
    // without IPv6.
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    match Endpoint::bind(any, &identity, &ca, transport.clone()) {
        Err(EndpointBindError::Socket { .. } | EndpointBindError::NotHere { .. }) => {
            let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
            Ok(Endpoint::bind(any, &identity, &ca, transport)?)
        }
        bound => Ok(bound?),
    }
}

fn millis(span: Duration) -> Millis {
    Millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn agent_that_exits_without_a_result_counts_as_failed() {
        let (exit, exited) = oneshot::channel();
        drop(exit);
        let error = await_agent_result(exited).await.unwrap_err();
        assert!(error.to_string().contains("panicked"), "{error}");
    }
}
