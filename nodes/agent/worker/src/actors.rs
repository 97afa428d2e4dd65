//! The agent's actors: one owns the attempts, and one owns the links to the controllers. They only pass values around;
//! [`crate::attempts`] makes the decisions.

mod agent;
mod copy_refusals;
mod dial;
mod gpu_review;
mod health;
mod keeper;
mod leader_sender;
mod leave;
mod link;
mod markers;
mod rejection;
mod sampler;
mod shutdown;
mod turns;
mod watch;
mod watchdog;
mod work;

pub(crate) use agent::{AgentActor, AgentParts, CloudNotice, Terminate};
pub use agent::{ExitReason, RenewCertificates};
pub(crate) use keeper::KeeperLocation;
pub(crate) use leave::wait_for_end;
pub(crate) use link::{ControllerLinksActor, DialSettings};
