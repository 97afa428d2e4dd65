//! State that all request handlers share.

use crate::caller::Caller;
use crate::config::GatewayConfig;
use crate::guard::{Guard, RouteNeed, check_right};
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{self, ApiError, no_leader, stopping};
use crate::routes::azureml::blob::{LastListings, upload::OpenUploads};
use crate::serving::table::Serving;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_admission::shares::{budgets, on_thread};
use tidegate_admission::{Admission, AdmissionConfig};
use tidegate_controller::{Controller, NotCaughtUp};
use tidegate_os::erased::erase;
use tidegate_scheduler::Core;
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::{AccessRole, Act};
use tidegate_scheduler::command::{ClientCommand, Command, Entry};
use tidegate_store::SeriesStore;
use tokio::time::timeout;

/// How long a request with an unknown token or role waits for the leader's word on it.
const USERS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct App {
    pub(crate) controller: Controller,
    pub(crate) admission: Admission,
    pub(crate) config: GatewayConfig,
    pub(crate) guard: Guard,
    /// The files of the operator's certificate for HTTPS, and of its key.
    pub(crate) https_files: Option<(PathBuf, PathBuf)>,
    pub(crate) serving: Serving,
    pub(crate) uploads: OpenUploads,
    pub(crate) listings: LastListings,
    /// This controller's samples for charts.
    pub(crate) series: Arc<SeriesStore>,
    /// The URL for clients on this machine.
    pub(crate) url: String,
}

impl App {
    pub(crate) fn new(
        controller: Controller,
        config: GatewayConfig,
        (listen, secure): (SocketAddr, bool),
    ) -> App {
        let admission = AdmissionConfig {
            gpu_model: config.gpu_model.clone(),
            outside: config.outside.clone(),
            data: config.data.clone(),
            file_limit: config.limits.blob,
            folder_limit: config.limits.folder,
        };
        App {
            admission: Admission::new(controller.clone(), admission),
            guard: Guard::new(listen, secure, &config, &controller),
            series: Arc::new(SeriesStore::new(controller.folder().join("series.db"))),
            url: String::new(),
            https_files: None,
            serving: Serving::default(),
            uploads: OpenUploads::default(),
            listings: LastListings::default(),
            controller,
            config,
        }
    }

    /// Reads from the core. The relay calls a route only when the core holds every change that was acknowledged before the
    /// request.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.controller.read(read).await.map_err(stopping)
    }

    /// Has this controller know what the leader knows now. The relay does so before each request; a route does it again to see
    /// what the request has changed beside the state.
    pub(crate) async fn catch_up(&self) -> Result<(), ApiError> {
        self.controller.catch_up().await.map_err(|error| match error {
            NotCaughtUp::Stopping(error) => stopping(error),
            NotCaughtUp::NoLeader | NotCaughtUp::OnlyLeader(_) => no_leader(error),
        })
    }

    /// Learns of changes of users that were made a moment ago, before a request is refused. Returns whether a leader answered.
    pub(crate) async fn refresh_users(&self) -> bool {
        matches!(timeout(USERS_TIMEOUT, self.controller.catch_up()).await, Ok(Ok(())))
    }

    /// Sends a change to the leader. With the same `key` a change is made only once, however often it is sent.
    pub(crate) async fn ask(
        &self,
        caller: &Caller,
        key: IdempotencyKey,
        command: ClientCommand,
    ) -> Result<Outcome, ApiError> {
        let command = command.requested_by(caller.requester());
        self.controller.ask_leader(Some(key.request()), command).await.map_err(ApiError::from)
    }

    /// Applies a command to a fork of the state, which refuses what the cluster would refuse now.
    pub(crate) async fn try_out(&self, caller: &Caller, command: ClientCommand) -> Result<Trial, ApiError> {
        let before = self.read(|core| core.state().fork()).await?;
        let commands = vec![Command::Client { key: None, command: command.requested_by(caller.requester()) }];
        let mut after = before.fork();
        let mut changes =
            after.apply(before.applied() + 1, &Entry { now: before.now(), wall: before.wall(), commands });
        let (_, reply) = changes.replies.pop().ok_or_else(|| problem::internal("the core gave no reply"))?;
        Ok(Trial { outcome: reply?, before, after })
    }

    /// Refuses a user who lacks a role in a workspace.
    pub(crate) fn require(&self, caller: &Caller, role: AccessRole, workspace: &str) -> Result<(), ApiError> {
        let need = RouteNeed::InWorkspace(role);
        check_right(need, caller.user(), Some(workspace), &self.controller.users())
    }

    /// Asks the core whether the user may do something that is no change of the state, and notes it in the audit log.
    pub(crate) async fn authorise(&self, caller: &Caller, act: Act) -> Result<(), ApiError> {
        let command = ClientCommand::Act(act).requested_by(caller.requester());
        // Without a key: the same act again is another entry of the log.
        self.controller.ask_leader(None, command).await.map(drop).map_err(ApiError::from)
    }
}

/// What a command would do.
pub(crate) struct Trial {
    pub(crate) outcome: Outcome,
    pub(crate) before: tidegate_scheduler::State,
    pub(crate) after: tidegate_scheduler::State,
}

/// Runs blocking work on a thread of the user's share, so that the server threads stay free.
pub(crate) async fn blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, ApiError>
where
    T: Send + 'static,
    E: Send + 'static,
    ApiError: From<E>,
{
    Ok(on_thread(&budgets::THREADS, erase(work)).await?.restore::<Result<T, E>>()?)
}
