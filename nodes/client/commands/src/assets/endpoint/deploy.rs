//! `tidegate deploy` creates or updates an endpoint with one deployment, and prints a request to it.

mod example;
mod keys;
mod model;

use super::changes::{fetch_definition, print_changes};
use super::deployment::{gather, give_all_traffic, wait};
use clap::Args;
use model::TypedModel;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_api::{AssetPut, DeploymentState, EndpointStatus};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::{DeploymentSpec, EndpointSpec};
use tidegate_submit::{GivenVariables, adapt_environment};
use tidegate_types::asset::{AssetKind, LATEST};

#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// A registered model as NAME, NAME:VERSION or NAME@ALIAS; or a local directory or file; or the name of an endpoint
    #[arg(required_unless_present = "words")]
    model: Option<String>,
    /// An HTTP server to run; it listens on $TIDEGATE_PORT, and finds the model in $TIDEGATE_MODEL_DIR
    #[arg(last = true, value_name = "COMMAND")]
    words: Vec<String>,
    /// Server command as one shell line, instead of the arguments after `--`
    #[arg(long, value_name = "LINE")]
    command: Option<String>,
    /// Directory to upload for the command [default: the current one, if the command names a file or module in it]
    #[arg(long, value_name = "DIR", conflicts_with = "script")]
    code: Option<PathBuf>,
    /// URL path of the server's readiness check [default: /health, or else /]
    #[arg(long, value_name = "PATH")]
    health_path: Option<String>,
    /// Name of the endpoint [default: that of the model]
    #[arg(short, long)]
    name: Option<String>,
    /// Name of the deployment, which gets all requests
    #[arg(short, long, default_value = "default")]
    deployment: String,
    /// Scoring script; its directory is uploaded. An MLflow model needs none
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
    /// Environment, as for `submit` [default: that of an MLflow model]
    #[arg(long, value_name = "ENV")]
    environment: Option<String>,
    /// Number of replicas, or a range for autoscaling [default: 0-1]
    #[arg(long, value_name = "N|MIN-MAX", value_parser = parse_range, aliases = ["replicas", "instance-count"])]
    instances: Option<(u32, u32)>,
    /// Number of requests that each instance handles at once [default: 64 for a command, otherwise 1]
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// Timeout for a response's first byte, and between its chunks [default: 10m for a command, otherwise 5s]
    #[arg(long, value_name = "TIME", value_parser = tidegate_console::duration::parse_duration_arg)]
    timeout: Option<Duration>,
    /// Stop an instance after it has been idle for this long [default: 5m]
    #[arg(long, value_name = "TIME")]
    idle_time: Option<String>,
    /// vCPUs of each instance [default: 1]
    #[arg(long, value_name = "N")]
    cpus: Option<u32>,
    /// Memory of each instance, such as 4Gi
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<String>,
    /// GPUs of each instance
    #[arg(long, value_name = "N")]
    gpus: Option<f64>,
    /// Pool of the instances
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Allow instances to start where a booking may stop them; `=false` forbids it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    cross_bookings: Option<bool>,
    /// Set an environment variable; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Set any key of a deployment file; the value `null` restores its default. Can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Allow CORS requests from this origin; can be repeated, and replaces the previous list. `none` clears it
    #[arg(long, value_name = "ORIGIN")]
    allow_origin: Vec<String>,
    /// Stop each old instance before starting its replacement, for example to free the only GPU; requests wait meanwhile
    #[arg(long)]
    in_place: bool,
    /// Leave the split of the traffic as it is, so that a further deployment starts without requests
    #[arg(long)]
    keep_traffic: bool,
    /// Do not create and print a new API key
    #[arg(long)]
    no_key: bool,
    /// Wait until the deployment is ready; this is the default
    #[arg(long)]
    wait: bool,
}

fn parse_range(text: &str) -> Result<(u32, u32), &'static str> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    min.parse().ok().zip(max.parse().ok()).ok_or("give a number or a range, such as 2 or 0-4")
}

/// Converts a 404 response into `None`, and wraps any other successful result in `Some`.
fn if_found<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(problem)) if problem.status == 404 => Ok(None),
        result => result.map(Some),
    }
}

impl DeployArgs {
    /// Reads the deployment, and resolves its `--environment`.
    fn read_spec(&self, mut keys: Value, here: &Path, client: &Client) -> Result<DeploymentSpec, CliError> {
        tidegate_console::command_faults::check_commands(&keys)?;
        let mut spec = DeploymentSpec::from_json(&keys, Some(here))?;
        if self.environment.is_some()
            && let Some(environment) = adapt_environment(client, &spec.job)?
        {
            keys["environment"] = json!(environment);
            spec = DeploymentSpec::from_json(&keys, Some(here))?;
        }
        Ok(spec)
    }

    pub(crate) fn run(mut self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let model = TypedModel::read(&self.take_model()?)?;
        let name = self.name.clone().unwrap_or_else(|| model.endpoint_name());
        let known = if_found(client.endpoint(&name))?;
        let base = known.as_ref().and_then(|endpoint| self.base_in(endpoint));
        let before = base.map(|base| fetch_definition(client, &name, base)).transpose()?;
        let command = self.build_command()?;
        let needs_model = command.as_ref().is_none_or(|line| line.contains("_MODEL_DIR"));
        let model = if self.name.is_none() && (before.is_some() || !needs_model) {
            let only_adjusts = command.is_none() && self.script.is_none() && self.has_settings()?;
            model.or_endpoint(before.as_ref(), only_adjusts, client)?
        } else {
            Some(model.reference)
        };
        let mut keys = self.build_keys(before.as_ref(), model, command)?;
        GivenVariables::Options(&self.env).seal_document(&|| Ok(client.clone()), &mut keys)?;
        let here = Path::new("");
        let mut spec = self.read_spec(keys, here, client)?;
        spec.endpoint = Some(name.clone());
        spec.name = Some(self.deployment.clone());
        let origins = self.parse_origins()?;
        let file = gather(spec, here)?;
        if known.is_none() {
            put_endpoint(client, &name, json!({"auth_mode": "key"}))?;
        }
        let sent = file.send(&format!("{name}.{}", self.deployment), client);
        if sent.is_err() && known.is_none() {
            client.delete_endpoint(&name)?;
        }
        let after = sent?.definition.unwrap_or_default();
        let mut can_roll_back = false;
        if let Some(before) = &before {
            print_changes(before, &after);
            note("all other settings are kept; `--set KEY=null` restores a default");
            let has_failed = known
                .iter()
                .flat_map(|known| &known.deployments)
                .any(|status| status.state == DeploymentState::Failed);
            can_roll_back = !has_failed && before["pinned"]["job"] != after["pinned"]["job"];
        }
        if let Some(origins) = origins {
            allow_origins(client, &name, origins)?;
        }
        let ready = wait(client, &name, &self.deployment)?;
        for warning in ready.deployments.iter().flat_map(|deployment| &deployment.warnings) {
            note(format_args!("warning: {warning}"));
        }
        let endpoint =
            if self.keep_traffic { ready } else { give_all_traffic(client, &name, &self.deployment)? };
        if let Some(known) = &known {
            self.print_rollback_hint(known, &endpoint, can_roll_back);
        }
        let key =
            (endpoint.takes_keys && !self.no_key).then(|| client.create_endpoint_key(&name)).transpose()?;
        print_request(&endpoint, key.map(|made| made.key), &after, format, client)
    }

    /// Takes the name of the model or endpoint from the arguments. A single word after `--` also counts as the model,
    /// because the Python client passes it as `deploy -- MODEL`.
    fn take_model(&mut self) -> Result<String, CliError> {
        match self.model.take() {
            Some(model) => Ok(model),
            None if self.words.len() == 1
                && (!self.words[0].contains(' ') || Path::new(&self.words[0]).exists()) =>
            {
                Ok(self.words.remove(0))
            }
            None => self.name.take().ok_or_else(|| {
                CliError::Usage(
                    "name a model or an endpoint first: `tidegate deploy NAME -- COMMAND`".to_owned(),
                )
            }),
        }
    }

    /// Returns the deployment of `endpoint` whose settings are kept: the named one, or else the one that has had most
    /// of the traffic.
    fn base_in<'a>(&self, endpoint: &'a EndpointStatus) -> Option<&'a str> {
        let names = endpoint.deployments.iter().map(|deployment| deployment.name.as_str());
        let base = names.max_by_key(|name| (*name == self.deployment, endpoint.traffic.get(*name)))?;
        if base != self.deployment {
            note(format_args!("the new deployment {} starts from the settings of {base}", self.deployment));
        }
        Some(base)
    }

    /// Returns the checked values of `--allow-origin`, or `None` if the option is absent and the endpoint's list stays
    /// as it is.
    fn parse_origins(&self) -> Result<Option<Value>, CliError> {
        if self.allow_origin.is_empty() {
            return Ok(None);
        }
        let typed: Vec<_> = self.allow_origin.iter().filter(|origin| *origin != "none").collect();
        let spec = EndpointSpec::from_json(&json!({"tidegate": {"allowed_origins": typed}}));
        Ok(Some(
            spec.map_err(|error| CliError::Usage(format!("--allow-origin: {error}")))?.allowed_origins.into(),
        ))
    }

    fn print_rollback_hint(&self, before: &EndpointStatus, after: &EndpointStatus, can_roll_back: bool) {
        let name = &after.name;
        if !before.traffic.is_empty() && before.traffic != after.traffic {
            let shares: Vec<_> = before.traffic.iter().map(|(to, share)| format!("{to}={share}")).collect();
            note(format_args!(
                "deployment {} now has all traffic; `tidegate endpoint traffic {name} {}` goes back",
                self.deployment,
                shares.join(" ")
            ));
        } else if can_roll_back {
            let which =
                if after.deployments.len() > 1 { format!(" -d {}", self.deployment) } else { String::new() };
            note(format_args!(
                "`tidegate endpoint rollback {name}{which}` goes back to the last version that worked"
            ));
        }
    }
}

fn put_endpoint(client: &Client, name: &str, definition: Value) -> Result<(), ClientError> {
    client.put_asset(AssetKind::ENDPOINT, name, &AssetPut { version: None, definition }).map(drop)
}

fn allow_origins(client: &Client, name: &str, origins: Value) -> Result<(), ClientError> {
    let before = client.asset(AssetKind::ENDPOINT, name, LATEST)?.definition.unwrap_or_default();
    let mut after = before.clone();
    after["tidegate"]["allowed_origins"] = origins;
    put_endpoint(client, name, after.clone())?;
    print_changes(&before, &after);
    Ok(())
}

/// Prints a request with the new key, or else with the user's token.
fn print_request(
    endpoint: &EndpointStatus,
    key: Option<String>,
    definition: &Value,
    format: OutputFormat,
    client: &Client,
) -> Result<(), CliError> {
    let EndpointStatus { name, workspace, .. } = endpoint;
    let state = if definition["instance_count"] == 0 { "stopped" } else { "ready" };
    let about_key = match key {
        None => "",
        Some(_) if endpoint.keys.is_empty() => "; its new key is shown only now",
        Some(_) => "; its new key is shown only now, and earlier keys remain valid (`--no-key` makes none)",
    };
    note(format_args!("endpoint {name} is {state}{about_key}"));
    let server = client.current_server();
    let url = format!("{server}{}", endpoint.scoring_path);
    let base_url = format!("{server}/serve/{workspace}/{name}");
    let openai_url = format!("{server}/serve/{workspace}/v1");
    let trust = if url.starts_with("https:") { " --cacert <(tidegate endpoint ca)" } else { "" };
    let access =
        format!("{trust} -H \"Authorization: Bearer {}\"", key.as_deref().unwrap_or("$TIDEGATE_TOKEN"));
    let curl = if definition["tidegate"]["command"].is_null() {
        let example = example::example(client, &definition["pinned"]["job"])
            .filter(|_| definition["code_configuration"]["scoring_script"].is_null());
        if example.is_none() {
            note("put your own request behind `--data`");
        }
        let data = tidegate_spec::shell::quoted(&example.unwrap_or_else(|| json!({})).to_string());
        format!("curl {url}{access} -H 'Content-Type: application/json' --data {data}")
    } else {
        note(format_args!(
            "if the server has OpenAI's API, the base URL is {openai_url} and the model is {name}"
        ));
        note("for other requests, add a path of your server to this URL:");
        format!("curl {base_url}/{access}")
    };
    let made = json!({"name": name, "url": url, "base_url": base_url, "openai_base_url": openai_url, "key": key, "curl": curl});
    format.print(&made, |_| curl.clone())
}
