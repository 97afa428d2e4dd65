//! Reports the health checks of a machine that joined. Nodes that a provider made are not checked.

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

/// How often a machine is checked.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often it is checked while something is wrong.
const RECHECK: Duration = Duration::from_secs(10);

/// What the agent knows about its machine.
#[derive(Debug)]
pub(super) enum MachineHealth {
    /// A provider made the node, so its machine is not checked.
    Unchecked,
    /// The first check is not done.
    Unknown,
    Checked {
        problem: Option<String>,
    },
}

/// Checks the machine until the agent ends.
pub(super) fn watch(mut checks: HealthChecks, agent: Addr<AgentActor>) {
    actix::spawn(async move {
        if let Some(check) = checks.operator.clone() {
            actix::spawn(repeat_failed(check.clone(), agent.clone()));
            check.run(CheckOccasion::Start).await;
        }
        loop {
            let problem = checks.run().await;
            let pause = if problem.is_some() { RECHECK } else { INTERVAL };
            if agent.send(AgentEvent::Checked { problem }).await.is_err() {
                return;
            }
            tokio::time::sleep(pause).await;
        }
    });
}

/// Repeats the operator's check after each failure, until it passes.
async fn repeat_failed(check: Arc<OperatorCheck>, agent: Addr<AgentActor>) {
    while agent.send(AgentEvent::OperatorChecked { refused: None }).await.is_ok() {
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
    agent.do_send(AgentEvent::OperatorChecked { refused: Some((fence, problem)) });
    Err(PreparationFailure { end, record: None })
}

impl AgentActor {
    /// A future that waits for the setup command; `None` if there is no need. The leader assigns runs to a node that a
    /// provider made without waiting for its setup.
    pub(super) fn await_setup(&self) -> Option<impl Future<Output = Result<(), PreparationFailure>> + use<>> {
        let must_wait =
            matches!(self.health, MachineHealth::Unchecked) && self.setup.borrow().problem().is_some();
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
        if let Some(problem) = &problem {
            tracing::warn!("no run can start here: {problem}");
        }
        self.health = MachineHealth::Checked { problem };
        self.report_health(wall);
        if self.orders.is_some() {
            self.link.do_send(StartDialing);
        }
    }

    /// Reports the node's health to the leader, with the wall clock, from which the leader detects clock skew.
    pub(super) fn report_health(&self, clock: WallMicros) {
        // A refused attempt costs no retry, provided that the leader knows of the problem when it gets the attempt's end.
        let refusal = || self.refused.first().map(|(_, problem)| problem.clone());
        let operator_problem =
            self.operator_check.as_ref().and_then(|check| check.problem()).or_else(refusal);
        let problem = match (self.setup.borrow().problem().or(operator_problem), &self.health) {
            (Some(problem), _) => Some(problem),
            (None, MachineHealth::Checked { problem }) => problem.clone(),
            (None, MachineHealth::Unchecked | MachineHealth::Unknown) => return,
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
