//! Decides which VMs a cloud creates and deletes, so that they match the nodes of the state.
//!
//! Each leader has one [`Reconciler`] for each provider account. Its driver passes the state to [`Reconciler::step`],
//! makes the calls that the step returns, and passes their responses back. The reconciler persists nothing: the next
//! leader starts from the state and a listing. It relies on no listing being complete or fresh, and on no leader being
//! the only one:
//!
//! - A VM is deleted only if its node is released or is known to have been, if it is stopped, or if another VM has
//!   joined as its node.
//! - A node is gone only when the cloud says that its VM has ended or is unknown to it, or when the cloud confirms the
//!   deletion and no longer lists the VM. No response is final: a VM that is listed again is deleted again.
//! - A VM that is missing from a listing, or whose listing fails, is looked up by its id.

mod calls;
mod known_vm;
mod reconciler;
mod responses;
mod spread;
mod zones;

pub use calls::{CallFailure, CloudAnswer, CloudCall, FailureKind, ListedVm, Pacing, VmEnd, VmState};
pub use reconciler::{Reconciled, Reconciler, RentingPool};
pub use zones::find_recent as find_recent_setback;
