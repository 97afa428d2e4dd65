//! Distinguishes a real host whose name begins with `tidegate-` from a run.

use std::{process::Command, time::Duration};

use tidegate_os::{command::run_with_timeout, env_vars};

const LIMIT: Duration = Duration::from_secs(10);

/// Returns `true` if the user's own SSH files know `host`, because they give it an address or contain its key. A known
/// host takes precedence over a run, since any member of the workspace can choose the name of a run.
pub(super) fn is_known(host: &str) -> bool {
    let run = |command: &mut Command| run_with_timeout(command, LIMIT).ok().filter(|run| run.succeeded)?.text;
    let Some(settings) =
        run(Command::new("ssh").args(["-G", "--", host]).env(env_vars::TIDEGATE_SSH_LOOKUP, "1"))
    else {
        return false;
    };
    let value = |key: &str| settings.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
    if value("hostname").is_some_and(|address| !address.eq_ignore_ascii_case(host)) {
        return true;
    }
    let name = match value("port") {
        None | Some("22") => host.to_lowercase(),
        Some(port) => format!("[{}]:{port}", host.to_lowercase()),
    };
    let files = ["userknownhostsfile", "globalknownhostsfile"].into_iter().filter_map(value);
    files
        .flat_map(str::split_whitespace)
        .any(|file| run(Command::new("ssh-keygen").args(["-F", &name, "-f", file])).is_some())
}
