//! `tidegate ssh-config` writes a configuration that lets `ssh`, and all programs that use it, connect to runs.
//! `tidegate ssh-proxy` makes those connections.

mod real_host;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use tidegate_api::ExecStart;
use tidegate_client::user_folder;
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, exec, exit_with};
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::private_file::write_private;
use tidegate_os::env_vars;
use tidegate_types::action::quoted;

/// The prefix of the SSH host names that may refer to runs.
const PREFIX: &str = "tidegate-";

#[derive(Debug, Args)]
pub(crate) struct SshConfigArgs {
    /// File to write [default: ssh_config in the directory of your contexts]
    #[arg(long = "out", value_name = "FILE")]
    path: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SshProxyArgs {
    /// Host as typed: tidegate-NAME, or tidegate-NAME+N for an element
    host: String,
    /// Do not connect; exit with 0 if the host is a run
    #[arg(long)]
    check: bool,
}

/// The location of the SSH configuration that was written.
#[derive(Serialize)]
struct WrittenConfig {
    path: PathBuf,
    /// The `Include` line to add to `~/.ssh/config`.
    include: String,
}

impl SshConfigArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let path = match self.path {
            Some(path) => std::path::absolute(path).map_err(anyhow::Error::from)?,
            None => user_folder(env_vars::XDG_CONFIG_HOME, ".config")?.join("ssh_config"),
        };
        let folder = path.parent().unwrap_or(Path::new("/"));
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let program = std::env::current_exe().context("cannot find out where this program is")?;
        check_config_value(&path.to_string_lossy())?;
        write_private(&path, build_config(&program, global)?.as_bytes())?;
        let include = format!("Include {}", in_ssh(&path.to_string_lossy()));
        note(format_args!(
            "written; let ssh find it with this line at the top of ~/.ssh/config, or use `ssh -F {}`",
            quoted(&path.to_string_lossy())
        ));
        format.print(&WrittenConfig { path, include }, |written| written.include.clone())
    }
}

/// Quotes an argument for a line of `ssh_config`, if it contains a space or `#`.
fn in_ssh(arg: &str) -> String {
    if arg.contains([' ', '#']) { format!("\"{arg}\"") } else { arg.to_owned() }
}

/// Rejects a value with a control character, which `ssh_config` cannot quote: a line break would begin another setting.
fn check_config_value(arg: &str) -> Result<(), CliError> {
    match one_line(arg) {
        shown if shown == arg => Ok(()),
        shown => Err(CliError::Usage(format!(
            "`{shown}` has a control character, which a configuration of ssh cannot hold; use another name"
        ))),
    }
}

fn build_config(program: &Path, global: &GlobalOptions) -> Result<String, CliError> {
    check_config_value(&program.to_string_lossy())?;
    // Windows has no POSIX shell that would read single quotes.
    let quote = |text: &str| if cfg!(windows) { format!("\"{text}\"") } else { quoted(text).into_owned() };
    let mut command = quote(&program.to_string_lossy());
    // Do not write the token into the config: ssh passes it through the environment, or it is read from the context.
    for (option, value) in
        [("context", &global.context), ("server", &global.server), ("workspace", &global.workspace)]
    {
        if let Some(value) = value {
            check_config_value(value)?;
            command.push_str(&format!(" --{option} {}", quote(value)));
        }
    }
    // Escape `%`, which starts a token that ssh expands in this line.
    let command = command.replace('%', "%%");
    let host = if cfg!(windows) { "%n" } else { "'%n'" };
    let hosts = if cfg!(windows) {
        format!("Host {PREFIX}*")
    } else if command.contains(['"', '\\']) {
        note(format_args!(
            "warning: ssh takes every host {PREFIX}* for a run, since it cannot execute a check with these quotes: {command}"
        ));
        format!("Host {PREFIX}*")
    } else {
        format!("Match originalhost {PREFIX}* exec \"{command} ssh-proxy --check -- '%n'\"")
    };
    Ok(format!(
        "# Written by `tidegate ssh-config`.
# `tidegate` brings ssh to the run over an encrypted way on which both sides are known. So there is no host key
# to compare, and no key or password that ssh would have to send.
{hosts}
    ProxyCommand {command} ssh-proxy -- {host}
    KexAlgorithms curve25519-sha256,curve25519-sha256@libssh.org
    HostKeyAlgorithms ssh-ed25519
    Ciphers chacha20-poly1305@openssh.com
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    GlobalKnownHostsFile /dev/null
    LogLevel ERROR
    PubkeyAuthentication no
    PasswordAuthentication no
    KbdInteractiveAuthentication no
    ForwardAgent no
    ForwardX11 no
"
    ))
}

impl SshProxyArgs {
    pub(crate) fn run(&self, global: &GlobalOptions) -> Result<(), CliError> {
        if self.check
            && (std::env::var_os(env_vars::TIDEGATE_SSH_LOOKUP).is_some() || real_host::is_known(&self.host))
        {
            return Err(CliError::Command(1));
        }
        let run = parse_host(&self.host)?;
        let client = &global.client()?;
        if self.check {
            let host = one_line(&self.host);
            let no_run = |_: &_| {
                note(format_args!("ssh takes {host} for a real host, since it is not found as a run:"))
            };
            return Ok(client.run(run.name, None).inspect_err(no_run).map(drop)?);
        }
        let run = EnteredRun { element: resolve_element(client, run.name, run.element)?, ..run };
        let command = vec!["inside".to_owned(), "ssh".to_owned()];
        let start = ExecStart { command, tidegate: true, terminal: None };
        exit_with(exec(client, &run, start, CommandStreams::own(), LocalSignals::KeepConnection)?)
    }
}

fn parse_host(host: &str) -> Result<EnteredRun<'_>, CliError> {
    let name = host.strip_prefix(PREFIX).unwrap_or(host);
    // `+` is a safe separator, because run names cannot contain it.
    let Some((name, element)) = name.split_once('+') else { return Ok(EnteredRun { name, element: None }) };
    match element.parse() {
        Ok(element) => Ok(EnteredRun { name, element: Some(element) }),
        Err(_) => Err(CliError::Usage(format!("{host}: after the + there must be the number of an element"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_host_parses_to_a_run_and_an_optional_element() {
        let read = |host| parse_host(host).map(|run| (run.name.to_owned(), run.element)).ok();
        assert_eq!(read("tidegate-train.2"), Some(("train.2".to_owned(), None)));
        assert_eq!(read("tidegate-rates+17"), Some(("rates".to_owned(), Some(17))));
        assert_eq!(read("tidegate-rates+x"), None);
    }

    #[test]
    fn ssh_config_does_not_contain_the_token() {
        let global = GlobalOptions {
            output: OutputFormat::Table,
            server: None,
            token: Some("secret".into()),
            context: Some("my lab".into()),
            workspace: None,
        };
        let text = build_config(Path::new("/opt/100%/tidegate"), &global).unwrap();
        assert!(
            text.contains("    ProxyCommand '/opt/100%%/tidegate' --context 'my lab' ssh-proxy -- '%n'\n"),
            "{text}"
        );
        assert!(!text.contains("secret"));
        let global = GlobalOptions { workspace: Some("a\nHost *".into()), ..global };
        assert!(build_config(Path::new("tidegate"), &global).is_err());
    }
}
