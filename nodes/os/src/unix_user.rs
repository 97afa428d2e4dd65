//! Runs as other Unix users than the agent's, which must be root for that.
//!
//! The agent finds the user on its machine ([`Accounts`]), and the keeper starts the command with the user's rights
//! ([`RunUser`]). Commands that people start inside the run get the same rights. What the run can change belongs to the user, and lies in a folder of its own. Other processes of the user may put
//! links there at any moment, so the agent uses these files with the user's rights, too ([`FileUser`]).

mod account;
mod file_user;
mod run_user;

pub use account::{AccountError, Accounts, UnixAccount, find_user_name};
pub use file_user::{ActingThread, FileUser};
pub use run_user::RunUser;
