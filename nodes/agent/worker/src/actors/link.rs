//! The actor that owns the links to controllers, one for each address in the address file. [`crate::attempts`] decides which
//! link is the leader's; this actor sends messages on it.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use actix::{
    Actor, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, MessageResult, WrapFuture,
};
use tidegate_transport::{close::CloseCode, endpoint::Endpoint, link::Link};
use tidegate_types::build_tools::BUILD_TOOLS_PROTOCOL;
use tidegate_types::gpu_record::SMALL_FOREIGN_USE_PROTOCOL;
use tidegate_types::isolation::ISOLATION_PROTOCOL;
use tidegate_types::message::{FromWorker, OUTLOOK_PROTOCOL};
use tidegate_wire::bulk::TUNNEL_PROTOCOL;
use tidegate_wire::node::{FromNode, TAKEOVER_PROTOCOL};
use tokio::sync::watch;

use super::{agent::AgentActor, dial::ControllerDialer, leader_sender::LeaderSender};
use crate::{
    attempts::{LinkId, Parcel},
    folder::WorkerFolder,
    link::{AddressFile, CertificateFiles, LeaderLink, own_address, write_addresses},
};

/// How often the node sends a heartbeat to the leader.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// How often the address file is read.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for sending the last messages when the node leaves the cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The reason given to controllers when the node leaves.
const LEAVE_REASON: &str = "the node leaves the cluster";

/// The settings and channels that `ControllerLinksActor` needs to connect to controllers.
pub(crate) struct DialSettings {
    pub(crate) endpoint: Endpoint,
    /// The file with the addresses of the controllers.
    pub(crate) addresses: PathBuf,
    pub(crate) certificates: CertificateFiles,
    /// The idle timeout: a link is closed after this long without a message.
    pub(crate) idle: Duration,
    /// The random seed that spreads the connection attempts of different nodes over time.
    pub(crate) seed: u64,
    /// Publishes the link to the leader, for transfers. The value is `None` while there is no leader.
    pub(crate) current: watch::Sender<Option<LeaderLink>>,
    /// Publishes all open links, the leader's first, for the requests that runs make.
    pub(crate) all: watch::Sender<Vec<Link>>,
    pub(crate) node: WorkerFolder,
    /// The address at which other nodes reach this node, if it differs from the address that the link to the leader
    /// uses.
    pub(crate) reachable: Option<String>,
}

pub(crate) struct ControllerLinksActor {
    dialing: DialSettings,
    agent: Addr<AgentActor>,
    dial_state: DialState,
    /// One dialer task for each controller address. Dropping a sender ends its dialer.
    dialers: BTreeMap<SocketAddr, watch::Sender<()>>,
    /// Number of dialers started so far.
    dialers_started: u64,
    open: BTreeMap<LinkId, (SocketAddr, Link)>,
    /// Number of links opened so far.
    links_opened: u64,
    sender: Option<LeaderSender>,
    /// The error found when the address file was last read, so that each error is logged once.
    file_error: Option<String>,
    /// The address of this node that was last reported to the leader.
    reported: Option<String>,
    /// The latest link that another controller has passed on to the leader.
    tunnel: Option<Link>,
    /// Number of requests for a tunnel so far. Each goes to another controller.
    tunnel_requests: usize,
    is_requesting_tunnel: bool,
}

/// Whether the actor connects to controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DialState {
    /// Waits until the keeper has listed its attempts.
    Waiting,
    Dialing,
    /// The node is leaving the cluster.
    Stopped,
}

impl ControllerLinksActor {
    pub(crate) fn new(dialing: DialSettings, agent: Addr<AgentActor>) -> Self {
        Self {
            dialing,
            agent,
            dial_state: DialState::Waiting,
            dialers: BTreeMap::new(),
            dialers_started: 0,
            open: BTreeMap::new(),
            links_opened: 0,
            sender: None,
            file_error: None,
            reported: None,
            tunnel: None,
            tunnel_requests: 0,
            is_requesting_tunnel: false,
        }
    }

    /// Reads the address file, connects to new controllers, and disconnects those that are gone.
    fn read_addresses(&mut self, links: &Addr<ControllerLinksActor>) {
        if self.dial_state != DialState::Dialing {
            return;
        }
        let found = AddressFile::read(&self.dialing.addresses);
        let changes = found.changes(self.dialers.keys());
        if found.problem != self.file_error {
            if let Some(file_error) = &found.problem {
                tracing::warn!("{file_error}");
            }
            self.file_error = found.problem;
        }
        for address in changes.drop {
            tracing::info!(%address, "a controller is no longer in the address file: disconnecting it");
            self.dialers.remove(&address);
            let links = self.open.values().filter(|(of, _)| *of == address);
            links.for_each(|(_, link)| {
                link.close(CloseCode::Done, "this controller is no longer in the node's address file")
            });
        }
        for address in changes.dial {
            self.dial(address, links.clone());
        }
    }

    fn dial(&mut self, address: SocketAddr, links: Addr<ControllerLinksActor>) {
        self.dialers_started += 1;
        let (keep, wanted) = watch::channel(());
        actix::spawn(self.build_dialer(address, links).run(wanted));
        self.dialers.insert(address, keep);
    }

    fn build_dialer(&self, address: SocketAddr, links: Addr<ControllerLinksActor>) -> ControllerDialer {
        ControllerDialer {
            address,
            endpoint: self.dialing.endpoint.clone(),
            idle: self.dialing.idle,
            seed: self.dialing.seed.wrapping_add(self.dialers_started),
            node: self.dialing.node.clone(),
            agent: self.agent.clone(),
            links,
        }
    }

    /// While some controller cannot be reached, asks the others in turn for a tunnel to the leader. The node cannot tell
    /// whether it needs one, because the controller that it follows may have been deposed.
    ///
    /// Direct dialling goes on, and the leader closes the tunnel's link when a direct one replaces it.
    fn request_tunnel(&mut self, ctx: &mut Context<ControllerLinksActor>) {
        self.tunnel.take_if(|tunnel| tunnel.close_reason().is_some());
        if self.is_requesting_tunnel || self.open.len() >= self.dialers.len() {
            return;
        }
        let is_direct = |link: &Link| self.tunnel.as_ref().is_none_or(|tunnel| tunnel.peer() != link.peer());
        let followers =
            self.open.values().filter(|(_, link)| link.protocol() >= TUNNEL_PROTOCOL && is_direct(link));
        let followers = Vec::from_iter(followers);
        let Some((address, follower)) = followers.get(self.tunnel_requests % followers.len().max(1)) else {
            return;
        };
        let Some(wanted) = self.dialers.get(address).map(watch::Sender::subscribe) else { return };

        let dialer = self.build_dialer(*address, ctx.address());
        let follower = follower.clone();
        let reached = self.open.values().map(|(_, link)| link.peer().name.clone()).collect();
        self.tunnel_requests += 1;
        self.is_requesting_tunnel = true;
        let dialing = async move { (dialer.dial_leader_through(&follower, reached).await, dialer) };
        ctx.spawn(dialing.into_actor(self).map(|(link, dialer), actor, _| {
            actor.is_requesting_tunnel = false;
            let Some(link) = link else { return };
            if let Some(earlier) = actor.tunnel.replace(link.clone()) {
                earlier.close(CloseCode::Done, "another controller leads");
            }
            actix::spawn(async move { dialer.serve(&link, &wanted).await });
        }));
    }

    /// Switches to the link `id` for all further messages to the leader. If `id` is `None`, no messages are sent.
    fn send_on(&mut self, id: Option<LinkId>) {
        if let Some(previous) = self.sender.take() {
            previous.abort();
        }
        let link = id.and_then(|id| Some((id, self.open.get(&id)?.1.clone())));
        self.dialing.current.send_replace(link.clone().map(|(id, link)| LeaderLink { id, link }));
        self.sender = link.map(|(id, link)| LeaderSender::new(id, link));
        self.publish_links();
    }

    fn publish_links(&self) {
        let mut open: Vec<_> = self.open.iter().collect();
        open.sort_by_key(|(id, _)| Some(**id) != self.sender.as_ref().map(LeaderSender::id));
        self.dialing.all.send_replace(open.into_iter().map(|(_, (_, link))| link.clone()).collect());
    }
}

impl Actor for ControllerLinksActor {
    type Context = Context<ControllerLinksActor>;

    fn started(&mut self, ctx: &mut Context<ControllerLinksActor>) {
        ctx.set_mailbox_capacity(usize::MAX >> 3);
        ctx.run_interval(HEARTBEAT, |actor, _| {
            if let Some(sender) = &actor.sender {
                sender.send(FromNode::Say(FromWorker::Heartbeat));
            }
        });
        ctx.run_interval(READ_INTERVAL, |actor, ctx| {
            // Poll the local address, because a QUIC connection survives an address change without reconnecting.
            if actor.reported.is_some() && actor.address().is_some_and(|now| Some(now) != actor.reported) {
                actor.report_address();
            }
            actor.dialing.certificates.follow(&actor.dialing.endpoint);
            actor.read_addresses(&ctx.address());
            actor.request_tunnel(ctx);
        });
    }
}

/// A request to start connecting to controllers.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct StartDialing;

impl Handler<StartDialing> for ControllerLinksActor {
    type Result = ();

    fn handle(&mut self, _: StartDialing, ctx: &mut Context<ControllerLinksActor>) {
        if self.dial_state == DialState::Waiting {
            self.dial_state = DialState::Dialing;
            self.read_addresses(&ctx.address());
        }
    }
}

/// The controller addresses that the leader has sent.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct UseControllers(pub(super) Vec<String>);

impl Handler<UseControllers> for ControllerLinksActor {
    type Result = ();

    fn handle(&mut self, UseControllers(addresses): UseControllers, ctx: &mut Context<ControllerLinksActor>) {
        if let Err(error) = write_addresses(&self.dialing.addresses, &addresses) {
            tracing::warn!(%error, file = %self.dialing.addresses.display(), "cannot store the controllers' addresses");
        }
        self.read_addresses(&ctx.address());
    }
}

/// A notification that a link to a controller has opened. The reply is the `LinkId` assigned to the link.
#[derive(Message)]
#[rtype(result = "LinkId")]
pub(super) struct LinkOpened {
    pub(super) address: SocketAddr,
    pub(super) link: Link,
}

impl Handler<LinkOpened> for ControllerLinksActor {
    type Result = MessageResult<LinkOpened>;

    fn handle(
        &mut self,
        LinkOpened { address, link }: LinkOpened,
        _: &mut Context<ControllerLinksActor>,
    ) -> Self::Result {
        self.links_opened += 1;
        let id = LinkId(self.links_opened);
        self.open.insert(id, (address, link));
        self.publish_links();
        MessageResult(id)
    }
}

/// A link to a controller has closed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct LinkClosed(pub(super) LinkId);

impl Handler<LinkClosed> for ControllerLinksActor {
    type Result = ();

    fn handle(&mut self, LinkClosed(id): LinkClosed, ctx: &mut Context<ControllerLinksActor>) {
        self.open.remove(&id);
        self.publish_links();
        if self.sender.as_ref().is_some_and(|sender| sender.id() == id) {
            self.send_on(None);
        }
        // Reload the addresses, because the controller may have moved.
        self.read_addresses(&ctx.address());
    }
}

/// A request to send all further messages for the leader on the given link.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Follow(pub(super) LinkId);

impl Handler<Follow> for ControllerLinksActor {
    type Result = ();

    fn handle(&mut self, Follow(id): Follow, _: &mut Context<ControllerLinksActor>) {
        self.send_on(Some(id));
    }
}

/// A request to report to the leader the address at which other nodes reach this node.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReportAddress;

impl Handler<ReportAddress> for ControllerLinksActor {
    type Result = ();

    fn handle(&mut self, _: ReportAddress, _: &mut Context<ControllerLinksActor>) {
        self.report_address();
    }
}

impl ControllerLinksActor {
    fn address(&self) -> Option<String> {
        let here = || own_address(self.open.get(&self.sender.as_ref()?.id())?.0);
        self.dialing.reachable.clone().or_else(here)
    }

    fn report_address(&mut self) {
        let Some(sender) = &self.sender else { return };
        let Some(address) = self.address() else {
            return tracing::warn!(
                "cannot find out at which address other nodes reach this one: set `address`"
            );
        };
        sender.send(FromNode::Say(FromWorker::Reachable { address: address.clone() }));
        self.reported = Some(address);
    }
}

/// A message for the leader. It is dropped if `link` is no longer the leader's.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct SendToLeader {
    pub(super) link: LinkId,
    pub(super) message: FromNode,
}

impl SendToLeader {
    pub(super) fn parcel(link: LinkId, Parcel { report, blobs }: Parcel) -> Self {
        Self { link, message: FromNode::Ended { report, blobs } }
    }
}

impl Handler<SendToLeader> for ControllerLinksActor {
    type Result = ();

    fn handle(
        &mut self,
        SendToLeader { link, mut message }: SendToLeader,
        _: &mut Context<ControllerLinksActor>,
    ) {
        let needed = match message {
            FromNode::Names(_) => TAKEOVER_PROTOCOL,
            FromNode::Say(FromWorker::Outlook { .. }) => OUTLOOK_PROTOCOL,
            FromNode::Say(FromWorker::Isolation(_)) => ISOLATION_PROTOCOL,
            FromNode::Say(FromWorker::MissingTools(_)) => BUILD_TOOLS_PROTOCOL,
            _ => 0,
        };
        let protocol = self.open.get(&link).map_or(0, |(_, open)| open.protocol());
        if protocol < needed {
            return;
        }
        if let FromNode::Say(FromWorker::Gpus(records)) = &mut message
            && protocol < SMALL_FOREIGN_USE_PROTOCOL
        {
            records.iter_mut().for_each(|record| record.is_foreign_use_small = false);
        }
        if let Some(sender) = self.sender.as_ref().filter(|sender| sender.id() == link) {
            sender.send(message);
        }
    }
}

/// A request to send the remaining messages, close all links, and stop connecting.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct CloseLinks;

impl Handler<CloseLinks> for ControllerLinksActor {
    type Result = actix::ResponseFuture<()>;

    fn handle(&mut self, _: CloseLinks, _: &mut Context<ControllerLinksActor>) -> Self::Result {
        self.dial_state = DialState::Stopped;
        self.dialers.clear();
        let sender = self.sender.take();
        let current = sender.as_ref().map(LeaderSender::id);
        let others = self.open.iter().filter(|(id, _)| Some(**id) != current);
        others.for_each(|(_, (_, link))| link.close(CloseCode::Shutdown, LEAVE_REASON));
        Box::pin(async move {
            if let Some(sender) = sender {
                sender.finish(LEAVE_REASON, LEAVE_TIMEOUT).await;
            }
        })
    }
}
