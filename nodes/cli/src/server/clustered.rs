//! Runs one controller of a cluster in the foreground.

use super::Signals;
use super::announce::login;
use crate::server_errors::from_server;
use serde::Serialize;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::private_file::write_private;
use tidegate_controller::Membership;
use tidegate_server::{ControllerFile, MemberOptions, RunningServer, token};
use tokio::sync::oneshot;

/// The name of the file that a controller creates in its data folder to notify its supervisor that it was removed.
pub(crate) const REMOVED: &str = "removed";

/// The machine-readable output that is printed when a controller has started.
#[derive(Serialize)]
struct ControllerAnnouncement<'a> {
    server: &'a str,
    data: &'a Path,
    pid: u32,
    id: u64,
    cluster: &'a str,
}

/// Runs a controller until a signal stops it or it is removed from the cluster. Its nodes keep running. If `supervised`
/// is set, the controller also stops at the end of standard input, which is closed when the supervisor exits.
pub(crate) async fn run_controller(
    options: MemberOptions,
    supervised: bool,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut signals = Signals::new().map_err(from_server)?;
    let (server, member) = tokio::select! {
        started = RunningServer::member(&options, note) => started.map_err(from_server)?,
        _ = signals.next() => return Ok(()),
    };
    let file = &options.file;
    let controller = &server.running.controller;
    if let Some(url) = server.public_url.as_ref().filter(|_| !supervised) {
        let token = file.token.clone().unwrap_or_else(|| file.data.join(token::FILE));
        login(url, controller.authority().fingerprint(), &token);
    }
    let ended = match announce(format, &server.url, file, &member) {
        Ok(()) => serve_until_stopped(&server, &mut signals, supervised, &member, &file.data).await,
        Err(failure) => Err(failure),
    };
    // Transfer leadership first, so that another controller leads while the last requests finish.
    controller.transfer(None).await;
    ended.and(server.stop().await.map_err(from_server))
}

fn announce(
    format: OutputFormat,
    server: &str,
    file: &ControllerFile,
    Membership { id, cluster, .. }: &Membership,
) -> Result<(), CliError> {
    note(format_args!(
        "tidegate {}: controller c{id} of cluster {cluster} is up at {server}, for other controllers and agents at {}",
        env!("CARGO_PKG_VERSION"),
        file.listen
    ));
    let up = ControllerAnnouncement { server, data: &file.data, pid: std::process::id(), id: *id, cluster };
    match format {
        OutputFormat::Table => Ok(()),
        // Print the JSON on one line, so that a program can wait for that line.
        OutputFormat::Json => output::print_line(&serde_json::json!(up).to_string()),
        OutputFormat::Yaml => format.print(&up, |_| String::new()),
    }
}

/// Serves until there is a reason to stop. Returns an error if the controller itself has failed.
async fn serve_until_stopped(
    server: &RunningServer,
    signals: &mut Signals,
    supervised: bool,
    Membership { id, cluster, .. }: &Membership,
    data: &Path,
) -> Result<(), CliError> {
    tokio::select! {
        _ = signals.next() => note(format_args!("c{id} stops; its nodes continue")),
        () = wait_for_supervisor_exit(supervised) => note(format_args!("c{id} stops, since its supervisor has ended; its nodes continue")),
        () = server.running.removed.wait() => {
            note(format_args!(
                "controller c{id} was removed from cluster {cluster} and stops; its data directory {} is no longer needed",
                data.display()
            ));
            if supervised {
                write_private(&data.join(REMOVED), b"")?;
            }
        }
        failure = server.failure() => return Err(from_server(failure)),
    }
    Ok(())
}

/// Waits for the end of standard input if `supervised`; otherwise never returns.
async fn wait_for_supervisor_exit(supervised: bool) {
    if !supervised {
        return std::future::pending().await;
    }
    let (ended, is_ended) = oneshot::channel::<()>();
    // A read from stdin cannot be cancelled, so use a detached thread, which does not delay the process's exit.
    std::thread::spawn(move || {
        // A read error also means that the supervisor has ended.
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        drop(ended);
    });
    drop(is_ended.await);
}
