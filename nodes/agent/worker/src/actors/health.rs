//! Runs a node's health checks periodically, and reports the results.

use std::{sync::Arc, time::Duration};

use actix::Addr;
use tidegate_types::{
    ids::Fence,
    message::{Assignment, End, FromWorker},
    time::WallMicros,
};
use tidegate_wire::node::FromNode;

use super::{
    agent::{AgentActor, AgentEvent},
    link::StartDialing,
};
use crate::{
    attempts::PreparationFailure,
    health::{CheckOccasion, HealthChecks, OperatorCheck},
    setup::{self, Setup},
    threads::run_detached,
};

/// The interval between health checks of a healthy node.
const INTERVAL: Duration = Duration::from_secs(60);
/// The interval between health checks of a machine while a check fails, or while runs with GPUs fail.
const RECHECK: Duration = Duration::from_secs(10);
/// The interval between health checks of a local node while a check fails. It is shorter than `RECHECK` because these
/// checks cost almost nothing.
const LOCAL_RECHECK: Duration = Duration::from_secs(2);

/// The node's health checks, shared because they also run after each attempt that could not start.
pub(super) type SharedChecks = Arc<tokio::sync::Mutex<HealthChecks>>;

/// The result of the node's latest health check.
#[derive(Debug)]
pub(super) enum MachineHealth {
    /// The first check has not finished.
    Unknown,
    Checked {
        problem: Option<String>,
    },
}

impl AgentActor {
    /// Spawns a task that checks the node's health periodically until the agent stops.
    pub(super) fn watch_health(&self, agent: Addr<AgentActor>) {
        let checks = self.checks.clone();
        let operator = self.operator_check.clone();
        let preparer = self.preparer.clone();
        let pause = if self.is_machine { RECHECK } else { LOCAL_RECHECK };
        actix::spawn(async move {
            if let Some(check) = operator {
                actix::spawn(repeat_failed(check.clone(), agent.clone()));
                check.run(CheckOccasion::Start).await;
            }
            while agent.connected() {
                let mut checks = checks.lock().await;
                let interval = if checks.gpu.is_suspect() { RECHECK } else { INTERVAL };
                if checks.last.is_none_or(|(at, has_failed)| has_failed || at.elapsed() >= interval) {
                    preparer.environments.probe_venv().await;
                    agent.do_send(AgentEvent::Checked { problem: checks.run(None).await });
                }
                drop(checks);
                tokio::time::sleep(pause).await;
            }
        });
    }
}

/// Repeats the operator's check after each failure, until it passes.
async fn repeat_failed(check: Arc<OperatorCheck>, agent: Addr<AgentActor>) {
    while agent.send(AgentEvent::OperatorChecked).await.is_ok() {
        if check.problem().is_none() {
            check.failure().await;
        } else {
            tokio::time::sleep(RECHECK).await;
            check.repeat().await;
        }
    }
}

/// Runs the operator's check before an attempt. If an earlier failure persists, the attempt is refused without a new check.
pub(super) async fn check_before(
    check: Arc<OperatorCheck>,
    assignment: Arc<Assignment>,
    agent: Addr<AgentActor>,
) -> Result<(), PreparationFailure> {
    let fence = assignment.fence;
    let problem = match check.problem() {
        None => check.run(CheckOccasion::Before(assignment)).await,
        known => known,
    };
    let Some(problem) = problem else { return Ok(()) };
    let end = End::System { reason: format!("its node has not started it: {problem}") };
    agent.do_send(AgentEvent::Rejected { fence, problem });
    Err(PreparationFailure { end, record: None })
}

impl AgentActor {
    /// Returns a future that waits for the setup command to finish, or `None` if there is no need to wait. The leader
    /// assigns runs to a node created by a provider without waiting for the node's setup.
    pub(super) fn await_setup(&self) -> Option<impl Future<Output = Result<(), PreparationFailure>> + use<>> {
        let must_wait = !self.is_machine && self.setup.borrow().problem().is_some();
        let mut setup = must_wait.then(|| self.setup.subscribe())?;
        Some(async move {
            let ended = setup.wait_for(|setup| *setup != Setup::Running).await;
            let problem = ended.ok().and_then(|setup| setup.problem());
            problem.map_or(Ok(()), |reason| {
                Err(PreparationFailure { end: End::CannotStart { reason }, record: None })
            })
        })
    }

    /// Stops reporting the refusals of the attempts `fences`, which the leader has acknowledged.
    pub(super) fn forget_refusals(&mut self, fences: &[Fence], wall: WallMicros) {
        let before = self.refused.len();
        self.refused.retain(|(fence, _)| !fences.contains(fence));
        if self.refused.len() < before {
            self.report_health(wall);
        }
    }

    /// Returns `true` if the node must not connect yet. An idle node is checked first, so that no run starts on a
    /// broken machine.
    pub(super) fn awaits_check(&self, is_idle: bool) -> bool {
        is_idle && matches!(self.health, MachineHealth::Unknown)
    }

    pub(super) fn on_checked(&mut self, problem: Option<String>, wall: WallMicros) {
        let is_known = matches!(&self.health, MachineHealth::Checked { problem: known } if *known == problem);
        if let Some(problem) = problem.as_ref().filter(|_| !is_known) {
            tracing::warn!("no run can start here: {problem}");
        }
        self.health = MachineHealth::Checked { problem };
        self.report_health(wall);
        if self.orders.is_some() {
            self.link.do_send(StartDialing);
        }
    }

    /// Sends the records of the node's GPUs to the leader, which logs them only if they have changed.
    pub(super) fn report_gpus(&self) {
        if let Some(records) = self.preparer.base.gpus().collect_records() {
            self.send_to_leader(FromNode::Say(FromWorker::Gpus(records)));
        }
    }

    /// Reports the node's GPUs, isolation, tools and health to the leader, with the wall clock, from which the leader detects clock skew.
    pub(super) fn report_health(&self, clock: WallMicros) {
        self.report_gpus();
        self.send_to_leader(FromNode::Say(FromWorker::Isolation(self.preparer.tenants.isolation())));
        // The setup command may be about to install a tool.
        if self.setup.borrow().problem().is_none() {
            let missing = self.preparer.environments.list_missing_tools();
            self.send_to_leader(FromNode::Say(FromWorker::MissingTools(missing)));
        }
        // Report a refused attempt as a health problem: the refusal uses up no retry if the leader knows of the problem
        // before the attempt's result.
        let refusal = || self.refused.first().map(|(_, problem)| problem.clone());
        let operator_problem =
            self.operator_check.as_ref().and_then(|check| check.problem()).or_else(refusal);
        let shutdown = self.shutdown.as_ref().map(|_| "its machine is shutting down".to_owned());
        // On a local node a setup problem is not a health problem: its runs wait for the setup, and fail if it fails.
        let setup_problem = self.setup.borrow().problem().filter(|_| self.is_machine);
        let problem = match (
            shutdown.or_else(|| self.stuck.clone()).or(setup_problem).or(operator_problem),
            &self.health,
        ) {
            (Some(problem), _) => Some(problem),
            (None, MachineHealth::Checked { problem }) => problem.clone(),
            (None, MachineHealth::Unknown) => return,
        };
        self.send_to_leader(FromNode::Say(FromWorker::Health { problem, clock }));
    }

    /// Runs the pool's setup command, unless it is running or has already run. Every controller sends the command when
    /// the node connects.
    pub(super) fn set_up(&mut self, command: String, agent: Addr<AgentActor>) {
        if *self.setup.borrow() != Setup::None {
            return;
        }
        let folder = self.preparer.node.root().to_owned();
        if setup::is_done(&folder) {
            self.setup.send_replace(Setup::Done);
            return;
        }
        self.setup.send_replace(Setup::Running);
        actix::spawn(async move {
            let ended = run_detached(move || setup::set_up(&folder, &command)).await;
            agent.do_send(AgentEvent::SetUp(ended.unwrap_or_else(|error| Setup::Failed(error.to_string()))));
        });
    }

    pub(super) fn on_set_up(&mut self, setup: Setup, wall: WallMicros) {
        if let Setup::Failed(why) = &setup {
            tracing::error!("{why}");
        }
        self.setup.send_replace(setup);
        self.report_health(wall);
    }
}
