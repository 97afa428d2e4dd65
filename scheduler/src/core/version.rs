//! Raises the machine version, and stops controllers that do not support it.

use super::Core;
use crate::command::{ClientCommand, Command, PlanCommand};
use crate::effect::Effect;
use crate::job::{Job, JobSettings};
use crate::mutants::{self, Mutant};
use crate::plan;
use crate::refusal::Refusal;
use crate::version::{self, Unsupported};

impl Core {
    /// Proposes a higher machine version once every controller supports it.
    pub(super) fn propose_version(&mut self) {
        if self.leading.is_none() || !self.in_flight.is_empty() {
            return;
        }
        let Some(to) = plan::version::next(&self.state, self.limits.machine_version) else { return };
        self.enqueue_once(Command::Plan(PlanCommand::RaiseVersion { to }));
    }

    /// Converts a client's command to a form that every controller can read, or refuses it.
    pub(super) fn readable_by_all(&self, mut command: ClientCommand) -> Result<ClientCommand, Refusal> {
        if self.state.version() < version::SHARED_POOLS {
            command.drop_sharing_hints();
        }
        if self.state.version() >= command.since() || mutants::is(Mutant::LogTooEarly) {
            return Ok(command);
        }
        if let Some(older) = command.as_environment_command() {
            return self.readable_by_all(older);
        }
        // In machine versions without users, every request counts as the cluster owner's, so the wrapper can be
        // dropped.
        if let ClientCommand::Requested(request) = command {
            return self.readable_by_all(request.command);
        }
        let ClientCommand::SubmitJob(job) = command else { return Err(Refusal::NotUpgraded) };
        // Two settings can be dropped safely: `owner` does not affect the run, and `survives_silence` affects only
        // joined machines, which need a higher version. Any other setting makes the request fail.
        let Job { submit, mut settings, .. } = *job;
        settings.owner = None;
        settings.survives_silence = false;
        if settings == JobSettings::default() {
            Ok(ClientCommand::Submit(Box::new(submit)))
        } else {
            Err(Refusal::NotUpgraded)
        }
    }

    /// Returns the reason why this controller cannot support the cluster's machine version, or `None` if it can.
    pub(super) fn unsupported(&self) -> Option<Unsupported> {
        version::beyond(self.state.version(), self.limits.machine_version)
    }

    /// Stops this controller, because it cannot read any later entry.
    pub(super) fn stop_unsupported(&mut self, why: Unsupported) {
        self.stopped = true;
        self.effects.push_back(Effect::Unsupported(why));
    }
}
