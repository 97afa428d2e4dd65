//! One light agent: attaches to the leader, sends heartbeats, and keeps its attempts running for ever.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tidegate_transport::{
    dial::{DialPolicy, Dialer},
    endpoint::Endpoint,
    error::LinkSendError,
    link::{Link, MessageClass},
    tls::PeerRole,
};
use tidegate_types::{
    ids::Fence,
    message::{FromWorker, Phase, ToWorker},
    time::WallMicros,
};
use tidegate_wire::node::{FromNode, ToNode};
use tokio::time::{MissedTickBehavior, interval};

use super::AgentCounts;

/// As often as real agents.
const HEARTBEAT: Duration = Duration::from_secs(1);

pub(super) struct LightAgent {
    node: u64,
    controller: SocketAddr,
    counts: Arc<AgentCounts>,
    /// When each attempt began to run.
    running: BTreeMap<Fence, WallMicros>,
}

impl LightAgent {
    pub(super) fn new(node: u64, controller: SocketAddr, counts: Arc<AgentCounts>) -> LightAgent {
        LightAgent { node, controller, counts, running: BTreeMap::new() }
    }

    /// Stays connected to the controller until the runtime ends.
    pub(super) async fn run(mut self, endpoint: Endpoint) {
        let address = self.controller;
        let find = move || async move { Ok(address) };
        let mut dialer = Dialer::new(endpoint, PeerRole::Controller, DialPolicy::new(self.node), find);
        loop {
            let link = dialer.link().await;
            self.counts.links.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = self.serve(&link).await {
                tracing::debug!(node = self.node, %error, "the link to the controller ended");
            }
        }
    }

    /// Answers the controller until the link closes.
    async fn serve(&mut self, link: &Link) -> Result<(), LinkSendError> {
        let mut heartbeat = interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut attached = false;
        loop {
            tokio::select! {
                _ = heartbeat.tick(), if attached => send_message(link, FromWorker::Heartbeat).await?,
                message = link.recv::<ToNode>(MessageClass::Control) => match message {
                    Ok(ToNode::Say(ToWorker::Attach { .. })) => {
                        self.attach(link).await?;
                        attached = true;
                    }
                    Ok(ToNode::Say(ToWorker::Start(assignment))) => {
                        let fence = assignment.fence;
                        let at = *self.running.entry(fence).or_insert_with(|| {
                            self.counts.attempts.fetch_add(1, Ordering::Relaxed);
                            now()
                        });
                        send_message(link, FromWorker::Phase { fence, phase: Phase::Running, at }).await?;
                    }
                    Ok(_) => {}
                    Err(_) => return Ok(()),
                },
            }
        }
    }

    async fn attach(&self, link: &Link) -> Result<(), LinkSendError> {
        let attempts = self.running.iter().map(|(fence, at)| (*fence, Phase::Running, *at)).collect();
        send_message(link, FromWorker::Reachable { address: "127.0.0.1".to_owned() }).await?;
        send_message(link, FromWorker::Attach { incarnation: self.node, attempts }).await
    }
}

async fn send_message(link: &Link, message: FromWorker) -> Result<(), LinkSendError> {
    link.send(MessageClass::Control, &FromNode::Say(message)).await
}

fn now() -> WallMicros {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallMicros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}
