//! Commands in the replicated log. They are decided before they enter the log, and `apply` checks them again.

mod asset;
mod client;
mod configuration;
mod machine_version;
mod observation;
mod plan;
mod rearrangement;
mod rental;
mod tree;
mod webhook;

pub use crate::event::ReleaseReason;
pub use crate::job::{After, DependsOn, OnDisconnect, Scheduling, Submit};
pub use asset::{AssetChange, AssetCommand, ExpectedAsset, MigratedVersion};
pub use client::{ClientCommand, ClusterDrain, Outcome, RunSelector, UserRequest};
pub use configuration::{ConfigCommand, ConfigFile};
pub use observation::Observation;
pub use plan::{Place, PlanCommand, Relocation, RelocationPurpose};
pub(crate) use rearrangement::count_by_node;
pub use rearrangement::{PlannedStop, Rearrangement, StopRule};
pub use rental::{AccountTerms, CloudLimit, RentalCommand, RentalTerms, ServerlessTerms, SpendingLimits};
pub use tidegate_types::settings::{PoolSettings, QueueOrder, QuotaKey, RunLimits};
pub use tree::{LoanOffer, RunResult, StepRecord, TreeCommand, TrialRecord, TrialVerdict};
pub use webhook::{
    DeliveryFailure, DeliveryStep, MessageQueueId, NotificationCommand, PersonalChannel, Reminder,
    RunAnnouncement, Subscription, TroubleKey, WebhookCommand, WebhookEvent,
};

use crate::ids::RequestKey;
use crate::stored::{self, Unreadable};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// One log entry: commands that are applied in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The cluster time of the entry. Applying the entry advances `State::now` to this value, but never moves it
    /// backwards.
    pub now: Millis,
    /// The leader's wall clock, for records, budget periods and `keep_until`.
    pub wall: WallMicros,
    pub commands: Vec<Command>,
}

impl Entry {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // A placement takes about 20 bytes.
        let mut data = Vec::with_capacity(64 * (1 + self.commands.len()));
        stored::append(self, &mut data);
        data
    }

    /// Deserializes an entry from its bytes in the log.
    ///
    /// # Errors
    /// The bytes are damaged, or hold a command that this release does not know.
    pub fn decode(data: &[u8]) -> Result<Entry, Unreadable> {
        stored::read(data)
    }
}

/// One change to the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Client {
        /// Idempotency key: a request that is repeated with the same key is applied once.
        key: Option<RequestKey>,
        command: ClientCommand,
    },
    Plan(PlanCommand),
    /// A fact reported by an agent, a provider or the leader.
    Observed(Observation),
}
