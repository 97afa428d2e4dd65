//! `tidegate login` saves the address, token and CA of a cluster for other commands, and `tidegate logout` forgets them.

mod issuer;
mod redirect;

use crate::access::context::ContextView;
use crate::access::ui;
use clap::{Args, ValueEnum};
use std::io::{IsTerminal, stdin};
use tidegate_client::{
    Client, ClientError, ClusterChoice, Context, Contexts, Proxy, ServerTrust, Servers, find_proxy_variable,
    parse_fingerprint, untrusted_ca,
};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::prompt;
use tidegate_os::url::is_loopback;
use tidegate_transport::tls::Fingerprint;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// URL of a controller, such as https://10.0.0.1:8770, or several separated by commas
    url: String,
    /// Name of the cluster for `--context` [default: host and port]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Fingerprint of the cluster's CA, as 64 hex digits
    #[arg(long, value_name = "HEX", value_parser = parse_fingerprint)]
    fingerprint: Option<[u8; 32]>,
    /// Authentication method [default: a given token, else single sign-on]
    #[arg(long, value_name = "METHOD")]
    with: Option<LoginMethod>,
    /// HTTP proxy for this cluster: a URL, `env` for the one in HTTPS_PROXY, or `none`
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LoginMethod {
    Browser,
    Code,
    Token,
}

impl LoginArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let servers = Servers::parse(&https_by_default(&self.url))?;
        refuse_readable_tokens(servers.all())?;
        let contexts = Contexts::of_user()?;
        let replaced = contexts.find(servers.all())?;
        self.refuse_name_of_another(&contexts, servers.all())?;
        let proxy = self.choose_proxy(servers.all(), replaced.as_ref())?;
        let fingerprint = match self.fingerprint {
            Some(known) => Some(known),
            None => confirm_authority(servers.all(), proxy.as_ref())?,
        };
        let token = self.obtain_token(global, &connect(servers.all(), None, fingerprint, proxy.as_ref())?)?;
        if token.is_empty() {
            return Err(CliError::Usage("the token is empty; nothing was saved".to_owned()));
        }
        let mut client = connect(servers.all(), Some(token.clone()), fingerprint, proxy.as_ref())?;
        // This request validates the token before it is saved.
        let status = client.status()?;
        // Save the CA's current fingerprint. During a CA renewal the previous fingerprint is still accepted, but not
        // for long.
        let present = status.authority.and_then(|authority| parse_fingerprint(&authority.fingerprint).ok());
        let fingerprint = fingerprint.map(|known| present.unwrap_or(known));
        let (name, data) = replaced.clone().map(|known| (known.name, known.data)).unwrap_or_default();
        let context = Context {
            servers: client.servers().to_vec(),
            token,
            data,
            name: self.name.or(name),
            fingerprint,
            proxy,
        };
        contexts.write(&context)?;
        // Delete the old context only if its first URL differs. Otherwise it has the same file, which was just
        // overwritten.
        if let Some(known) = replaced.filter(|known| known.servers.first() != context.servers.first()) {
            contexts.delete(&known)?;
        }
        if context.fingerprint.is_some() {
            // Send one request through the new context, so that it learns the other controllers. This controller may be
            // down at the next command.
            client = Client::choose(ClusterChoice::default(), note)?;
            client.status()?;
        }
        let through = context.proxy.as_ref().map(|proxy| format!(", through {proxy}")).unwrap_or_default();
        note(format_args!("commands now use {}, at {}{through}", context.label(), client.server()));
        format.print(&ContextView::of(&context, true), |_| String::new())
    }

    /// Returns the proxy that `--proxy` names, or else that of the login which this one replaces.
    fn choose_proxy(
        &self,
        servers: &[String],
        replaced: Option<&Context>,
    ) -> Result<Option<Proxy>, CliError> {
        let refuse = |why: String| CliError::Usage(format!("--proxy: {why}"));
        let proxy: Proxy = match self.proxy.as_deref() {
            None => return Ok(replaced.and_then(|known| known.proxy.clone())),
            Some("none") => return Ok(None),
            Some("env") => {
                let (name, url) =
                    find_proxy_variable().ok_or_else(|| refuse("HTTPS_PROXY is not set".to_owned()))?;
                url.parse().map_err(|error| refuse(format!("{name}: {error}")))?
            }
            Some(url) => url.parse().map_err(|error| refuse(format!("{error}")))?,
        };
        if proxy.has_login() && self.proxy.as_deref() != Some("env") {
            return Err(refuse("others can read a password in a command line; put the URL into HTTPS_PROXY, and use `--proxy env`".to_owned()));
        }
        if let Some(plain) = servers.iter().find(|server| !server.starts_with("https://")) {
            return Err(refuse(format!("the proxy could read the token for {plain}; use https://")));
        }
        Ok(Some(proxy))
    }

    /// Returns the given token, or signs in to get one. Without a terminal, a sign-in happens only if `--with` requests
    /// one.
    fn obtain_token(&self, global: &GlobalOptions, anonymous: &Client) -> Result<String, CliError> {
        let may_sign_in = match self.with {
            Some(method) => method != LoginMethod::Token,
            None => global.token.is_none() && stdin().is_terminal(),
        };
        let offered = if may_sign_in { anonymous.sign_in_methods()?.issuer } else { None };
        match (offered, self.with) {
            (Some(offered), Some(LoginMethod::Browser)) => issuer::in_browser(anonymous, &offered),
            (Some(offered), None) if ui::browser().is_some() => issuer::in_browser(anonymous, &offered),
            (Some(offered), _) => issuer::with_code(anonymous, &offered),
            (None, Some(LoginMethod::Browser | LoginMethod::Code)) => Err(CliError::Usage(
                "this cluster has no issuer to sign in at; leave out `--with`, and give a token".to_owned(),
            )),
            (None, _) => match &global.token {
                Some(token) => Ok(token.clone()),
                None => Ok(prompt::prompt_secret("Token")?.trim().to_owned()),
            },
        }
    }

    fn refuse_name_of_another(&self, contexts: &Contexts, servers: &[String]) -> Result<(), CliError> {
        let named = self.name.as_ref().map(|name| contexts.named(name)).transpose()?.flatten();
        match named.filter(|known| !known.has_any_of(servers)) {
            None => Ok(()),
            Some(known) => Err(CliError::Usage(format!(
                "{} is the name of the cluster at {}: choose another, or `tidegate context delete` that one",
                known.label(),
                known.servers.join(", ")
            ))),
        }
    }
}

pub(crate) fn logout(global: &GlobalOptions) -> Result<(), CliError> {
    let contexts = Contexts::of_user()?;
    let client = global.client()?;
    let saved = contexts.find(client.servers())?.filter(|context| client.token() == Some(&context.token));
    let context = saved.ok_or_else(|| {
        CliError::Usage("you are not logged in, or TIDEGATE_TOKEN overrides the saved token".to_owned())
    })?;
    match client.end_sign_in() {
        Ok(()) => {}
        // The token is no longer valid.
        Err(ClientError::Refused(problem)) if problem.status == 401 => {}
        Err(error) => {
            note(format_args!(
                "you are still logged in; `tidegate context delete {}` needs no server",
                context.label()
            ));
            return Err(error.into());
        }
    }
    contexts.delete(&context)?;
    note(format_args!("logged out of {}", context.label()));
    Ok(())
}

fn connect(
    servers: &[String],
    token: Option<String>,
    fingerprint: Option<[u8; 32]>,
    proxy: Option<&Proxy>,
) -> Result<Client, CliError> {
    let client = Client::through(proxy.cloned(), Servers::parse(&servers.join(","))?, token).notifying(note);
    match fingerprint {
        Some(fingerprint) => Ok(client.trusting(ServerTrust::Fingerprint(fingerprint))?),
        None => Ok(client),
    }
}

fn https_by_default(urls: &str) -> String {
    let url =
        |url: &str| if url.contains("://") { url.to_owned() } else { format!("https://{}", url.trim()) };
    urls.split(',').map(url).collect::<Vec<_>>().join(",")
}

/// Fails if one of `servers` uses plain HTTP to another machine, since the token could be read on its way. Plain HTTP
/// within this machine, as through a tunnel, is allowed.
fn refuse_readable_tokens(servers: &[String]) -> Result<(), CliError> {
    let is_readable = |server: &&String| server.starts_with("http://") && !is_loopback(server);
    match servers.iter().find(is_readable) {
        None => Ok(()),
        Some(server) => Err(CliError::Usage(format!(
            "{server}: others could read the token on its way; use https://, or an SSH tunnel to a port of this machine"
        ))),
    }
}

/// Returns the fingerprint of the CA of the first server that responds, once the user has confirmed it. Returns `None`
/// if the CA needs no confirmation.
fn confirm_authority(servers: &[String], proxy: Option<&Proxy>) -> Result<Option<[u8; 32]>, CliError> {
    let mut failure = None;
    for server in servers.iter().filter(|server| server.starts_with("https://")) {
        let fingerprint = match untrusted_ca(server, proxy) {
            Ok(None) => return Ok(None),
            Ok(Some(fingerprint)) => fingerprint,
            Err(error @ ClientError::Unreachable { .. }) => {
                failure.get_or_insert(CliError::from(error));
                continue;
            }
            Err(other) => return Err(other.into()),
        };
        let shown = Fingerprint(fingerprint);
        note(format_args!(
            "{server} belongs to the authority\n  {shown}\n`tidegate status` on a controller shows the right one."
        ));
        return match prompt::confirm("Are they the same?")? {
            Some(true) => Ok(Some(fingerprint)),
            Some(false) => {
                Err(CliError::Usage("the authority was not confirmed; nothing was saved".to_owned()))
            }
            None => Err(CliError::Usage(format!("if it is the right one, add --fingerprint {shown}"))),
        };
    }
    failure.map_or(Ok(None), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_sent_only_over_https_or_loopback() {
        let urls = |text: &str| Servers::parse(&https_by_default(text)).unwrap().all().to_vec();
        assert_eq!(urls("h:1,http://localhost:2"), ["https://h:1", "http://localhost:2"]);
        for fine in ["h:1", "https://h", "http://localhost:2", "http://127.0.0.1:3", "http://[::1]:4"] {
            refuse_readable_tokens(&urls(fine)).unwrap();
        }
        for readable in ["http://h:1", "http://10.0.0.1", "h:1,http://h:1", "http://localhost.example:1"] {
            assert!(refuse_readable_tokens(&urls(readable)).is_err(), "{readable}");
        }
    }
}
