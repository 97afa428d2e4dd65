//! State that all request handlers share.

use crate::caller::Caller;
use crate::config::GatewayConfig;
use crate::guard::{Guard, RouteNeed, check_right};
use crate::idempotency_key::IdempotencyKey;
use crate::problem::{ApiError, stopping};
use crate::routes::azureml::blob::{LastListings, upload::OpenUploads};
use crate::routes::cluster::metrics::requests::RequestDurations;
use crate::routes::runs::lend::WaitingAttempts;
use crate::routes::runs::list::blocks::RunBlockCache;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_admission::AdmissionConfig;
use tidegate_admission::shares::{budgets, on_thread};
use tidegate_controller::Controller;
use tidegate_os::erased::erase;
use tidegate_reconcile::{Services, storage};
use tidegate_scheduler::Core;
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::{AccessRole, Act};
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tokio::time::timeout;

/// How long a request with an unknown token or role waits for this controller to catch up with the leader.
const USERS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct App {
    pub(crate) services: Arc<Services>,
    pub(crate) config: GatewayConfig,
    pub(crate) guard: Guard,
    /// The paths of the operator's HTTPS certificate and of its key, if configured.
    pub(crate) https_files: Option<(PathBuf, PathBuf)>,
    pub(crate) uploads: OpenUploads,
    pub(crate) listings: LastListings,
    pub(crate) waiting: WaitingAttempts,
    pub(crate) run_blocks: RunBlockCache,
    pub(crate) request_durations: RequestDurations,
    /// The lowest ID for a Slurm job that this controller has not handed out.
    pub(crate) next_job_number: Mutex<u32>,
    /// The programs that build environments, as the last search on this machine has found them.
    pub(crate) found_tools: Mutex<Option<BuildTools>>,
    /// The URL for clients on this machine.
    pub(crate) url: String,
}

impl Deref for App {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl App {
    pub(crate) fn new(
        controller: Controller,
        config: GatewayConfig,
        listen: SocketAddr,
        secure: bool,
    ) -> App {
        let admission = AdmissionConfig {
            own_gpus: config.own_gpus.clone(),
            local_tools: config.local_tools.clone(),
            outside: config.outside.clone(),
            data: config.data.clone(),
            file_limit: config.limits.blob,
            folder_limit: config.limits.folder,
        };
        let services = Arc::new(
            Services::new(controller, admission)
                .with_sign_in(config.sign_in.clone())
                .with_client_token(config.token.clone()),
        );
        App {
            guard: Guard::new(listen, secure, &config, &services),
            url: String::new(),
            https_files: None,
            uploads: OpenUploads::default(),
            listings: LastListings::default(),
            waiting: WaitingAttempts::default(),
            run_blocks: RunBlockCache::default(),
            request_durations: RequestDurations::default(),
            next_job_number: Mutex::default(),
            found_tools: Mutex::default(),
            services,
            config,
        }
    }

    /// Calls `read` with the core, and returns its result. The relay calls a route only when the core holds every
    /// change that was acknowledged before the request.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.controller.read(read).await.map_err(stopping)
    }

    /// Catches up with the leader, so that very recent changes of users are known before a request is refused. Returns
    /// `true` if a leader responded in time.
    pub(crate) async fn refresh_users(&self) -> bool {
        let limit = self.controller.allow_for_delay(USERS_TIMEOUT);
        matches!(timeout(limit, self.controller.catch_up()).await, Ok(Ok(())))
    }

    /// Executes `command` on the leader on behalf of `caller`. A change with the same `key` is made only once, however
    /// often it is sent.
    pub(crate) async fn execute(
        &self,
        caller: &Caller,
        key: IdempotencyKey,
        command: ClientCommand,
    ) -> Result<Outcome, ApiError> {
        let command = command.requested_by(caller.requester());
        self.controller.execute_on_leader(Some(key.request()), command).await.map_err(ApiError::from)
    }

    /// Returns the outcome of an earlier request with `key`, if any. A handler whose commands depend on the state calls
    /// this first, because the earlier request has changed the state.
    pub(crate) async fn earlier_outcome(&self, key: IdempotencyKey) -> Result<Option<Outcome>, ApiError> {
        self.read(move |core| core.state().outcome_of(key.request()).cloned()).await
    }

    /// Fails unless `caller` has `role` in `workspace`.
    pub(crate) fn require(&self, caller: &Caller, role: AccessRole, workspace: &str) -> Result<(), ApiError> {
        let need = RouteNeed::InWorkspace(role);
        check_right(need, caller.user(), Some(workspace), &self.controller.users())
    }

    /// Refuses an upload or a new tracked run in a workspace that has reached its storage limit. Requests from inside a run
    /// are exempt. Without a workspace, this checks `default` if the user contributes there, and otherwise every workspace to
    /// which the user contributes.
    pub(crate) async fn check_storage_limit(
        &self,
        caller: &Caller,
        workspace: Option<&str>,
    ) -> Result<(), ApiError> {
        if caller.attempt().is_some() {
            return Ok(());
        }
        let roles = self.controller.users().roles(caller.user());
        let contributes = |name: &&str| roles.within(Some(*name)) >= Some(AccessRole::Contributor);
        let concerned = match workspace.or(Some(DEFAULT_WORKSPACE).filter(contributes)) {
            Some(workspace) => vec![workspace],
            None => roles.workspaces.keys().map(String::as_str).filter(contributes).collect(),
        };
        for workspace in concerned {
            storage::check_capacity(self, workspace, None).await?;
        }
        Ok(())
    }

    /// Has the core authorise `act`, an action that does not change the state, and records it in the audit log.
    pub(crate) async fn authorise(&self, caller: &Caller, act: Act) -> Result<(), ApiError> {
        let command = ClientCommand::Act(act).requested_by(caller.requester());
        // Use no idempotency key, so that each repetition of the action gets its own audit entry.
        self.controller.execute_on_leader(None, command).await.map(drop).map_err(ApiError::from)
    }
}

/// Runs blocking work on a thread of the user's share, so that the server threads stay free.
pub(crate) async fn run_blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, ApiError>
where
    T: Send + 'static,
    E: Send + 'static,
    ApiError: From<E>,
{
    Ok(on_thread(&budgets::THREADS, erase(work)).await?.restore::<Result<T, E>>()?)
}
