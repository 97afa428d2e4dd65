//! The services that the loops of one controller use, and share with the gateway's routes.

use crate::access_log::AccessLog;
use crate::backups::BackupWork;
use crate::conditions::RecordedConditions;
use crate::error::{ReconcileResult, internal};
use crate::serving::table::Serving;
use crate::supervision::health::ReconcilerHealth;
use crate::trees::plans::PlansInUse;
use std::sync::Arc;
use tidegate_admission::shares::{budgets, on_thread};
use tidegate_admission::{Admission, AdmissionConfig, content_of_job, content_of_version};
use tidegate_controller::{ContentReaders, Controller};
use tidegate_history::SeriesStore;
use tidegate_oidc::{OidcIssuer, SignInSettings};
use tidegate_os::erased::erase;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::command::{ClientCommand, Command, Entry};
use tidegate_scheduler::{Core, Outcome};
use tidegate_spec::OutsideAccess;

/// The functions that find the content of jobs and assets.
pub const CONTENT_READERS: ContentReaders =
    ContentReaders { of_job: content_of_job, of_version: content_of_version };

/// A controller, with the services and caches that this process keeps in addition to the replicated state.
pub struct Services {
    pub controller: Controller,
    pub admission: Admission,
    pub serving: Serving,
    pub access_log: Arc<AccessLog>,
    pub conditions: RecordedConditions,
    pub health: ReconcilerHealth,
    /// The OpenID Connect issuer, if this controller's configuration file names one.
    pub issuer: Option<Arc<OidcIssuer>>,
    /// This controller's samples for charts.
    pub series: Arc<SeriesStore>,
    /// The addresses for which this server has local content.
    pub(crate) outside: OutsideAccess,
    pub(crate) plans: PlansInUse,
    pub(crate) backups: BackupWork,
}

impl Services {
    pub fn new(controller: Controller, config: AdmissionConfig) -> Services {
        controller.set_content_readers(CONTENT_READERS);
        Services {
            outside: config.outside.clone(),
            admission: Admission::new(controller.clone(), config),
            serving: Serving::default(),
            access_log: Arc::default(),
            conditions: RecordedConditions::load(controller.folder()),
            health: ReconcilerHealth::new(controller.pending_work().clone()),
            series: Arc::new(SeriesStore::new(controller.folder().join("series.db"))),
            issuer: None,
            plans: PlansInUse::default(),
            backups: BackupWork::default(),
            controller,
        }
    }

    #[must_use]
    pub fn with_sign_in(self, settings: Option<SignInSettings>) -> Services {
        Services { issuer: settings.map(|settings| Arc::new(OidcIssuer::new(settings))), ..self }
    }

    /// Sets the clients' token, which scheduled backups contain.
    #[must_use]
    pub fn with_client_token(mut self, token: String) -> Services {
        self.backups.token = token;
        self
    }

    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> ReconcileResult<T> {
        Ok(self.controller.read(read).await?)
    }

    /// Waits until this controller's state includes everything that the leader's state has now.
    pub async fn catch_up(&self) -> ReconcileResult<()> {
        Ok(self.controller.catch_up().await?)
    }

    /// Applies `command` to a fork of the state, as a dry run. Fails if the cluster would refuse the command now.
    pub async fn try_out(&self, caller: &Requester, command: ClientCommand) -> ReconcileResult<Trial> {
        let before = self.read(|core| core.state().fork()).await?;
        let commands =
            vec![Command::Client { key: None, command: command.requested_by(Some(caller.clone())) }];
        let mut after = before.fork();
        let mut changes =
            after.apply(before.applied() + 1, &Entry { now: before.now(), wall: before.wall(), commands });
        let (_, reply) = changes.replies.pop().ok_or_else(|| internal("the core gave no reply"))?;
        Ok(Trial { outcome: reply?, before, after })
    }
}

/// The result of a dry run of a command: its outcome, and the state before and after it.
pub struct Trial {
    pub outcome: Outcome,
    pub before: tidegate_scheduler::State,
    pub after: tidegate_scheduler::State,
}

/// Runs `work`, which computes or waits for a disk, on another thread. Within a request, the thread counts against the
/// user's share.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> ReconcileResult<T> + Send + 'static,
) -> ReconcileResult<T> {
    on_thread(&budgets::THREADS, erase(work)).await?.restore()
}
