//! Starts a controller: loads its durable state, creates the shared handles and starts the actors.

pub(crate) mod durable_state;
pub(crate) mod error;

use crate::actors::core::CoreActor;
use crate::actors::disk::DiskActor;
use crate::actors::history::HistoryActor;
use crate::actors::pool::Pools;
use crate::backup::{copied_folder, lost_majority};
use crate::blobs::asset_roots::keep_asset_blobs;
use crate::blobs::code_times::keep_code_times;
use crate::blobs::job_specs::JobSpecCache;
use crate::blobs::output_expiry::expire_outputs;
use crate::blobs::{locked_copies::LockedCopies, log_copies};
use crate::clock::Clock;
use crate::config::ControllerConfig;
use crate::configuration::{self, LiveSettings};
use crate::controller::Controller;
use crate::core_handle::CoreHandle;
use crate::damage::acknowledged::keep_acknowledged_losses;
use crate::damage::{DamageList, repair, scrub};
use crate::disk::DataFolder;
use crate::effects::Effects;
use crate::handles::Handles;
use crate::leadership::Leadership;
use crate::links::connections::{self, DialledLinks};
use crate::links::network::{self, Network};
use crate::links::nodes::NodeLinks;
use crate::links::peers::Peers;
use crate::links::tunnels::MAX_TUNNELS;
use crate::membership::{self, Membership};
use crate::messages::CopyHistory;
use crate::process::Process;
use crate::providers::Providers;
use crate::recorder::Recorder;
use crate::replicate::blobs::ReplicatedBlobs;
use crate::replicate::controller_addresses::ControllerAddresses;
use crate::replicate::forward::Forwarder;
use crate::replicate::scan;
use crate::start::durable_state::DurableState;
use crate::start::error::StartError;
use crate::stop_signals::{FatalSignal, RemovalSignal};
use crate::trust::ca::{HeldAuthority, id_of};
use crate::trust::ca_renewal::CertificateKeeper;
use crate::trust::certificate::Certificate;
use crate::{audit_retention, disk_watch};
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, Arbiter, Context};
use std::sync::Arc;
use std::time::Duration;
use tidegate_history::RunHistory;
use tidegate_scheduler::consensus::Restored;
use tidegate_scheduler::controllers::ControllerCard;
use tidegate_scheduler::record::Start;
use tidegate_scheduler::version;
use tidegate_scheduler::{Core, Limits, Loaded, Member, State};
use tidegate_store::{BlobStore, LogCopies, StoreOptions};
use tidegate_transport::endpoint::Endpoint;
use tidegate_transport::tls::ClusterCa;
use tokio::sync::{Semaphore, broadcast, watch};

/// The number of events by which a slow subscriber may lag before it misses some.
const MAX_EVENTS_BEHIND: usize = 4096;
/// The default mailbox size of actix actors. Senders inside the controller do not wait for space.
const MAILBOX: usize = 16;

/// A running controller, and what its owner needs to stop it.
pub struct RunningController {
    /// The handle for all requests.
    pub controller: Controller,
    /// Reports an error that the controller cannot recover from.
    pub fatal: FatalSignal,
    /// Reports that the controller was removed from the cluster.
    pub removed: RemovalSignal,
    /// Messages for the operator about files in the data folder that were repaired or rejected at startup.
    pub notices: Vec<String>,
    arbiters: Vec<Arbiter>,
}

impl RunningController {
    /// Reports this controller's configuration file to the cluster as soon as there is a leader. If this is the only
    /// controller, waits for that to complete, so that the first client sees edits to the file.
    pub async fn adopt_file(&self) {
        let controller = self.controller.clone();
        let (done, adopted) = tokio::sync::oneshot::channel();
        let Some(thread) = self.arbiters.last() else { return };
        thread.spawn_fn(move || {
            actix_rt::spawn(async move { done.send(configuration::adopt(&controller).await) });
        });
        if self.controller.read(|core| core.members().is_alone(core.id().0)).await == Ok(true) {
            // Wait with a timeout, because a full disk must not keep the server from starting.
            let _in_time = tokio::time::timeout(crate::LEADER_TIMEOUT, adopted).await;
        }
    }

    /// Stops the actors. Running nodes are left running, and are taken over by the next controller started on the same
    /// folder.
    pub async fn stop(self) {
        self.controller.stop().await;
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
        for arbiter in self.arbiters {
            if arbiter.join().is_err() {
                tracing::error!("a thread of the controller had panicked");
            }
        }
    }
}

/// The threads of a controller.
struct Threads {
    core: Arbiter,
    disk: Arbiter,
    history: Arbiter,
    net: Arbiter,
    pool: Arbiter,
}

impl Threads {
    fn new() -> Threads {
        let [core, disk, history, net, pool] = std::array::from_fn(|_| Arbiter::new());
        Threads { core, disk, history, net, pool }
    }

    fn into_arbiters(self) -> Vec<Arbiter> {
        vec![self.core, self.disk, self.history, self.net, self.pool]
    }
}

/// Creates the core and, if `config` enables recording, the recorder of its inputs.
fn make_core(
    config: &ControllerConfig,
    member: &Membership,
    state: State,
    restored: Restored,
    clock: &Clock,
    fatal: &FatalSignal,
) -> Result<(Core, Option<Recorder>), StartError> {
    let start = Start {
        member: Member { id: member.id, founders: member.founders.clone() },
        loaded: Loaded::of(state),
        restored,
        limits: Limits { needs_surveys: true, ..config.limits.clone() },
        moment: clock.moment(),
    };
    let recorder = match &config.record {
        Some(path) => Some(
            Recorder::begin(path, start.clone(), fatal.clone())
                .map_err(|source| StartError::Record { path: path.clone(), source })?,
        ),
        None => None,
    };
    let core = Core::new(&start.member, start.loaded, start.restored, start.limits, start.moment)?;
    Ok((core, recorder))
}

/// Starts the history's actor, which copies any missing events up to the log entry `behind` from another controller.
fn start_history(threads: &Threads, actor: HistoryActor, behind: u64) -> Addr<HistoryActor> {
    let actor = HistoryActor::start_in_arbiter(&threads.history.handle(), move |_| actor);
    actor.do_send(CopyHistory(behind));
    actor
}

fn start_disk(threads: &Threads, actor: DiskActor) -> Addr<DiskActor> {
    DiskActor::start_in_arbiter(&threads.disk.handle(), move |_| actor)
}

/// Starts the core's actor on an existing mailbox. The mailbox is created earlier because the other actors need its
/// address first.
fn start_core(
    threads: &Threads,
    mailbox: AddressReceiver<CoreActor>,
    core: Core,
    recorder: Option<Recorder>,
    clock: Clock,
    effects: Effects,
) {
    threads.core.spawn_fn(move || {
        Context::with_receiver(mailbox).run(CoreActor::new(core, clock, effects, recorder));
    });
}

/// Builds the information about this controller that is sent to the other controllers.
fn member_info(address: String, config: &ControllerConfig, authority: &ClusterCa) -> ControllerCard {
    let authority = authority.previous().is_some().then(|| id_of(authority));
    ControllerCard { address, http: config.http.clone(), supports: version::NEWEST, authority }
}

/// Starts a controller. Must be called in an actix system.
pub async fn start(config: ControllerConfig) -> Result<RunningController, StartError> {
    let folder = DataFolder::open(&config.data)?;
    let member = durable_state::load_membership(&folder, &config)?;
    let mut durable = durable_state::load(&folder, &config.log, &member)?;
    let blobs = BlobStore::open(folder.store().join("blobs"), StoreOptions::default())?;
    let seeds = membership::read_peers(folder.path())?;
    let alone = seeds.iter().all(|(id, _)| *id == member.id);
    let history = durable_state::open_history(&folder, &blobs, durable.restored.point.index, alone)?;
    copied_folder::skip_ids_if_copied(&folder, &member, &mut durable, &history)?;
    let DurableState { log, snapshots, state, restored, notices } = durable;
    let threads = Threads::new();
    let network = network::open(&folder, &config, &member, &threads.net).await?;
    let Network { endpoint, authority, certificate, controllers, address } = network;
    let address = config.advertise.unwrap_or(address).to_string();

    let clock = Clock::start();
    let fatal = FatalSignal::default();
    let behind = restored.point.index;
    let (core, recorder) = make_core(&config, &member, state, restored, &clock, &fatal)?;
    let info = member_info(address.clone(), &config, &authority);
    let authority = HeldAuthority::new(authority);
    let peers = Peers::new(member.id, info, endpoint.clone(), threads.net.handle());
    let roster = watch::Sender::new(core.roster());
    let blobs = ReplicatedBlobs::new(blobs, member.id, peers.clone(), roster.subscribe());
    let (sender, mailbox) = channel(MAILBOX);
    let core_handle = CoreHandle::new(Addr::<CoreActor>::new(sender).recipient());
    let settings = LiveSettings::new(config.file.clone(), config.catalogue.clone(), core.state());
    keep_and_expire_blobs(&history, &core_handle, settings.clone());
    let damage = Arc::new(DamageList::default());
    let writer = HistoryActor::new(history.clone(), fatal.clone(), blobs.clone(), damage.clone(), alone);
    let handles = Arc::new(Handles {
        authority: authority.clone(),
        agreed_authority: watch::Sender::default(),
        core: core_handle,
        history_writer: start_history(&threads, writer, behind),
        history,
        log_copies: LockedCopies::new(LogCopies::new(folder.store().join("logs"), blobs.local().clone())),
        blobs,
        damage,
        disk: Default::default(),
        snapshots,
        job_specs: JobSpecCache::default(),
        output_checks: Default::default(),
        node_links: NodeLinks::default(),
        tunnels: Semaphore::new(MAX_TUNNELS),
        forwarder: Forwarder::new(peers.clone()),
        peers,
        leadership: watch::Sender::new(Leadership::of(&core)),
        process: Process::new(folder.path()),
        settings,
        roster,
        users: watch::Sender::new(core.state().users().clone()),
        events: broadcast::channel(MAX_EVENTS_BEHIND).0,
        progress: watch::channel(0).0,
        fatal,
        removed: RemovalSignal::default(),
    });
    handles.peers.on_events(Arc::new(DialledLinks(handles.clone())));
    let nodes = config.nodes_folder(&folder);
    let providers = Providers::new(nodes, authority, controllers.path().to_owned(), &member.cluster, &config);
    let pools = Pools::new(threads.pool.handle(), providers, handles.core.clone());
    let (data, nodes) = (folder.path().to_owned(), handles.node_links.clone());
    let addresses = ControllerAddresses::new((member.id, address), seeds, data, controllers, nodes);
    let disk = start_disk(&threads, DiskActor::new(log, folder.log(), handles.clone()));
    let effects = Effects::new(handles.clone(), disk, folder.format(), addresses, pools);
    start_core(&threads, mailbox, core, recorder, clock, effects);
    start_tasks(&threads, &folder, certificate, &endpoint, &handles);
    finish_start(Controller::new(handles, endpoint, config, member, folder), threads, notices, alone).await
}

/// Waits until the controller can serve requests or has to wait for other controllers, then starts the remaining tasks
/// and returns the `RunningController`.
async fn finish_start(
    controller: Controller,
    threads: Threads,
    notices: Vec<String>,
    alone: bool,
) -> Result<RunningController, StartError> {
    let fatal = controller.0.handles.fatal.clone();
    let removed = controller.0.handles.removed.clone();
    wait_if_alone(&controller, &fatal, alone).await?;
    start_watchers(&threads, &controller);
    Ok(RunningController { controller, fatal, removed, notices, arbiters: threads.into_arbiters() })
}

/// Starts the tasks that need the whole controller.
fn start_watchers(threads: &Threads, controller: &Controller) {
    threads.pool.spawn(lost_majority::warn(controller.clone()));
    crate::rentals::start(&threads.pool, controller.clone());
    crate::webhooks::start(&threads.pool, controller.clone());
}

/// Starts the background tasks that are not actors.
fn start_tasks(
    threads: &Threads,
    folder: &DataFolder,
    certificate: Certificate,
    endpoint: &Endpoint,
    handles: &Arc<Handles>,
) {
    let keeper = CertificateKeeper {
        folder: folder.tls(),
        certificate,
        endpoint: endpoint.clone(),
        handles: handles.clone(),
    };
    let scrub_file = folder.store().join("scrub");
    // These tasks compare large sets or write files, so they run on the history thread, where they cannot delay Raft
    // messages.
    let shared = handles.clone();
    threads.history.spawn_fn(move || {
        actix_rt::spawn(scan::run(shared.clone()));
        actix_rt::spawn(repair::run(shared.clone()));
        actix_rt::spawn(scrub::run(shared.clone(), scrub_file));
        actix_rt::spawn(audit_retention::run(shared));
        actix_rt::spawn(keeper.run());
    });
    threads.net.spawn(connections::accept(endpoint.clone(), handles.clone()));
    threads.net.spawn(log_copies::settle(handles.clone()));
    threads.net.spawn(disk_watch::run(handles.clone()));
}

/// Configures which blobs the store retains, such as those of assets, and when the blobs of outputs expire.
fn keep_and_expire_blobs(history: &RunHistory, core: &CoreHandle, settings: Arc<LiveSettings>) {
    keep_acknowledged_losses(history, settings.clone());
    expire_outputs(history, core, settings);
    keep_asset_blobs(history, core);
    keep_code_times(history, core);
}

/// Waits until the controller can serve requests, if it is the cluster's only founder. With several founders, returns
/// immediately, because the others may not have started yet.
async fn wait_if_alone(controller: &Controller, fatal: &FatalSignal, alone: bool) -> Result<(), StartError> {
    if controller.membership().founders != [controller.membership().id] {
        return Ok(());
    }
    let ready = async {
        controller.wait_until_settled().await.map_err(|stopping| StartError::Failed(stopping.to_string()))?;
        // Wait for the newest version, or the first request could be refused as too new. The wait must not keep a
        // server with a full disk from starting.
        controller.wait_for_newest_version().await;
        Ok(())
    };
    tokio::select! {
        ready = ready => ready,
        // Other controllers have joined since this one founded the cluster, and they may not be running yet.
        () = tokio::time::sleep(Duration::from_secs(2)), if !alone => Ok(()),
        reason = fatal.wait() => Err(StartError::Failed(reason)),
    }
}
