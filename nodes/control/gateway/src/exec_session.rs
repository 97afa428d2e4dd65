//! Passes messages between a client's WebSocket and a command on a node.

use crate::app::App;
use crate::caller::Caller;
use crate::guard::{Permit, RECHECK_INTERVAL};
use crate::problem::ApiError;
use crate::websocket::SocketSender;
use actix_web::web;
use actix_ws::{AggregatedMessage, AggregatedMessageStream};
use std::cell::Cell;
use std::time::Duration;
use tidegate_api::{ExecEvent, ExecRequest, ExecStart, STDERR_BYTE, STDOUT_BYTE};
use tidegate_scheduler::access::Act;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_transport::bulk::{BulkRecv, BulkSend, BulkStream};
use tidegate_transport::error::BulkError;
use tidegate_wire::bulk::BlobData;
use tidegate_wire::enter::{
    CHUNK_BYTES, EnterCommand, EnterOrder, FromCommand, INPUT_WINDOW, Terminal, TerminalSize, ToCommand,
};
use tokio::time::{sleep, timeout};

/// The interval at which the client is pinged. The pings also keep the connection open in routers and proxies.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The time of silence after which a client counts as gone, and its command is terminated.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// A user's request to run a command inside one attempt.
pub(crate) struct AttemptEntry {
    pub(crate) caller: Caller,
    pub(crate) permit: Permit,
    pub(crate) workspace: String,
    pub(crate) run: String,
    pub(crate) node: NodeId,
    pub(crate) fence: Fence,
}

/// Starts the client's command, and relays messages until either side disconnects. The node then ends the command.
pub(crate) async fn serve(
    app: web::Data<App>,
    entry: AttemptEntry,
    mut client: AggregatedMessageStream,
    to_client: SocketSender,
) {
    let was_started = Cell::new(false);
    let failure = match start(&app, &entry, &mut client).await {
        Err(error) => Some(error.to_string()),
        Ok(BulkStream { mut send, recv }) => {
            let pinging = async {
                while to_client.ping().await {
                    sleep(PING_INTERVAL).await;
                }
            };
            tokio::select! {
                passed = pass_output(recv, &to_client, &was_started) => {
                    passed.err().map(|error| format!("the connection to the run's node broke: {error}"))
                }
                refused = pass_input(&mut client, &mut send, &to_client) => refused,
                // The client is gone.
                () = pinging => None,
                lost = wait_for_revocation(&app, &entry) => Some(lost.0.detail),
            }
        }
    };
    if let Some(detail) = failure {
        let failed = ExecEvent::Failed { detail, was_started: was_started.get() };
        // Ignore failures, because a client that has disconnected or stopped reading does not need the error.
        drop(timeout(PING_INTERVAL, to_client.json(&failed)).await);
    }
    drop(timeout(PING_INTERVAL, to_client.close()).await);
}

/// Waits until the user is no longer allowed to enter the run, and returns the reason.
pub(crate) async fn wait_for_revocation(app: &App, entry: &AttemptEntry) -> ApiError {
    loop {
        sleep(RECHECK_INTERVAL).await;
        let user = entry.caller.user().to_owned();
        let workspace = entry.workspace.clone();
        let run = entry.run.clone();
        let check = async {
            entry.permit.check().await?;
            Ok(app.read(move |core| core.state().may_enter(&user, &workspace, &run)).await??)
        };
        if let Err(problem) = check.await {
            return problem;
        }
    }
}

/// The reason why a command was not started.
#[derive(Debug, thiserror::Error)]
enum NotStarted {
    #[error("the first message must be JSON with the key `start`")]
    NoText,
    #[error("the first message must have the key `start`")]
    NoStart,
    #[error("the first message cannot be read: {0}")]
    Unreadable(serde_json::Error),
    #[error("{}", .0.detail)]
    Refused(ApiError),
    #[error(transparent)]
    Node(#[from] tidegate_controller::NotEntered),
}

/// Waits for the client's first message, which must be `start`, and starts the command on the node.
async fn start(
    app: &App,
    entry: &AttemptEntry,
    client: &mut AggregatedMessageStream,
) -> Result<BulkStream, NotStarted> {
    let first = async {
        loop {
            match client.recv().await {
                Some(Ok(AggregatedMessage::Ping(_) | AggregatedMessage::Pong(_))) => {}
                other => return other,
            }
        }
    };
    let Ok(Some(Ok(AggregatedMessage::Text(text)))) = timeout(MAX_SILENCE, first).await else {
        return Err(NotStarted::NoText);
    };
    match serde_json::from_str(&text) {
        Ok(ExecRequest::Start(start)) => {
            let enter = Act::EnterRun {
                workspace: entry.workspace.clone(),
                run: entry.run.clone(),
                program: program(&start).to_owned(),
            };
            entry.permit.check().await.map_err(NotStarted::Refused)?;
            app.authorise(&entry.caller, enter).await.map_err(NotStarted::Refused)?;
            Ok(app.controller.enter(entry.node, entry.fence, order(start)).await?)
        }
        Ok(_) => Err(NotStarted::NoStart),
        Err(error) => Err(NotStarted::Unreadable(error)),
    }
}

/// Returns the program name to record in the audit log. Internal helpers appear as the command that the user typed,
/// such as `cp`.
fn program(start: &ExecStart) -> &str {
    let mut args = start.command.iter().map(String::as_str);
    match (start.tidegate, args.next()) {
        (true, Some("inside")) => match args.next() {
            Some("pack" | "unpack") => "cp",
            other => other.unwrap_or("inside"),
        },
        (_, first) => first.unwrap_or("shell"),
    }
}

fn order(start: ExecStart) -> EnterOrder {
    let ExecStart { command, tidegate, terminal } = start;
    let command = match (tidegate, command.is_empty()) {
        (true, _) => EnterCommand::Tidegate(command),
        (false, true) => EnterCommand::Shell,
        (false, false) => EnterCommand::Program(command),
    };
    let terminal = terminal.map(|terminal| Terminal { name: terminal.name, size: size(terminal.size) });
    EnterOrder { command, terminal }
}

fn size(size: tidegate_api::TerminalSize) -> TerminalSize {
    TerminalSize { rows: size.rows, columns: size.columns }
}

/// Forwards the client's messages to the node until the client is gone. Returns an error message if the client sends
/// something invalid.
async fn pass_input(
    client: &mut AggregatedMessageStream,
    to_node: &mut BulkSend,
    to_client: &SocketSender,
) -> Option<String> {
    // The loop ends when the client times out, is gone, or breaks the protocol.
    while let Ok(Some(Ok(message))) = timeout(MAX_SILENCE, client.recv()).await {
        let sent = match message {
            AggregatedMessage::Binary(bytes) => send_input(to_node, &bytes).await,
            AggregatedMessage::Text(text) => match serde_json::from_str(&text) {
                Ok(ExecRequest::Resize(new)) => to_node.send_message(&ToCommand::Resize(size(new))).await,
                Ok(ExecRequest::Signal(name)) => to_node.send_message(&ToCommand::Signal(name)).await,
                Ok(ExecRequest::EndOfInput {}) => to_node.send_message(&ToCommand::EndOfInput).await,
                Ok(ExecRequest::Start(_)) => return Some("`start` can be sent only once".to_owned()),
                Err(error) => return Some(format!("a message cannot be read: {error}")),
            },
            AggregatedMessage::Ping(bytes) => {
                to_client.pong(&bytes);
                Ok(())
            }
            AggregatedMessage::Pong(_) => Ok(()),
            AggregatedMessage::Close(_) => break,
        };
        if sent.is_err() {
            // Leave it to the node's last message to end the session, because that message explains the failure.
            std::future::pending::<()>().await;
        }
    }
    None
}

async fn send_input(to_node: &mut BulkSend, bytes: &[u8]) -> Result<(), BulkError> {
    for chunk in bytes.chunks(CHUNK_BYTES) {
        to_node.send_message(&ToCommand::Input(BlobData(chunk.to_vec()))).await?;
    }
    Ok(())
}

/// Forwards the node's messages to the client until the command ends.
async fn pass_output(
    mut from_node: BulkRecv,
    to_client: &SocketSender,
    was_started: &Cell<bool>,
) -> Result<(), BulkError> {
    loop {
        let is_connected = match from_node.message().await? {
            FromCommand::Started => {
                was_started.set(true);
                to_client.json(&ExecEvent::Started { input_window: INPUT_WINDOW as u64 }).await
            }
            FromCommand::Taken(bytes) => to_client.json(&ExecEvent::Taken { bytes }).await,
            FromCommand::Stdout(BlobData(bytes)) => {
                to_client.binary([&[STDOUT_BYTE], &bytes[..]].concat()).await
            }
            FromCommand::Stderr(BlobData(bytes)) => {
                to_client.binary([&[STDERR_BYTE], &bytes[..]].concat()).await
            }
            FromCommand::Ended { code, note } => {
                to_client.json(&ExecEvent::Ended { exit_code: code, note }).await;
                return Ok(());
            }
            FromCommand::Refused { reason } => {
                to_client.json(&ExecEvent::Failed { detail: reason, was_started: false }).await;
                return Ok(());
            }
        };
        if !is_connected {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_commands_are_audited_under_their_public_names() {
        for (tidegate, command, named) in [
            (false, vec![], "shell"),
            (false, vec!["inside", "out"], "inside"),
            (true, vec!["inside", "ssh"], "ssh"),
            (true, vec!["inside", "unpack", "outputs", "a"], "cp"),
        ] {
            let command = command.into_iter().map(str::to_owned).collect();
            assert_eq!(program(&ExecStart { command, tidegate, terminal: None }), named);
        }
    }
}
