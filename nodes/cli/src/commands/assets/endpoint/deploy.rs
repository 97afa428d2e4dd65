//! `tidegate deploy` makes an endpoint with one deployment, and prints a request to it.

use super::deployment::{gather, give_all_traffic, wait};
use crate::commands::run::download::list_blob;
use crate::commands::submit::{named_environment, require_environment};
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_api::AssetPut;
use tidegate_client::{Client, ClientError};
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::{CommandJob, DeploymentSpec, ModelReference, read_conda_text};
use tidegate_store::FolderTree;

#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// A registered model as NAME, NAME:VERSION or NAME@ALIAS; or a local directory or file
    model: String,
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
    /// Number of replicas, or a range for autoscaling
    #[arg(long, value_name = "N|MIN-MAX", default_value = "0-1", value_parser = range, aliases = ["replicas", "instance-count"])]
    instances: (u32, u32),
    /// Number of requests that each instance handles at once [default: 1]
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// Stop an instance after it has been idle for this long [default: 5m]
    #[arg(long, value_name = "TIME")]
    idle_time: Option<String>,
    /// vCPUs of each instance
    #[arg(long, value_name = "N", default_value_t = 1)]
    cpus: u32,
    /// Memory of each instance, such as 4Gi
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<String>,
    /// GPUs of each instance
    #[arg(long, value_name = "N")]
    gpus: Option<f64>,
    /// Pool of the instances
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Stop each old instance before starting its replacement, for example to free the only GPU; requests wait meanwhile
    #[arg(long)]
    in_place: bool,
    /// Wait until the deployment serves; this is the default
    #[arg(long)]
    wait: bool,
}

fn range(text: &str) -> Result<(u32, u32), &'static str> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    min.parse().ok().zip(max.parse().ok()).ok_or("give a number or a range, such as 2 or 0-4")
}

impl DeployArgs {
    /// The name that the model suggests for its endpoint, and the keys of the deployment.
    fn keys(&self) -> Result<(String, Value), CliError> {
        let (mut model, local) = (self.model.clone(), Path::new(&self.model));
        let name = if local.exists() || model.starts_with(['.', '/']) {
            let path = local
                .canonicalize()
                .map_err(|error| CliError::Usage(format!("the model `{model}` cannot be read: {error}")))?;
            if !model.contains(['.', '/']) {
                note(format_args!("the model is ./{model}; a registered one is named as {model}@latest"));
            }
            model = format!("file:{}", path.display());
            path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
        } else {
            if !model.starts_with("azureml:") && !model.contains(":/") {
                model = format!("azureml:{model}{}", if model.contains([':', '@']) { "" } else { "@latest" });
            }
            ModelReference::parse(&model).map_or_else(|| "model".to_owned(), |it| it.name)
        };
        let mut keys = json!({
            "model": model,
            "scale_settings": {"min_instances": self.instances.0, "max_instances": self.instances.1},
            "resources": {"cpus": self.cpus},
        });
        let mut set = |path: &[&str], value: Value| {
            if !value.is_null() {
                *path.iter().fold(&mut keys, |keys, key| &mut keys[key]) = value;
            }
        };
        set(&["resources", "memory"], json!(self.memory));
        set(&["resources", "gpus"], json!(self.gpus));
        set(&["compute"], json!(self.pool));
        set(&["tidegate", "idle_time"], json!(self.idle_time.as_deref().map(crate::duration::for_server)));
        set(&["tidegate", "max_surge"], json!(self.in_place.then_some(0)));
        set(&["request_settings", "max_concurrent_requests_per_instance"], json!(self.concurrency));
        set(&["environment"], json!(self.environment.as_deref().map(named_environment).transpose()?));
        if let Some(script) = &self.script {
            if !script.is_file() {
                return Err(CliError::Usage(format!("--script: there is no file {}", script.display())));
            }
            let folder = script.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let file = script.file_name().unwrap_or_default().to_string_lossy();
            set(&["code_configuration"], json!({"code": folder, "scoring_script": file}));
        }
        let plain = name.chars().map(|it| if it.is_ascii_alphanumeric() || it == '_' { it } else { '-' });
        Ok((plain.take(64).collect(), keys))
    }

    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (name, keys) = self.keys()?;
        if self.environment.is_some() {
            let mut instance = json!({"command": "serve", "environment": keys["environment"]});
            if let Some(pool) = &self.pool {
                instance["compute"] = json!(pool);
            }
            require_environment(client, &CommandJob::from_json(&instance)?, false)?;
        }
        let (name, here) = (self.name.unwrap_or(name), Path::new(""));
        let mut spec = DeploymentSpec::from_json(&keys, Some(here))?;
        (spec.endpoint, spec.name) = (Some(name.clone()), Some(self.deployment.clone()));
        let file = gather(spec, here)?;
        let is_new =
            matches!(client.endpoint(&name), Err(ClientError::Refused(problem)) if problem.status == 404);
        if is_new {
            client.put_asset(
                AssetKind::ENDPOINT,
                &name,
                &AssetPut { version: None, definition: json!({"auth_mode": "key"}) },
            )?;
        }
        let sent = file.send(&format!("{name}.{}", self.deployment), client);
        if sent.is_err() && is_new {
            client.delete_endpoint(&name)?;
        }
        let job = sent?.definition.unwrap_or_default()["pinned"]["job"].take();
        wait(client, &name, &self.deployment)?;
        let endpoint = give_all_traffic(client, &name, &self.deployment)?;
        let key =
            endpoint.takes_keys.then(|| client.create_endpoint_key(&name)).transpose()?.map(|it| it.key);
        let (url, example) = (
            client.current_server().to_owned() + &endpoint.scoring_path,
            example(client, &job).filter(|_| self.script.is_none()),
        );
        note(format_args!(
            "endpoint {name} is ready; its new key is shown only now{}",
            if is_new { "" } else { ", and earlier keys remain valid" }
        ));
        if example.is_none() {
            note("put your own request behind `--data`");
        }
        let trust = if url.starts_with("https:") { " --cacert <(tidegate endpoint ca)" } else { "" };
        let curl = format!(
            "curl {url}{trust} -H \"Authorization: Bearer {}\" -H 'Content-Type: application/json' --data '{}'",
            key.as_deref().unwrap_or("$TIDEGATE_TOKEN"),
            example.unwrap_or_else(|| json!({})).to_string().replace('\'', r"'\''")
        );
        format.print(&json!({"name": name, "url": url, "key": key, "curl": curl}), |_| curl.clone())
    }
}

/// A request that an MLflow model takes: the example that was logged with it, or one made from its signature.
fn example(client: &Client, job: &Value) -> Option<Value> {
    let tree = job["inputs"]["model"]["path"].as_str()?.strip_prefix("tree:")?.parse().ok()?;
    let tree = FolderTree::decode(&list_blob(client, "the model", tree).ok()?).ok()?;
    let read = |name: &str| {
        let (_, digest, _) = tree.files().find(|(path, _, size)| path.ends_with(name) && *size < 16 << 10)?;
        String::from_utf8(list_blob(client, name, digest).ok()?).ok()
    };
    if let Some(text) = read("serving_input_example.json") {
        return serde_json::from_str(&text).ok();
    }
    let model = read_conda_text("MLmodel", &read("MLmodel")?).ok()?;
    let inputs: Vec<Value> = serde_json::from_str(model["signature"]["inputs"].as_str()?).ok()?;
    if let Some(shape) = inputs.first()?["tensor-spec"]["shape"].as_array() {
        let sizes = shape.iter().rev().map(|size| size.as_u64().unwrap_or(1) as usize);
        sizes.clone().try_fold(1, usize::checked_mul).filter(|all| *all <= 1000)?;
        return Some(json!({"inputs": sizes.fold(json!(0.0), |inner, size| json!(vec![inner; size]))}));
    }
    let value = |column: &Value| match column["type"].as_str() {
        Some("string") => json!("text"),
        Some("boolean") => json!(false),
        Some("integer" | "long") => json!(0),
        _ => json!(0.0),
    };
    let (columns, row): (Vec<_>, Vec<_>) = inputs.iter().map(|it| (it["name"].clone(), value(it))).unzip();
    Some(json!({"dataframe_split": {"columns": columns, "data": [row]}}))
}
