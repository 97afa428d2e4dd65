//! How the launcher of an instance reaches the others: the first one is the hub, and the others connect to it.

use std::{sync::Arc, time::Duration};

use tidegate_transport::{error::SealError, tls::SealingKey};
use tokio::{sync::mpsc, task::JoinHandle, time};

use super::{
    cause::FirstFailure,
    member,
    message::{FromHub, ToHub},
    plan::RanksPlan,
    server,
};

/// How far below the port of rank 0 the hub listens. So the hub's port also reserves the other one: no two gangs whose rank 0
/// is on one host have the same.
pub(super) const HUB_PORT_BELOW: u16 = 10_000;
/// How long instances that may start alone wait for the others.
pub(super) const ALONE_AFTER: Duration = Duration::from_secs(30);
/// How long the last messages may take.
const CLOSE: Duration = Duration::from_secs(5);

/// The link of one instance to the hub.
#[derive(Debug)]
pub(super) struct InstanceLink {
    to_hub: mpsc::UnboundedSender<ToHub>,
    from_hub: mpsc::UnboundedReceiver<FromHub>,
    link: JoinHandle<()>,
}

/// The other end of a [`InstanceLink`].
#[derive(Debug)]
pub(super) struct InstanceEnd {
    pub(super) heard: mpsc::UnboundedReceiver<ToHub>,
    pub(super) tell: mpsc::UnboundedSender<FromHub>,
}

/// Why the instances cannot meet. The run starts again, if possible elsewhere.
#[derive(Debug, thiserror::Error)]
pub(super) enum MeetError {
    #[error("port {port} of {address} is in use by another program: {error}")]
    Port { address: String, port: u16, error: std::io::Error },
    #[error("the key of the run cannot be read: {0}")]
    Key(#[from] SealError),
    #[error(
        "the controllers are of an earlier release, which cannot connect the instances of a run: upgrade them"
    )]
    NoKey,
}

impl InstanceLink {
    /// Begins to connect this instance with the others. [`FromHub::Begin`] says when all are there.
    pub(super) async fn join(plan: &RanksPlan, host: String) -> Result<Self, MeetError> {
        let key = match &plan.key {
            Some(key) => Some(Arc::new(SealingKey::from_text(key)?)),
            None if plan.instances() == 1 || plan.may_start_alone => None,
            None => return Err(MeetError::NoKey),
        };
        let (to_hub, heard) = mpsc::unbounded_channel();
        let (tell, from_hub) = mpsc::unbounded_channel();
        let end = InstanceEnd { heard, tell };
        let link = match key.filter(|_| plan.instances() > 1) {
            None => tokio::spawn(server::serve_alone(end, host)),
            Some(key) if plan.instance == 0 => {
                let sockets = server::HubSockets::open(plan).await?;
                tokio::spawn(server::serve(sockets, plan.clone(), key, end, host))
            }
            Some(key) => tokio::spawn(member::connect(plan.clone(), key, end, host)),
        };
        Ok(Self { to_hub, from_hub, link })
    }

    pub(super) fn tell(&self, message: ToHub) {
        // Without a hub, `hear` reports that it is gone.
        let _gone = self.to_hub.send(message);
    }

    /// The next message. If the hub is gone, it never comes.
    pub(super) async fn hear(&mut self) -> FromHub {
        match self.from_hub.recv().await {
            Some(message) => message,
            None => std::future::pending().await,
        }
    }

    /// Waits until the hub has decided what ended the run.
    pub(super) async fn verdict(&mut self, patience: Duration) -> FirstFailure {
        let decided = async {
            while let Some(message) = self.from_hub.recv().await {
                if let FromHub::Broken(cause) = message {
                    return Some(cause);
                }
            }
            None
        };
        let lost = || FirstFailure::Lost { instance: 0, host: "the first node".to_owned() };
        time::timeout(patience, decided).await.ok().flatten().unwrap_or_else(lost)
    }

    /// Waits until no other instance needs this one.
    pub(super) async fn wait_for_others(&mut self) {
        while let Some(message) = self.from_hub.recv().await {
            if matches!(message, FromHub::Broken(_)) {
                return;
            }
        }
    }

    /// Sends what is still to be sent, and closes the link.
    pub(super) async fn close(self) {
        let Self { to_hub, from_hub, link } = self;
        drop((to_hub, from_hub));
        if time::timeout(CLOSE, link).await.is_err() {
            tracing::debug!("the last messages to other instances were not sent in time");
        }
    }
}
