//! `tidegate context` lists, selects and deletes the clusters that commands can use.

use clap::{Args, Subcommand};
use serde::Serialize;
use tidegate_api::Page;
use tidegate_client::{Context, Contexts, Proxy};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_transport::tls::Fingerprint;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List clusters, without their tokens
    List,
    /// Switch to another cluster
    Use(ContextNameArgs),
    /// Remove saved clusters and tokens; the servers are not affected
    Delete(ContextNamesArgs),
    /// Print the current servers, token and CA as JSON
    Export,
}

#[derive(Debug, Args)]
pub(crate) struct ContextNameArgs {
    /// Name or URL, as in `tidegate context list`
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct ContextNamesArgs {
    /// Names or URLs, as in `tidegate context list`
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// A saved context for display, without its token.
#[derive(Serialize)]
pub(crate) struct ContextView {
    name: String,
    servers: Vec<String>,
    /// Whether this is the context that commands use.
    current: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<String>,
}

impl ContextView {
    pub(crate) fn of(context: &Context, current: bool) -> ContextView {
        ContextView {
            name: context.label().to_owned(),
            servers: context.servers.clone(),
            current,
            fingerprint: context.fingerprint.map(|bytes| Fingerprint(bytes).to_string()),
            proxy: context.proxy.as_ref().map(ToString::to_string),
        }
    }
}

impl ContextCommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let contexts = Contexts::of_user();
        match self {
            ContextCommand::List => list(format, &contexts?),
            ContextCommand::Export => export(global, contexts.ok()),
            ContextCommand::Use(ContextNameArgs { name }) => {
                let contexts = contexts?;
                let context = find_context(&contexts, &name)?;
                contexts.make_current(&context)?;
                note(format_args!("commands now use {}, at {}", context.label(), context.servers.join(", ")));
                Ok(())
            }
            ContextCommand::Delete(ContextNamesArgs { names }) => {
                let contexts = contexts?;
                format.delete_each(&names, None, |name| {
                    let context = find_context(&contexts, name)?;
                    contexts.delete(&context)?;
                    note(format_args!("{} is forgotten", context.label()));
                    Ok(())
                })
            }
        }
    }
}

/// The connection settings of the current cluster, as `tidegate context export` prints them for other programs.
#[derive(Serialize)]
struct ExportedCluster<'a> {
    servers: &'a [String],
    token: Option<&'a str>,
    /// The CA certificate with which to verify the servers. Absent if the servers use plain HTTP, or if this machine
    /// already trusts them.
    authority: Option<String>,
    /// The value of `--context` that selects this cluster. Absent if the servers or the token came from options or
    /// environment variables.
    context: Option<&'a String>,
    /// The URL of the proxy, with its password.
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<String>,
}

/// Prints the servers, the token and the CA that commands currently use, as JSON. `contexts` is `None` if the user has
/// no home folder.
fn export(global: &GlobalOptions, contexts: Option<Contexts>) -> Result<(), CliError> {
    let client = global.client()?;
    let mut saved = None;
    if let Some(contexts) = contexts {
        let is_used =
            |context: &Context| contexts.servers_of(context).iter().any(|url| client.servers().contains(url));
        let named = global.context.as_deref().map(|name| contexts.named(name)).transpose()?.flatten();
        saved = named.into_iter().chain(contexts.all()?).find(is_used);
    }
    // A context stores only the CA's fingerprint, so fetch the certificate. The response also tells the client about
    // the other controllers.
    let is_pinned = saved.as_ref().is_some_and(|context| context.fingerprint.is_some());
    let authority = if is_pinned { client.status()?.authority } else { None };
    let is_chosen = global.server.is_none() || global.context.is_some();
    let chosen = saved.as_ref().filter(|context| is_chosen && client.token() == Some(&context.token));
    let cluster = ExportedCluster {
        servers: client.servers(),
        token: client.token(),
        authority: authority.map(|authority| authority.certificate),
        context: chosen.and_then(|context| context.servers.first()),
        proxy: client.proxy().map(Proxy::to_secret_url),
    };
    OutputFormat::Json.print(&cluster, |_| String::new())
}

fn find_context(contexts: &Contexts, name: &str) -> Result<Context, CliError> {
    contexts.named(name)?.ok_or_else(|| {
        CliError::Usage(format!("there is no context {name}; `tidegate context list` lists them"))
    })
}

fn list(format: OutputFormat, contexts: &Contexts) -> Result<(), CliError> {
    // Ignore the error, so that one corrupt context file does not hide the other contexts.
    let current = contexts.current().ok().flatten();
    let view = |context: &Context| ContextView {
        servers: contexts.servers_of(context),
        ..ContextView::of(context, current.as_ref() == Some(context))
    };
    let page = Page::whole(contexts.all()?.iter().map(view).collect());
    format.print(&page, |page| {
        let row = |view: &ContextView| {
            [view.name.clone(), if view.current { "yes" } else { "-" }.to_owned(), view.servers.join(", ")]
        };
        table(["NAME", "IN USE", "SERVERS"], page.items.iter().map(row))
    })
}
