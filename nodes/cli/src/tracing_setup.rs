//! Logging of servers, agents and keepers.

use std::io::IsTerminal;

use tidegate_os::env_vars;
use tracing_subscriber::EnvFilter;

/// Sets up logging to standard error. `RUST_LOG` filters the lines, and `TIDEGATE_LOG_FORMAT` selects their format.
pub(crate) fn log_to_stderr() {
    hide_sync_panics();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("warn,tidegate=info"));
    // Silence the HTTP client, which would log URLs. A webhook's URL can be a secret.
    let filter = filter.add_directive("ureq=warn".parse().expect("it is a directive"));
    // The TLS library would log host names, and a warning for each failed handshake of a stranger.
    let filter = filter.add_directive("rustls=off".parse().expect("it is a directive"));
    let colour = std::io::stderr().is_terminal() && std::env::var_os(env_vars::NO_COLOR).is_none();
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Do not report write errors: that uses `eprintln!`, which panics on a full disk and would kill the logging task.
    let log = log.log_internal_errors(false);
    match std::env::var(env_vars::TIDEGATE_LOG_FORMAT).unwrap_or_default().as_str() {
        "json" => log.json().flatten_event(true).with_current_span(false).init(),
        "" | "text" => log.with_ansi(colour).init(),
        other => {
            log.with_ansi(colour).init();
            tracing::warn!("TIDEGATE_LOG_FORMAT is `{other}`, but must be `text` or `json`; text is written");
        }
    }
}

/// Keeps the panic with which `raft-engine` reports a failed sync out of the log. It is caught, and reported as an error.
fn hide_sync_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|place| place.file().ends_with("file_pipe_log/log_file.rs")) {
            print(panic);
        }
    }));
}
