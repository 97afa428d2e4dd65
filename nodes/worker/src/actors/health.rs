//! Repeats the health checks of a node, and reports them.

use std::{sync::Arc, time::Duration};

use actix::Addr;
use tidegate_scheduler::{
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

/// How often a node is checked.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often a machine is checked while something is wrong, or while runs with GPUs fail.
const RECHECK: Duration = Duration::from_secs(10);
/// The same for a local node, whose checks cost next to nothing.
const LOCAL_RECHECK: Duration = Duration::from_secs(2);

/// The checks, which also run after each attempt that could not start.
pub(super) type SharedChecks = Arc<tokio::sync::Mutex<HealthChecks>>;

/// What the agent knows about its node.
#[derive(Debug)]
pub(super) enum MachineHealth {
    /// The first check is not done.
    Unknown,
    Checked {
        problem: Option<String>,
    },
}

impl AgentActor {
    /// Checks the node until the agent ends.
    pub(super) fn watch_health(&self, agent: Addr<AgentActor>) {
        let checks = self.checks.clone();
        let operator = self.operator_check.clone();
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
    /// A future that waits for the setup command; `None` if there is no need. The leader assigns runs to a node that a
    /// provider made without waiting for its setup.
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

    /// The leader has acknowledged these attempts, so their refusals need no longer be reported.
    pub(super) fn forget_refusals(&mut self, fences: &[Fence], wall: WallMicros) {
        let before = self.refused.len();
        self.refused.retain(|(fence, _)| !fences.contains(fence));
        if self.refused.len() < before {
            self.report_health(wall);
        }
    }

    /// Whether the node must not connect yet: without runs it is first checked, so that none starts on a broken machine.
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

    /// Sends the records of the node's GPUs. The leader logs them only if they have changed.
    pub(super) fn report_gpus(&self) {
        if let Some(records) = self.preparer.base.gpus().collect_records() {
            self.send_to_leader(FromNode::Say(FromWorker::Gpus(records)));
        }
    }

    /// Reports the node's GPUs and health to the leader, with the wall clock, from which the leader detects clock skew.
    pub(super) fn report_health(&self, clock: WallMicros) {
        self.report_gpus();
        // A refused attempt costs no retry, provided that the leader knows of the problem when it gets the attempt's end.
        let refusal = || self.refused.first().map(|(_, problem)| problem.clone());
        let operator_problem =
            self.operator_check.as_ref().and_then(|check| check.problem()).or_else(refusal);
        let shutdown = self.shutdown.as_ref().map(|_| "its machine is shutting down".to_owned());
        // The runs of a local node wait for its setup, and fail with it.
        let setup_problem = self.setup.borrow().problem().filter(|_| self.is_machine);
        let problem = match (shutdown.or(setup_problem).or(operator_problem), &self.health) {
            (Some(problem), _) => Some(problem),
            (None, MachineHealth::Checked { problem }) => problem.clone(),
            (None, MachineHealth::Unknown) => return,
        };
        self.send_to_leader(FromNode::Say(FromWorker::Health { problem, clock }));
    }

    /// Executes the setup command of the pool, which each controller names when it is connected.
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
