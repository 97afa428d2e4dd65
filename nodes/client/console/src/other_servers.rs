//! Updates which of this user's servers commands use, when a server starts or stops.

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::note;
use std::fs;
use std::path::Path;
use tidegate_client::{Client, ClusterChoice, Context, Contexts};

/// Saves the context of a new cluster, so that the user's commands find it. A failure only prints a note, because a
/// service may have no home folder.
pub fn register(context: &Context) {
    let Err(error) = Contexts::of_user().and_then(|contexts| contexts.write(context)) else { return };
    let data = context.data.as_deref().unwrap_or(Path::new(""));
    let ca = match context.fingerprint {
        Some(_) => format!(", and SSL_CERT_FILE to the path of tls/ca.pem in {}", data.display()),
        None => String::new(),
    };
    note(format_args!(
        "cannot save the address of this server for other commands: {error}\nset TIDEGATE_SERVER={} for them, and \
         TIDEGATE_TOKEN to the content of {}{ca}",
        context.servers.join(","),
        data.join("token").display()
    ));
}

/// Switches the user's commands from the stopping server at `servers` to the server that was started before it, if that
/// one still runs.
pub async fn hand_over(servers: Vec<String>) {
    // Ignore errors: commands then keep using this server, and report that it is unreachable.
    drop(tokio::task::spawn_blocking(move || Contexts::of_user()?.withdraw(&servers, is_reachable)).await);
}

/// Adds a hint to an error about an unreachable server, if exactly one other server of this user is running.
pub fn suggest(failure: CliError, global: &GlobalOptions) -> CliError {
    match failure {
        CliError::Unreachable(text) => CliError::Unreachable(match only_other(global) {
            Some(other) => format!("{text}\nanother server of yours runs: --server {other} selects it"),
            None => text,
        }),
        failure => failure,
    }
}

fn only_other(global: &GlobalOptions) -> Option<String> {
    let current = global.client().ok()?;
    let contexts = Contexts::of_user().ok()?.all().ok()?;
    let is_other = |context: &Context| !context.has_any_of(current.servers()) && is_reachable(context);
    let mut others = contexts.into_iter().filter(is_other);
    let other = others.next()?;
    // Check readiness last, because it waits for each server that is down.
    (others.next().is_none() && !current.is_any_ready()).then(|| other.servers.join(","))
}

fn is_reachable(context: &Context) -> bool {
    // Never switch automatically to a remote cluster, whose context has no data folder.
    let Some(data) = &context.data else { return false };
    // Check the process in the lock file, because another program may have taken over a stopped server's address.
    let lock = fs::read_to_string(data.join("lock")).unwrap_or_default();
    let process = lock.trim().parse::<u32>().ok();
    let choice = ClusterChoice { server: Some(&context.servers.join(",")), ..ClusterChoice::default() };
    process.is_some_and(|process| Path::new("/proc").join(process.to_string()).exists())
        && Client::choose(choice, note).is_ok_and(|client| client.is_any_ready())
}
