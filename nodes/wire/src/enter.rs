//! A command that a person starts inside a running attempt.
//!
//! It has a bulk stream of its own. After [`BulkRequest::Enter`](crate::bulk::BulkRequest::Enter), a controller sends
//! [`ToCommand`]s. The node sends [`FromCommand`]s: `Started` first and `Ended` last, or `Refused` alone. If the stream
//! breaks, the node ends the command and everything that it has started.
//!
//! The node says how much input the command has taken. At most [`INPUT_WINDOW`] bytes may wait there, so a command that
//! reads nothing holds up neither its signals nor its output.

use serde::{Deserialize, Serialize};

use crate::payload::{BlobData, OverLimit};

/// The most bytes of input that were sent and not taken yet.
pub const INPUT_WINDOW: usize = 1 << 20;

/// The most bytes in one piece of input or output.
pub const CHUNK_BYTES: usize = 32 << 10;

/// The most bytes in all words of a command together.
pub const MAX_COMMAND_BYTES: usize = 128 << 10;

/// What to start, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnterOrder {
    pub command: EnterCommand,
    /// The terminal that the command gets; without one it gets pipes.
    pub terminal: Option<Terminal>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnterCommand {
    Shell,
    /// A program and its arguments.
    Program(Vec<String>),
    /// The arguments of `tidegate`, which each node has: for what a run may have no program for.
    Tidegate(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terminal {
    /// The value of `TERM`.
    pub name: String,
    pub size: TerminalSize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// From a controller to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToCommand {
    /// The next bytes of its standard input, at most [`CHUNK_BYTES`].
    Input(BlobData),
    EndOfInput,
    Resize(TerminalSize),
    /// A signal for the command's process group, by its name without `SIG`.
    Signal(String),
}

/// From the node to a controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromCommand {
    Started,
    /// The command has taken this many more bytes of its input.
    Taken(u64),
    Stdout(BlobData),
    Stderr(BlobData),
    Ended {
        /// As in shells: 128 and the number of the signal, if one has ended the command.
        code: i32,
        /// Why the command was ended, as text for people.
        note: Option<String>,
    },
    /// Nothing was started.
    Refused {
        /// The reason, as text for people.
        reason: String,
    },
}

impl EnterOrder {
    pub(crate) fn check(&self) -> Result<(), OverLimit> {
        let args = match &self.command {
            EnterCommand::Shell => &[][..],
            EnterCommand::Program(args) | EnterCommand::Tidegate(args) => args,
        };
        let terminal = self.terminal.as_ref().map_or(0, |terminal| terminal.name.len());
        let bytes = args.iter().map(|arg| arg.len() + 1).sum::<usize>() + terminal;
        OverLimit::check("bytes of command", bytes, MAX_COMMAND_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::BulkRequest;

    fn order(command: EnterCommand) -> BulkRequest {
        let size = TerminalSize { rows: 24, columns: 80 };
        let terminal = Some(Terminal { name: "xterm".into(), size });
        BulkRequest::Enter { fence: 7, order: EnterOrder { command, terminal } }
    }

    #[test]
    fn an_order_decodes_to_itself_and_a_long_one_is_refused() {
        for command in [
            EnterCommand::Shell,
            EnterCommand::Program(vec!["ls".into(), "-l".into()]),
            EnterCommand::Tidegate(vec![]),
        ] {
            let request = order(command);
            request.check().unwrap();
            let packed = rmp_serde::to_vec(&request).unwrap();
            assert_eq!(rmp_serde::from_slice::<BulkRequest>(&packed).unwrap(), request);
        }
        order(EnterCommand::Program(vec!["x".repeat(MAX_COMMAND_BYTES)])).check().unwrap_err();
    }

    #[test]
    fn messages_decode_to_themselves() {
        let data = || BlobData(vec![200; CHUNK_BYTES]);
        let size = TerminalSize { rows: 1, columns: u16::MAX };
        for message in [
            ToCommand::Input(data()),
            ToCommand::EndOfInput,
            ToCommand::Resize(size),
            ToCommand::Signal("INT".into()),
        ] {
            let packed = rmp_serde::to_vec(&message).unwrap();
            assert_eq!(rmp_serde::from_slice::<ToCommand>(&packed).unwrap(), message);
        }
        for message in [
            FromCommand::Started,
            FromCommand::Taken(9),
            FromCommand::Stdout(data()),
            FromCommand::Stderr(data()),
            FromCommand::Ended { code: 137, note: Some("the run has ended".into()) },
            FromCommand::Refused { reason: "it has ended".into() },
        ] {
            let packed = rmp_serde::to_vec(&message).unwrap();
            assert_eq!(rmp_serde::from_slice::<FromCommand>(&packed).unwrap(), message);
        }
    }
}
