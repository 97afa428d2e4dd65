//! Logging of servers, agents and keepers.

use std::io::IsTerminal;

use tidegate_os::env_vars;
use tracing_subscriber::EnvFilter;

/// Writes log lines to standard error. `RUST_LOG` selects which.
pub(crate) fn log_to_stderr() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("warn,tidegate=info"));
    let colour = std::io::stderr().is_terminal() && std::env::var_os(env_vars::NO_COLOR).is_none();
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(colour).with_writer(std::io::stderr).init();
}
