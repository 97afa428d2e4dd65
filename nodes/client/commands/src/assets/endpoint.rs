//! `tidegate endpoint`: online endpoints, their traffic and keys, and requests to them.

mod changes;
pub(crate) mod deploy;
mod deployment;
mod rollback;
mod view;

use super::file::{AssetFile, print_warnings};
use super::kind::KindCommands;
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use anyhow::Context as _;
use clap::{ArgMatches, Args, Command, Subcommand};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tidegate_api::{EndpointStatus, Problem, TrafficChange};
use tidegate_client::{Client, ClientError, LogAttempts};
use tidegate_console::error::CliError;
use tidegate_console::file_argument::FileArgument;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::log::{self, LogTarget};
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::prompt;
use tidegate_spec::{Converted, EndpointSpec, SpecError, read_keys};
use tidegate_submit::BatchInvokeOptions;
use tidegate_types::asset::{AssetKind, EndpointKind, KindType, LATEST};

#[derive(Debug, Subcommand)]
enum EndpointSubcommand {
    /// Create or update an endpoint from a file
    Apply {
        #[command(flatten)]
        file: FileArgument,
        /// Name of the endpoint; overrides the name in the file
        #[arg(short, long)]
        name: Option<String>,
    },
    /// List endpoints with their deployments
    List,
    /// Show the URL, deployments and instances of an endpoint
    Show {
        /// Name of the endpoint
        name: String,
    },
    /// Send a request, and print the response
    Invoke(InvokeArgs),
    /// Print the logs of an endpoint's instances
    Logs(EndpointLogsArgs),
    /// Split the traffic between deployments
    Traffic {
        /// Name of the endpoint
        name: String,
        /// Share of the traffic, adding up to 100 or 0; other deployments get none
        #[arg(value_name = "DEPLOYMENT=PERCENT", value_parser = share, required_unless_present = "mirror")]
        shares: Vec<(String, u32)>,
        /// Mirror this share of the traffic to a deployment, and discard its responses; 0 turns mirroring off
        #[arg(long, value_name = "DEPLOYMENT=PERCENT", value_parser = share)]
        mirror: Vec<(String, u32)>,
    },
    /// Roll back to the last version that worked
    Rollback(rollback::RollbackArgs),
    /// Create and print an API key; existing keys remain valid
    Key {
        /// Name of the endpoint
        name: String,
    },
    /// Revoke a key
    Revoke {
        /// Name of the endpoint
        name: String,
        /// ID of the key, as `show` lists it
        id: String,
    },
    /// Print the CA certificate that clients need to verify HTTPS
    Ca,
    /// Delete endpoints with their keys and deployments
    Delete {
        /// Names of the endpoints
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct InvokeArgs {
    /// Name of the endpoint
    name: String,
    /// Request body, or @FILE
    #[arg(long = "body", alias = "data", value_name = "TEXT", required_unless_present_any = ["request_file", "input", "file"])]
    data: Option<String>,
    /// File with the request body; `-` reads standard input
    #[arg(short, long, value_name = "FILE", conflicts_with = "data")]
    request_file: Option<PathBuf>,
    /// URL path on a custom server, such as /v1/chat/completions [default: /score]
    #[arg(long, value_name = "PATH", conflicts_with_all = ["input", "file"])]
    path: Option<String>,
    /// Content type of the request
    #[arg(long, value_name = "TYPE", default_value = "application/json")]
    content_type: String,
    /// Send the request to this deployment, ignoring the traffic split
    #[arg(short, long, alias = "deployment-name")]
    deployment: Option<String>,
    #[command(flatten, next_help_heading = "For a batch endpoint")]
    batch: Box<BatchInvokeOptions>,
}

#[derive(Debug, Args)]
struct EndpointLogsArgs {
    /// Name of the endpoint
    name: String,
    /// Only show instances of this deployment
    #[arg(short, long)]
    deployment: Option<String>,
    /// Keep printing new output, including that of new instances
    #[arg(short, long)]
    follow: bool,
    /// Only print the last lines of each output stream
    #[arg(long, value_name = "N")]
    tail: Option<usize>,
}

fn share(text: &str) -> Result<(String, u32), &'static str> {
    let share =
        text.split_once('=').and_then(|(name, percent)| Some((name.to_owned(), percent.parse().ok()?)));
    share.ok_or("give a deployment and a whole number, such as blue=90")
}

impl KindCommands for EndpointKind {
    fn command(&self) -> Command {
        EndpointSubcommand::augment_subcommands(Command::new(self.kind().name))
            .about("Manage online endpoints, which serve models")
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<EndpointSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let warnings = EndpointSpec::from_file(path)?.warnings;
        SpecError::refuse_unhonoured(&warnings)?;
        print_warnings(&warnings);
        Ok(AssetFile::from_keys(self.kind(), read_keys(path)?))
    }

    fn collect_findings(
        &self,
        path: &Path,
        converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        let spec = match converted {
            Some(converted) => EndpointSpec::from_json(&converted.keys),
            None => EndpointSpec::from_file(path),
        };
        Ok(spec.map_or_else(|error| vec![error], |spec| spec.warnings))
    }
}

impl AssetAction for EndpointSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            EndpointSubcommand::Apply { file, name } => {
                let (name, file) = AssetFile::read_named(AssetKind::ENDPOINT, &file.path(), name)?;
                file.send(&name, client)?;
                view::show(&client.endpoint(&name)?, format, client)
            }
            EndpointSubcommand::List => format.print(&client.endpoints()?, |page| view::list(&page.items)),
            EndpointSubcommand::Show { name } => view::show(&online(client, &name)?, format, client),
            EndpointSubcommand::Invoke(invoke) if invoke.data.is_none() && invoke.request_file.is_none() => {
                invoke.batch.run(&invoke.name, invoke.deployment, format, global)
            }
            EndpointSubcommand::Invoke(invoke) if *invoke.batch != BatchInvokeOptions::default() => Err(CliError::Usage(
                "--body and --request-file are for an online endpoint, and the other options for a batch endpoint".to_owned(),
            )),
            EndpointSubcommand::Invoke(invoke) => invoke.run(client),
            EndpointSubcommand::Logs(logs) => logs.run(format, client),
            EndpointSubcommand::Traffic { name, shares, mirror } => {
                let given = |all: Vec<_>| (!all.is_empty()).then(|| all.into_iter().collect());
                let change = TrafficChange { traffic: given(shares), mirror_traffic: given(mirror) };
                format.print(&client.set_traffic(&name, &change)?, |status| view::list(std::slice::from_ref(status)))
            }
            EndpointSubcommand::Rollback(rollback) => rollback.run(format, client),
            EndpointSubcommand::Key { name } => {
                let key = client.create_endpoint_key(&name)?;
                note(format_args!(
                    "this key is shown only now; `tidegate endpoint revoke {name} {}` ends it",
                    key.id
                ));
                format.print(&key, |created| created.key.clone())
            }
            EndpointSubcommand::Revoke { name, id } => {
                client.revoke_endpoint_key(&name, &id)?;
                note(format_args!("key {id} of endpoint {name} is revoked"));
                Ok(())
            }
            EndpointSubcommand::Ca => {
                let status: serde_json::Value = client.get("/status", &[])?;
                output::print_line(status["authority"]["certificate"].as_str().unwrap_or_default().trim_end())
            }
            EndpointSubcommand::Delete { names, yes } => delete(&names, yes, format, client),
        }
    }
}

fn delete(names: &[String], yes: bool, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let mut to_confirm: Vec<&str> = Vec::new();
    for name in names.iter().filter(|_| !yes) {
        match client.endpoint(name) {
            // Do not prompt for a missing endpoint. The deletion below reports it, in the order of the names.
            Err(ClientError::Refused(problem)) if problem.status == 404 => {}
            Ok(_) | Err(ClientError::Refused(_)) => to_confirm.push(name),
            Err(error) => return Err(error.into()),
        }
    }
    let question = format!("Delete {} with all keys and deployments?", to_confirm.join(", "));
    if !to_confirm.is_empty() && prompt::is_declined(&question)? {
        return Ok(());
    }
    format.delete_each(names, Some(client), |name| {
        client.delete_endpoint(name)?;
        note(format_args!("endpoint {name} is deleted; its instances stop after their open requests"));
        Ok(())
    })
}

/// Fetches the online endpoint `name`, and returns a helpful error if it is a batch endpoint. `endpoint invoke` accepts
/// batch endpoints too, so users expect the other commands to know them.
fn online(client: &Client, name: &str) -> Result<EndpointStatus, CliError> {
    match client.endpoint(name) {
        Err(ClientError::Refused(problem))
            if problem.status == 404 && client.asset(AssetKind::BATCH_ENDPOINT, name, LATEST).is_ok() =>
        {
            Err(CliError::Usage(format!(
                "{name} is a batch endpoint; see `tidegate batch-endpoint show {name}`, and invoke it with `--input PATH`"
            )))
        }
        found => Ok(found?),
    }
}

impl InvokeArgs {
    fn run(self, client: &Client) -> Result<(), CliError> {
        let file = self.data.as_ref().and_then(|data| data.strip_prefix('@')).map(PathBuf::from);
        let mut body = self.data.filter(|_| file.is_none()).unwrap_or_default().into_bytes();
        match &file.or(self.request_file) {
            Some(path) if path.as_os_str() == "-" => {
                io::stdin().read_to_end(&mut body).context("cannot read the request")?;
            }
            Some(path) => {
                body = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?
            }
            None => {}
        }
        let mut endpoint = online(client, &self.name)?;
        if let Some(path) = &self.path {
            endpoint.scoring_path =
                format!("/serve/{}/{}/{}", endpoint.workspace, endpoint.name, path.trim_start_matches('/'));
        }
        if endpoint
            .deployments
            .iter()
            .all(|deployment| deployment.instances.iter().all(|instance| instance.state != "Ready"))
        {
            note("no instance is ready, so the request waits for one");
        }
        let broke =
            |error| CliError::Unreachable(format!("the answer of endpoint {} broke off: {error}", self.name));
        let (status, mut response) = client
            .invoke(&endpoint, self.deployment.as_deref(), (&self.content_type, &body))
            .map_err(broke)?;
        let mut buffer = vec![0; 64 << 10];
        let mut last = b'\n';
        if status >= 400 {
            buffer.clear();
            response.take(1 << 20).read_to_end(&mut buffer).map_err(broke)?;
            let mut text =
                format!("the model has answered with status {status}: {}", String::from_utf8_lossy(&buffer));
            if status >= 500 {
                text += &format!("\n`tidegate endpoint logs {}` shows what it printed", self.name);
            }
            return Err(serde_json::from_slice::<Problem>(&buffer)
                .map_or(CliError::Local(anyhow::anyhow!(text)), CliError::from));
        }
        while let count @ 1.. = response.read(&mut buffer).map_err(broke)? {
            output::write_bytes(&buffer[..count], &mut io::stdout().lock())?;
            last = buffer[count - 1];
        }
        if last != b'\n' && io::IsTerminal::is_terminal(&io::stdout()) {
            output::write_bytes(b"\n", &mut io::stdout())
        } else {
            Ok(())
        }
    }
}

impl EndpointLogsArgs {
    /// Returns the runs of the instances that have started. Where none has started, or the last one has failed,
    /// includes the run that ended.
    fn list_runs(&self, client: &Client) -> Result<Vec<String>, CliError> {
        let mut deployments = online(client, &self.name)?.deployments;
        deployments.retain(|deployment| self.deployment.as_ref().is_none_or(|name| *name == deployment.name));
        if let Some(name) = self.deployment.as_ref().filter(|_| deployments.is_empty()) {
            return Err(CliError::Usage(format!("endpoint {} has no deployment {name}", self.name)));
        }
        let mut runs = Vec::new();
        for deployment in deployments {
            let started: Vec<String> = deployment
                .instances
                .into_iter()
                .filter(|instance| instance.state != "Queued")
                .map(|instance| instance.run)
                .collect();
            runs.extend(
                deployment
                    .failure
                    .and_then(|failure| failure.run)
                    .or(deployment.last_run.filter(|_| started.is_empty())),
            );
            runs.extend(started);
        }
        Ok(runs)
    }

    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("a log is printed as the instance has written it; leave this option out")?;
        let tail = self.tail;
        let follow = self.follow;
        let mut seen = Vec::new();
        loop {
            for name in self.list_runs(client)? {
                if seen.contains(&name) {
                    continue;
                }
                seen.push(name.clone());
                let client = client.clone();
                let print = move || {
                    let attempts = LogAttempts::Latest;
                    let target = LogTarget {
                        name: &name,
                        element: None,
                        rank: None,
                        attempts,
                        tail,
                        label: Some(&name),
                    };
                    log::print_both(&client, target, follow)
                };
                if follow {
                    std::thread::spawn(move || print().unwrap_or_else(|error| error.print_in(None)));
                } else {
                    print()?;
                }
            }
            if !follow {
                if seen.is_empty() {
                    note("no instance has started yet");
                }
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
    }
}
