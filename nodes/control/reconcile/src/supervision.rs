//! Lists the loops, and starts a supervised actor for each.

mod actor;
pub(crate) mod health;
pub(crate) mod reconciliation;
#[cfg(test)]
mod tests;

use crate::certificates::{self, CertificateRenewal};
use crate::services::Services;
use crate::{
    access_log, backups, bookings, homes, indexing, notifications, resumptions, retention, sampler,
    schedules, serving, sign_ins, storage, trees,
};
use actix::Addr;
use actor::ReconcilerActor;
use futures_util::future::LocalBoxFuture;
use health::LoopMonitor;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tidegate_os::restarts::RestartPolicy;
use tokio::sync::watch;

/// The back-off for restarting a whole loop, and for retrying a run or an asset whose reconciliation panics.
const BACK_OFF: RestartPolicy = RestartPolicy {
    stable_after: Duration::from_secs(60),
    immediate: 0,
    first_pause: Duration::from_secs(1),
    longest_pause: Duration::from_secs(60),
};

/// The function that runs a loop. A loop keeps nothing that it cannot read again, so it may be dropped and restarted at
/// any time.
type LoopBody = for<'a> fn(&'a Services, &'a LoopMonitor) -> LocalBoxFuture<'a, ()>;

/// The function that starts a loop of another crate.
pub type OtherLoop = Box<dyn Fn() -> LocalBoxFuture<'static, ()>>;

const ON_THE_LEADER: [(&str, LoopBody); 14] = [
    ("pipelines", |app, monitor| Box::pin(trees::lead(app, monitor))),
    ("output-checks", |app, monitor| Box::pin(trees::publishable::lead(app, monitor))),
    ("publishing", |app, monitor| Box::pin(trees::publish_outputs::lead(app, monitor))),
    ("schedules", |app, monitor| Box::pin(schedules::lead(app, monitor))),
    ("bookings", |app, monitor| Box::pin(bookings::lead(app, monitor))),
    ("resumptions", |app, monitor| Box::pin(resumptions::lead(app, monitor))),
    ("notifications", |app, monitor| Box::pin(notifications::lead(app, monitor))),
    ("reminders", |app, monitor| Box::pin(notifications::watch::lead(app, monitor))),
    ("storage", |app, monitor| Box::pin(storage::lead(app, monitor))),
    ("retention", |app, monitor| Box::pin(retention::lead(app, monitor))),
    ("homes", |app, monitor| Box::pin(homes::lead(app, monitor))),
    ("backups", |app, monitor| Box::pin(backups::lead(app, monitor))),
    ("migrations", |app, monitor| Box::pin(crate::upgrade::lead(app, monitor))),
    ("deployments", |app, monitor| Box::pin(serving::lead::lead(app, monitor))),
];

/// The loop that renews sign-ins. It runs on the leader, and only if an OpenID Connect issuer is configured.
const SIGN_INS: (&str, LoopBody) = ("sign-ins", |app, monitor| Box::pin(sign_ins::lead(app, monitor)));

const ON_EVERY_CONTROLLER: [(&str, LoopBody); 5] = [
    ("routing", |app, monitor| Box::pin(app.serving.follow_state(&app.controller, monitor))),
    ("collector", |app, monitor| Box::pin(serving::collector::keep_storing(app, monitor))),
    ("access-log", |app, monitor| Box::pin(access_log::keep_reporting(app, monitor))),
    ("index", |app, monitor| Box::pin(indexing::keep_indexing(app, monitor))),
    ("sampler", |app, monitor| Box::pin(sampler::keep_sampling(app, monitor))),
];

/// A handle to the reconcilers of one controller. They run until the handle is stopped or dropped.
#[must_use]
#[derive(Default)]
pub struct Reconcilers {
    /// The addresses of the actors. An actor is restarted as long as its address is held.
    actors: Vec<Addr<ReconcilerActor>>,
    stop: watch::Sender<()>,
}

impl Reconcilers {
    /// Starts all loops. Must be called inside an actix system. `renewal` renews the certificates of the client port,
    /// if that port has TLS.
    pub fn start(services: &Arc<Services>, renewal: Option<CertificateRenewal>) -> Reconcilers {
        let mut all = Reconcilers::default();
        for (name, body) in ON_THE_LEADER.into_iter().chain(services.issuer.is_some().then_some(SIGN_INS)) {
            let app = services.clone();
            all.add(services.health.register(name), async move |monitor| {
                while_leading(&app, &monitor, body).await
            });
        }
        for (name, body) in ON_EVERY_CONTROLLER {
            let app = services.clone();
            all.add(services.health.register(name), async move |monitor| body(&app, &monitor).await);
        }
        if let Some(renewal) = renewal {
            let controller = services.controller.clone();
            all.add(services.health.register("certificates"), async move |_| {
                certificates::keep_valid(&controller, &renewal).await
            });
        }
        all
    }

    /// Starts a further loop, which the caller defines because it needs more than the services.
    pub fn start_other(&mut self, services: &Services, name: &'static str, body: OtherLoop) {
        self.add(services.health.register(name), async move |_| body().await);
    }

    fn add(&mut self, monitor: LoopMonitor, body: impl AsyncFn(LoopMonitor) + 'static) {
        let body = Rc::new(body);
        let start = move |monitor: LoopMonitor| -> LocalBoxFuture<'static, ()> {
            let body = body.clone();
            Box::pin(async move { (*body)(monitor).await })
        };
        self.actors.push(ReconcilerActor::supervise(monitor, Box::new(start), self.stop.subscribe()));
    }

    /// Stops all loops, and waits until they have ended. Call this before the controller stops, which the loops would
    /// treat as a failure.
    pub async fn stop(self) {
        drop(self.actors);
        self.stop.send_replace(());
        self.stop.closed().await;
    }
}

/// Starts `body` each time this controller becomes the leader, and cancels it when the leadership changes. Returns when
/// `body` does, or the controller stops.
async fn while_leading(app: &Services, monitor: &LoopMonitor, body: LoopBody) {
    let mut leadership = app.controller.leadership();
    while leadership.wait_for(|now| now.leading).await.is_ok() {
        tracing::debug!("a reconciler takes the lead");
        // Cancel all work on any leadership change, because this controller may have lost leadership and regained it.
        tokio::select! {
            _ = leadership.changed() => {}
            () = body(app, monitor) => return,
        }
    }
}
