//! Prompts for secrets and confirmations at a terminal. Secrets can also come from standard input.

use crate::error::CliError;
use anyhow::Context as _;
use std::io::{self, IsTerminal, Read, Write};

/// The maximum number of bytes that are read of a secret. It is more than the server accepts, so that the server's
/// error reports the real limit.
const MAX_READ_BYTES: u64 = 1 << 20;

/// Prompts for a secret without echoing it, or reads it from standard input if that is not a terminal. See
/// [`read_secret`].
pub fn prompt_secret(name: &str) -> Result<String, CliError> {
    if io::stdin().is_terminal() {
        let entered = rpassword::prompt_password(format!("{name}: "));
        return Ok(entered.context("cannot read the answer from the terminal")?);
    }
    Ok(read_secret(io::stdin().lock()).context("cannot read it from standard input")?)
}

/// Reads a secret from `source`. The trailing line break of a single line is removed. Several lines, such as a key
/// file, are returned unchanged.
pub fn read_secret(source: impl Read) -> io::Result<String> {
    let mut value = String::new();
    source.take(MAX_READ_BYTES).read_to_string(&mut value)?;
    let line = value.strip_suffix('\n').unwrap_or(&value);
    if line.contains('\n') {
        return Ok(value);
    }
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

/// Prompts with `question`, and returns `true` if the user declines. Returns `false` if there is no terminal, so that
/// the command proceeds.
pub fn is_declined(question: &str) -> anyhow::Result<bool> {
    let is_declined = confirm(question)? == Some(false);
    if is_declined {
        crate::output::note("nothing was changed");
    }
    Ok(is_declined)
}

/// Returns `true` if a person has typed this command. A script that was started from a terminal passes that terminal on, but
/// only an interactive shell gives each command a process group of its own.
pub(crate) fn is_typed() -> bool {
    #[cfg(unix)]
    if rustix::process::getpgrp() != rustix::process::getpid() {
        return false;
    }
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts with a yes/no `question`, and returns whether the reply is yes. Returns `None` if there is no terminal.
pub fn confirm(question: &str) -> anyhow::Result<Option<bool>> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(None);
    }
    let mut stderr = io::stderr();
    // A failed write is harmless, because the user will not confirm a prompt that was not shown.
    drop(write!(stderr, "{question} [y/N] ").and_then(|()| stderr.flush()));
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    Ok(Some(matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes")))
}
