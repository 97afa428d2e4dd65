//! Encodes and decodes the commands that a follower forwards to the leader, and the leader's replies.
//!
//! These functions are not generic, so that drivers use the core's command codec instead of compiling their own.

use super::{Unreadable, read, write};
use crate::command::ClientCommand;
use crate::effect::Outcome;
use crate::ids::RequestKey;
use crate::refusal::Refusal;

/// Encodes a command with its idempotency key.
pub fn encode_command(key: Option<RequestKey>, command: &ClientCommand) -> Vec<u8> {
    write(&(key, command))
}

/// Decodes an idempotency key and a command that were encoded by [`encode_command`].
pub fn decode_command(bytes: &[u8]) -> Result<(Option<RequestKey>, ClientCommand), Unreadable> {
    read(bytes)
}

/// Encodes the leader's reply to a forwarded command.
pub fn encode_reply(reply: &Result<Outcome, Refusal>) -> Vec<u8> {
    write(reply)
}

/// Decodes a reply that was encoded by [`encode_reply`].
pub fn decode_reply(bytes: &[u8]) -> Result<Result<Outcome, Refusal>, Unreadable> {
    read(bytes)
}
