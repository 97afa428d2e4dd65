//! Connects to the controller at one address, forwards its messages to the agent, and reconnects whenever the link
//! closes.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use actix::{Addr, MailboxError};
use tidegate_transport::{
    bulk::BulkStream,
    close::{CloseCode, CloseReason},
    dial::{DialPolicy, Dialer},
    endpoint::Endpoint,
    error::BulkError,
    link::{Link, MessageClass},
    tls::PeerRole,
};
use tidegate_types::{ids::Fence, time::Millis};
use tidegate_wire::{
    bulk::{BulkRefusal, BulkReply, BulkRequest},
    node::ToNode,
};
use tokio::sync::watch;

use super::{
    agent::{AgentActor, AgentEvent, FindCommand, IsOver, ListPrinting, RequestCopy},
    copy_refusals::CopyRefusals,
    link::{ControllerLinksActor, LinkClosed, LinkOpened},
    sampler::send_samples,
};
use crate::{
    attempts::LinkId,
    checkpoint::CopyOutcome,
    enter,
    folder::WorkerFolder,
    link::{LogRequest, copy_logs, instance, serve},
    stalls::stacks,
};

/// The maximum number of messages read from the link at once.
const BATCH_MESSAGES: usize = 512;

/// Maintains a link to the controller at one address.
pub(super) struct ControllerDialer {
    pub(super) address: SocketAddr,
    pub(super) endpoint: Endpoint,
    /// The idle timeout: a link is closed after this time without a message.
    pub(super) idle: Duration,
    /// The seed for the jitter that spreads the connection attempts of different nodes over time.
    pub(super) seed: u64,
    pub(super) node: WorkerFolder,
    pub(super) agent: Addr<AgentActor>,
    pub(super) links: Addr<ControllerLinksActor>,
}

impl ControllerDialer {
    /// Connects and reconnects until the sender of `wanted` is dropped. The code that drops the sender must also close
    /// the open link.
    pub(super) async fn run(self, mut wanted: watch::Receiver<()>) {
        let address = self.address;
        let policy = DialPolicy::new(self.seed);
        let find = move || async move { Ok(address) };
        let mut dialer = Dialer::new(self.endpoint.clone(), PeerRole::Controller, policy, find);
        let mut copies = CopyRefusals::default();
        loop {
            let link = tokio::select! {
                biased;
                _dropped = wanted.changed() => return,
                link = dialer.link() => link,
            };
            let Ok(reason) = self.serve(&link, &wanted).await else { return };
            let pause = match reason {
                Some(CloseReason::Peer { code: CloseCode::Removed, reason }) => {
                    return self.agent.do_send(AgentEvent::RemovedFromCluster { reason });
                }
                Some(CloseReason::Peer { code: CloseCode::Copy, .. }) => {
                    copies.record_refusal(Instant::now())
                }
                _ => {
                    copies.record_accepted();
                    Duration::ZERO
                }
            };
            tokio::select! {
                biased;
                _dropped = wanted.changed() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Asks the controller on `follower` for a tunnel to the leader, and returns the link through it. Returns `None` if
    /// that controller knows no leader, or one among `reached`.
    pub(super) async fn dial_leader_through(&self, follower: &Link, reached: Vec<String>) -> Option<Link> {
        let asking = async {
            let mut stream = follower.open_bulk(&BulkRequest::Tunnel { reached }).await.ok()?;
            matches!(stream.recv.message().await, Ok(BulkReply::Tunnel)).then_some(stream)
        };
        let stream = tokio::time::timeout(self.idle, asking).await.ok()??;

        let via = follower.peer();
        match self.endpoint.connect_through(stream, self.address, PeerRole::Controller).await {
            Ok(link) => {
                tracing::warn!(leader = %link.peer(), %via, "the leader cannot be reached directly: connecting through another controller");
                Some(link)
            }
            Err(error) => {
                tracing::warn!(%via, %error, "the leader cannot be reached through another controller either");
                None
            }
        }
    }

    /// Uses `link` until it closes, and returns the reason for that. Fails if the agent has stopped.
    pub(super) async fn serve(
        &self,
        link: &Link,
        wanted: &watch::Receiver<()>,
    ) -> Result<Option<CloseReason>, MailboxError> {
        let address = self.address;
        let id = self.links.send(LinkOpened { address, link: link.clone() }).await?;
        // This task must close the link if `wanted` was dropped before the link was registered.
        if wanted.has_changed().is_err() {
            link.close(CloseCode::Done, "the node no longer connects to this controller");
        }
        tracing::info!(controller = %link.peer(), %address, link = id.0, "connected");
        actix::spawn(serve_bulk(link.clone(), self.node.clone(), self.agent.clone()));
        let reason = self.listen(id, link).await;

        let silence = match reason {
            Some(CloseReason::TimedOut) => Millis(u64::try_from(self.idle.as_millis()).unwrap_or(u64::MAX)),
            _ => Millis(0),
        };
        let known = self.agent.send(AgentEvent::LinkLost { link: id, silence }).await;
        self.links.send(LinkClosed(id)).await?;
        known.map(|()| reason)
    }

    /// Forwards the controller's messages to the agent until `link` closes, and returns the reason for the close.
    async fn listen(&self, id: LinkId, link: &Link) -> Option<CloseReason> {
        let mut messages: Vec<ToNode> = Vec::new();
        let error = loop {
            let received = link.recv_many(MessageClass::Control, &mut messages, BATCH_MESSAGES).await;
            let batch = std::mem::take(&mut messages);
            if !batch.is_empty()
                && self
                    .agent
                    .send(AgentEvent::ControllerMessages { link: id, messages: batch })
                    .await
                    .is_err()
            {
                return None;
            }
            if let Err(error) = received {
                break error;
            }
        };
        tracing::warn!(controller = %link.peer(), link = id.0, %error, "the link to a controller ended");
        let reason = link.close_reason();
        // The controller may have closed only its sending side, so close the link instead of waiting for it.
        link.close(CloseCode::Done, "the controller has finished sending");
        reason
    }
}

/// Serves a controller's bulk requests until `link` closes, whether or not that controller is the leader.
async fn serve_bulk(link: Link, node: WorkerFolder, agent: Addr<AgentActor>) {
    loop {
        match link.accept_bulk::<BulkRequest>().await {
            Ok((BulkRequest::CopyLogs, stream)) => {
                let link = link.clone();
                let node = node.clone();
                let agent = agent.clone();
                actix::spawn(async move {
                    // Check the link explicitly: a node without attempts sends nothing, so it would never notice that
                    // the link has closed.
                    let printing = || async {
                        agent.send(ListPrinting).await.ok().filter(|_| link.close_reason().is_none())
                    };
                    if let Err(error) = copy_logs(stream, &node, printing).await {
                        tracing::debug!(%error, "logs are no longer copied on this link");
                    }
                });
            }
            Ok((BulkRequest::Samples, stream)) => {
                let sending = send_samples(stream, link.clone(), agent.clone());
                actix::spawn(async move {
                    if let Err(error) = sending.await {
                        tracing::debug!(%error, "samples are no longer sent on this link");
                    }
                });
            }
            Ok((request, stream)) => {
                let node = node.clone();
                let agent = agent.clone();
                actix::spawn(async move {
                    if let Err(error) = handle_request(request, stream, &node, &agent).await {
                        tracing::debug!(%error, "a request from a controller was not completed");
                    }
                });
            }
            Err(BulkError::Closed(_)) => return,
            Err(error) => tracing::warn!(%error, "cannot decode a request from a controller"),
        }
    }
}

async fn handle_request(
    request: BulkRequest,
    mut stream: BulkStream,
    node: &WorkerFolder,
    agent: &Addr<AgentActor>,
) -> Result<(), BulkError> {
    let find = async |fence| {
        agent.send(FindCommand(Fence(fence))).await.unwrap_or(Err(enter::EnterRefusal::AgentStopping))
    };
    let (fence, log, offset, follow) = match request {
        BulkRequest::ReadLog { fence, stream, offset, follow } => (fence, stream, offset, follow),
        BulkRequest::Serve { fence } => return instance::join(&node.attempt(Fence(fence)), stream).await,
        BulkRequest::Enter { fence, order } => {
            return enter::attend(find(fence).await, &node.attempt(Fence(fence)), order, stream).await;
        }
        BulkRequest::Stacks { fence, of_stall: true } => {
            return stacks::send(stacks::read_kept(node.attempt(Fence(fence)).stacks()).await, stream).await;
        }
        BulkRequest::Stacks { fence, of_stall: false } => {
            return stacks::send(Ok(stacks::take(find(fence).await).await), stream).await;
        }
        BulkRequest::StoreSession { fence } => {
            stream.send.send_message(&store_session(Fence(fence), agent).await).await?;
            return stream.send.wait_delivered().await;
        }
        BulkRequest::CheckMarker { marker, unix_user, tenant } => {
            let reply = super::markers::check_marker(agent, marker, unix_user, tenant).await;
            stream.send.send_message(&reply).await?;
            return stream.send.wait_delivered().await;
        }
        _ => {
            let reason = "a node only serves logs: send other requests to a controller".to_owned();
            stream.send.send_message(&BulkReply::Refused { reason: BulkRefusal::Other(reason) }).await?;
            return stream.send.wait_delivered().await;
        }
    };
    let request = LogRequest { fence: Fence(fence), stream: log, offset, follow };
    // If the agent has exited, respond as for an unknown attempt.
    let is_over = |fence| async move { agent.send(IsOver(fence)).await.ok().flatten() };
    let started = Instant::now();
    let served = serve(request, &node.attempt(request.fence), stream, is_over).await;
    tracing::debug!(fence = %request.fence, took = ?started.elapsed(), "a log was read");
    served
}

async fn store_session(fence: Fence, agent: &Addr<AgentActor>) -> BulkReply {
    let refuse = |reason| BulkReply::Refused { reason: BulkRefusal::Other(reason) };
    match agent.send(RequestCopy(fence)).await {
        Ok(Some(outcome)) => match outcome.await {
            Ok(CopyOutcome::Stored) => BulkReply::Stored,
            Ok(CopyOutcome::Failed(reason)) => refuse(reason),
            Err(_) => BulkReply::Missing,
        },
        Ok(None) => BulkReply::Missing,
        Err(_) => refuse("its agent is stopping".to_owned()),
    }
}
