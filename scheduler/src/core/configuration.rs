//! Keeps the core's limits in sync with the shared configuration.
//!
//! A lower `lost_after` applies to new leases immediately, but a machine that is cut off still holds a long lease. The
//! old timeout therefore stays in force until a single leader has granted only short leases for that long.

use super::Core;
use crate::command::{ClientCommand, Command, ConfigCommand};
use crate::limits::Limits;

impl Core {
    pub(super) fn follow_configuration(&mut self) {
        let configuration = self.state.configuration();
        if configuration.revision() != self.config_revision {
            self.config_revision = configuration.revision();
            self.configured_at = self.moment.elapsed;
            self.limits = configuration.limits(&self.limits);
            self.consensus.set_election_bounds(configuration.election_bounds());
            self.mark_all_pools();
        }
    }

    /// Returns the limits used to detect silent nodes, in which `lost_after` is raised to the longest lease that may
    /// still be valid.
    pub(super) fn limits_for_silence(&self) -> Limits {
        let lost_after = self.limits.lost_after.max(self.state.configuration().longest_lease());
        Limits { lost_after, ..self.limits.clone() }
    }

    pub(super) fn propose_end_of_long_leases(&mut self) {
        let longest = self.state.configuration().longest_lease();
        let Some(leading) = self.leading.as_ref().filter(|_| longest > self.limits.lost_after) else {
            return;
        };
        if self.configured_at.max(leading.elapsed).after(longest) > self.moment.elapsed {
            return;
        }
        let end = ConfigCommand::EndLongLeases { revision: self.config_revision };
        self.enqueue_once(Command::Client { key: None, command: ClientCommand::Configure(Box::new(end)) });
    }
}
