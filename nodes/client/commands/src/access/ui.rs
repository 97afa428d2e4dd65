//! `tidegate ui` opens the portal in a browser, signed in.

use anyhow::{Context as _, anyhow};
use clap::Args;
use serde::Serialize;
use std::env::var_os;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tidegate_api::{SessionCreate, SignInCode, Timestamp};
use tidegate_client::{Client, user_folder};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::portal_page::page;
use tidegate_console::private_file::write_private;
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_os::env_vars;
use tidegate_os::search_path::find_program;

#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Open the page of this run
    run: Option<String>,
    /// Sign in with a read-only session, for example on a shared screen
    #[arg(long)]
    read_only: bool,
    /// Only print the link
    #[arg(long)]
    print: bool,
    /// Print the certificate to import into a browser, which is valid only for the cluster's own names
    #[arg(long, conflicts_with_all = ["run", "read_only", "print"])]
    certificate: bool,
}

#[derive(Serialize)]
struct SignInLink {
    url: String,
    expires_at: Timestamp,
}

impl UiArgs {
    pub(crate) fn run(mut self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.certificate {
            let found = client.browser_certificate()?;
            note(format!(
                "a browser that imports this certificate trusts it only for {}",
                found.names.join(", ")
            ));
            return format.print(&found, |found| found.certificate.clone());
        }
        if let Some(name) = &mut self.run {
            resolve_name(client, name, NameUse::Read)?;
            client.run(name, None)?;
        }
        let SignInCode { code, expires_at } =
            client.sign_in_code(SessionCreate { read_only: self.read_only })?;
        // The link must point to the controller that just responded, because no other controller knows the code.
        let link =
            SignInLink { url: format!("{}#code={code}", page(client, self.run.as_deref())), expires_at };
        if !self.print && format == OutputFormat::Table {
            let server = client.current_server();
            match browser() {
                Some(browser) => {
                    open(&browser, &link.url)
                        .map_err(|error| anyhow!("{error:#}; `tidegate ui --print` prints the link"))?;
                    note("opening the portal in your browser. If it does not appear, open this link:");
                }
                None => note(without_browser(server)),
            }
            if server.starts_with("https://") {
                note(
                    "(a browser that does not know the cluster's CA warns; `tidegate ui --certificate` prints what to import)",
                );
            }
        }
        format.print(&link, |link| link.url.clone())
    }
}

/// Returns the program that opens a browser: the one in `BROWSER`, or else the system's own. Without a display, `xdg-open` is
/// not used, because it would start a text browser, which cannot show the portal.
pub(super) fn browser() -> Option<PathBuf> {
    let named = var_os(env_vars::BROWSER).filter(|name| !name.is_empty()).map(PathBuf::from);
    if cfg!(not(target_os = "linux")) {
        return named.or_else(|| Some(if cfg!(windows) { "explorer" } else { "open" }.into()));
    }
    let has_display = [env_vars::DISPLAY, env_vars::WAYLAND_DISPLAY]
        .into_iter()
        .any(|name| var_os(name).is_some_and(|value| !value.is_empty()));
    named.or_else(|| find_program(&["xdg-open"]).filter(|_| has_display))
}

fn without_browser(server: &str) -> String {
    let local = tidegate_os::url::parse_host_and_port(server).filter(|_| server.starts_with("http://"));
    let tunnel = local.map_or_else(String::new, |(host, port)| {
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        format!(" From another machine, first run there: ssh -L {port}:{host}:{port} THIS_MACHINE")
    });
    format!("this machine has no display; open the link in a browser within five minutes.{tunnel}")
}

/// Returns the file for the page that redirects. A browser that is installed as a snap cannot read hidden directories.
fn choose_page_file() -> anyhow::Result<PathBuf> {
    let has_snap =
        |home: &Path| ["firefox", "chromium"].iter().any(|name| home.join("snap").join(name).is_dir());
    if let Some(home) = std::env::home_dir().filter(|home| has_snap(home)) {
        return Ok(home.join("tidegate-open-portal.html"));
    }
    let folder = user_folder(env_vars::XDG_CONFIG_HOME, ".config")?;
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder.join("open-portal.html"))
}

/// Opens `url` in `browser`. The browser gets a private file that redirects to the URL, because other users can read
/// the arguments of a process.
pub(super) fn open(browser: &Path, url: &str) -> anyhow::Result<()> {
    let file = choose_page_file()?;
    let url = url.replace('&', "&amp;").replace('"', "&quot;");
    let page = format!(
        "<!doctype html><title>Tidegate</title><meta http-equiv=\"refresh\" content=\"0;url={url}\"><a href=\"{url}\">Continue</a>\n"
    );
    write_private(&file, page.as_bytes())?;
    // Do not wait for the process: a newly started browser exits only when the user closes it.
    let started = Command::new(browser)
        .arg(&file)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    started.map(drop).with_context(|| format!("cannot start {}", browser.display()))
}
