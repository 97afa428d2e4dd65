//! `tidegate batch-endpoint invoke` submits the job of a deployment, as `tidegate submit` submits a file.

use super::SubmitArgs;
use clap::Args;
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::OutputFormat;
use tidegate_spec::changes::scalar;
use tidegate_spec::{DataPath, PipelineDocument, read_keys};
use tidegate_types::asset::{AssetKind, LATEST};

const LITERAL_TYPES: [&str; 4] = ["string", "integer", "number", "boolean"];

/// The options of an invocation of a batch endpoint.
#[derive(Debug, Default, PartialEq, Args)]
pub struct BatchInvokeOptions {
    /// File, directory or URI to score; for a pipeline also NAME=VALUE, which can be repeated
    #[arg(long, value_name = "[NAME=]PATH")]
    input: Vec<String>,
    /// Type of the data, if it is not a local file or directory [default: uri_folder]
    #[arg(long, value_name = "TYPE", value_parser = ["uri_file", "uri_folder", "mltable"])]
    input_type: Option<String>,
    /// YAML file with `inputs` and `outputs`, as in a job file
    #[arg(short_alias = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Name of the run [default: a random name]
    #[arg(long, value_name = "NAME", alias = "job-name")]
    run_name: Option<String>,
    /// Files in a mini-batch, or a part of a table such as `500 rows`
    #[arg(long, value_name = "SIZE")]
    mini_batch_size: Option<String>,
    /// Number of shards that score in parallel (`resources.instance_count`)
    #[arg(long = "nodes", alias = "instance-count", value_name = "N", alias = "instances")]
    instance_count: Option<u32>,
    /// Set a key of the deployment's job, such as `compute=big` or `error_threshold=0`; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Wait until the run ends, and exit with its result
    #[arg(long, conflicts_with = "stream")]
    wait: bool,
    /// Do not wait for the run; this is the default
    #[arg(long, alias = "detach", conflicts_with_all = ["wait", "stream"])]
    no_wait: bool,
    /// Wait for the run, and print its output meanwhile
    #[arg(long)]
    stream: bool,
    /// Show where and when the run would start, and its price, without submitting it
    #[arg(long, conflicts_with_all = ["wait", "stream"])]
    dry_run: bool,
}

impl BatchInvokeOptions {
    pub fn run(
        self,
        endpoint: &str,
        deployment: Option<String>,
        format: OutputFormat,
        global: &GlobalOptions,
    ) -> Result<(), CliError> {
        let client = global.client()?;
        let defaults =
            client.asset(AssetKind::BATCH_ENDPOINT, endpoint, LATEST)?.definition.unwrap_or_default();
        let Some(deployment) = deployment.as_deref().or(defaults["defaults"]["deployment_name"].as_str())
        else {
            return Err(CliError::Usage(format!(
                "batch endpoint {endpoint} has no deployment; `tidegate batch-deployment apply FILE` adds one"
            )));
        };
        let found = client.asset(AssetKind::BATCH_DEPLOYMENT, &format!("{endpoint}.{deployment}"), LATEST)?;
        let mut job = PipelineDocument::from_json(found.definition.unwrap_or_default()["job"].take());
        let mut given = self.file.as_deref().map(read_keys).transpose()?.unwrap_or_default();
        if let Some(key) = given.keys().find(|key| !["$schema", "inputs", "outputs"].contains(&key.as_str()))
        {
            return Err(CliError::Usage(format!(
                "--file has only `inputs` and `outputs`; give `{key}` by --set"
            )));
        }
        let mut inputs = take_map(&mut given, "inputs")?;
        let outputs = take_map(&mut given, "outputs")?;
        self.add_inputs(&job, &mut inputs)?;
        if inputs.is_empty() && PipelineDocument::is_parallel(&job.json) {
            return Err(CliError::Usage("give the file or directory to score by --input PATH".to_owned()));
        }
        job.invoke(endpoint, deployment, inputs)?;
        outputs.into_iter().for_each(|(name, output)| job.json["outputs"][name] = output);
        let mut set = self.set;
        set.extend(self.mini_batch_size.map(|size| format!("mini_batch_size={size}")));
        set.extend(self.instance_count.map(|count| format!("resources.instance_count={count}")));
        let folder = self.file.as_deref().and_then(Path::parent).filter(|folder| *folder != Path::new(""));
        let submit = SubmitArgs {
            name: self.run_name,
            set,
            wait: self.wait,
            stream: self.stream,
            dry_run: self.dry_run,
            ..SubmitArgs::default()
        };
        submit.submit_pipeline(job, folder.unwrap_or(Path::new(".")), format, global)
    }

    fn add_inputs(&self, job: &PipelineDocument, inputs: &mut Map<String, Value>) -> Result<(), CliError> {
        let open = job.open_inputs();
        let data: Vec<_> = open.iter().filter(|(_, kind)| !LITERAL_TYPES.contains(kind)).collect();
        for written in &self.input {
            // Do not split a path at `=`, which occurs in the names of partition folders.
            let named = written
                .split_once('=')
                .filter(|(name, _)| !name.contains(['/', ':']) && !Path::new(written).exists());
            let (name, value) = match (named, &data[..]) {
                (Some(named), _) => named,
                (None, [(name, _)]) => (*name, written.as_str()),
                (None, _) => {
                    let known = open.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                    return Err(CliError::Usage(format!(
                        "write --input NAME={written}; the inputs are: {known}"
                    )));
                }
            };
            let input = match open.iter().find(|(known, _)| *known == name) {
                Some((_, "string")) => json!(value),
                Some((_, kind)) if LITERAL_TYPES.contains(kind) => scalar(value),
                _ => self.build_data_input(value)?,
            };
            if inputs.insert(name.to_owned(), input).is_some() {
                return Err(CliError::Usage(format!(
                    "the input `{name}` is given twice; put several files into one directory"
                )));
            }
        }
        Ok(())
    }

    fn build_data_input(&self, path: &str) -> Result<Value, CliError> {
        let here = std::env::current_dir().map_err(anyhow::Error::from)?;
        let local =
            DataPath::parse(path).resolve(&here).filter(|local| local.exists() || !path.contains('@'));
        let mut input = json!({"path": local.as_ref().map_or(path.into(), |local| local.to_string_lossy())});
        if let Some(kind) =
            self.input_type.as_deref().or(local.filter(|local| local.is_file()).map(|_| "uri_file"))
        {
            input["type"] = kind.into();
        }
        Ok(input)
    }
}

/// Removes and returns the map under `key` (`inputs` or `outputs`) from the contents of `--file`. An absent key gives
/// an empty map.
fn take_map(keys: &mut Map<String, Value>, key: &str) -> Result<Map<String, Value>, CliError> {
    match keys.shift_remove(key) {
        Some(Value::Object(map)) => Ok(map),
        None | Some(Value::Null) => Ok(Map::new()),
        Some(_) => Err(CliError::Usage(format!("--file: `{key}` must be a map by name, as in a job file"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invoke_rejects_an_outputs_list_and_defaults_inputs_to_empty() {
        let mut keys = Map::from_iter([("outputs".to_owned(), json!([{"path": "scores"}]))]);
        assert!(take_map(&mut keys, "inputs").unwrap().is_empty());
        assert!(take_map(&mut keys, "outputs").unwrap_err().to_string().contains("`outputs` must be a map"));
    }
}
