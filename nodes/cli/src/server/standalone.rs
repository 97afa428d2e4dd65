//! Runs a server with one controller.

use super::stopping::{StopOptions, stop_runs};
use super::{Signals, announce};
use crate::server_errors::from_server;
use tidegate_client::Context;
use tidegate_console::error::CliError;
use tidegate_console::other_servers;
use tidegate_console::output::{OutputFormat, note};
use tidegate_scheduler::Core;
use tidegate_server::{RunningServer, StandaloneOptions, token};

/// Starts a server and returns when it has stopped.
pub(crate) async fn run_standalone(
    options: StandaloneOptions,
    format: OutputFormat,
    stop: StopOptions,
    saves_context: bool,
) -> Result<(), CliError> {
    let mut signals = Signals::new().map_err(from_server)?;
    let (server, pools) = tokio::select! {
        started = RunningServer::standalone(options, note) => started.map_err(from_server)?,
        _ = signals.next() => return Ok(()),
    };
    let ended = match announce(&server, &pools, format, saves_context).await {
        Ok(()) => serve_until_stopped(&server, &mut signals, &stop).await,
        Err(failure) => Err(failure),
    };
    let count = |core: &Core| core.state().runs().len() > core.state().runs().count_ended();
    let are_runs_left = server.running.controller.read(count).await.unwrap_or(true);
    // Switch the CLI to another server only if no runs remain, or commands about those runs would go to the wrong
    // server.
    if ended.is_ok() && !are_runs_left {
        other_servers::hand_over(vec![server.url.clone()]).await;
    }
    ended.and(server.stop().await.map_err(from_server))
}

/// Saves the server's context for other commands if `saves_context` is set, and prints that the server is up.
async fn announce(
    server: &RunningServer,
    pools: &str,
    format: OutputFormat,
    saves_context: bool,
) -> Result<(), CliError> {
    let controller = &server.running.controller;
    let data = controller.folder();
    let ca = controller.authority().fingerprint();
    let context = Context {
        servers: vec![server.url.clone()],
        token: server.token.clone(),
        data: Some(data.to_owned()),
        name: None,
        proxy: None,
        fingerprint: server.url.starts_with("https://").then_some(ca.0),
    };
    if saves_context {
        other_servers::register(&context);
    }
    let look = |core: &Core| (core.limits().max_age(), core.state().is_standby());
    let (retention, is_standby) = controller.read(look).await.map_err(anyhow::Error::from)?;
    announce::announce_up(
        format,
        &context.servers,
        data,
        pools,
        announce::RetentionPeriods { runs: retention, outputs: controller.outputs_retention() },
        is_standby,
    )?;
    if let Some(url) = &server.public_url {
        announce::login(url, ca, &data.join(token::FILE));
    }
    Ok(())
}

/// Serves until a signal arrives, and then stops the runs according to the signal and `options`.
async fn serve_until_stopped(
    server: &RunningServer,
    signals: &mut Signals,
    options: &StopOptions,
) -> Result<(), CliError> {
    let stop = async {
        let signal = signals.next().await;
        // A follower has no nodes to drain, and would wait forever.
        if !server.running.controller.leadership().borrow().leading {
            return Ok(());
        }
        let active =
            server.running.controller.read(|core| core.state().attempts().count()).await.unwrap_or(0);
        let drain = async |force| {
            server.drain(force).await;
            Ok(())
        };
        stop_runs(signal, options, signals, active as u64, drain).await?;
        let rented = |core: &Core| {
            core.state().rentals().accounts().map(|(_, account)| account.meter.vms as usize).sum()
        };
        if let Ok(vms @ 1..) = server.running.controller.read(rented).await {
            note(format_args!(
                "warning: the next start finds {}, billed meanwhile",
                tidegate_console::table::count(vms, "rented VM")
            ));
        }
        Ok(())
    };
    tokio::select! {
        stopped = stop => stopped,
        failure = server.failure() => Err(from_server(failure)),
    }
}
