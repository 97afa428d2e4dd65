//! A command that a follower forwards to the leader, and the reply.
//!
//! These functions are not generic, so that drivers use the core's codec of commands instead of compiling their own.

use super::{Unreadable, read, write};
use crate::command::ClientCommand;
use crate::effect::Outcome;
use crate::ids::RequestKey;
use crate::refusal::Refusal;

/// Encodes a command with its idempotency key.
pub fn encode_command(key: Option<RequestKey>, command: &ClientCommand) -> Vec<u8> {
    write(&(key, command))
}

/// Reads the bytes of [`encode_command`].
pub fn decode_command(bytes: &[u8]) -> Result<(Option<RequestKey>, ClientCommand), Unreadable> {
    read(bytes)
}

/// Encodes what the leader has made of a command.
pub fn encode_reply(reply: &Result<Outcome, Refusal>) -> Vec<u8> {
    write(reply)
}

/// Reads the bytes of [`encode_reply`].
pub fn decode_reply(bytes: &[u8]) -> Result<Result<Outcome, Refusal>, Unreadable> {
    read(bytes)
}
