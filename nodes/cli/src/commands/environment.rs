//! `tidegate environment` registers environments, so that jobs can name them.

use super::submit::EnvironmentBuildArgs;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::{OutputFormat, note};
use crate::table::table;
use crate::upload::upload;
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};
use tidegate_api::{AssetPut, AssetView, Page};
use tidegate_client::{Client, segment};
use tidegate_spec::{CommandJob, EnvironmentRef, InlineEnvironment, read_environment};

const EXAMPLES: &str = "\
Examples:
  tidegate environment apply torch.yml                       an environment file of Azure ML
  tidegate environment apply requirements.txt --name train   packages; also a conda file or pyproject.toml
  tidegate environment list
  tidegate submit --environment train -- python3 train.py    or `environment: azureml:train` in a job file

A version never changes. Without a version the next number is used, unless the latest version has the same
content. A run keeps the content that the environment had when it was submitted.";

#[derive(Debug, Subcommand)]
pub(crate) enum EnvironmentCommand {
    /// Register an environment from a file
    Apply(EnvironmentApplyArgs),
    /// List environments with their versions
    List,
    /// Show what an environment is
    Show(EnvironmentShowArgs),
    /// Make an environment on nodes now, and print the log, so that later runs start at once
    Build(EnvironmentBuildArgs),
    /// Delete versions of environments; runs that were submitted with them keep them
    Delete(EnvironmentDeleteArgs),
}

impl EnvironmentCommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = || global.client();
        match self {
            EnvironmentCommand::Apply(apply) => apply.run(format, &client()?),
            EnvironmentCommand::List => list(format, &client()?),
            EnvironmentCommand::Show(show) => show.run(format, &client()?),
            EnvironmentCommand::Build(build) => build.run(format, global),
            EnvironmentCommand::Delete(delete) => delete.run(&client()?),
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, disable_version_flag = true)]
pub(crate) struct EnvironmentApplyArgs {
    /// Environment file of Azure ML, conda file, `requirements.txt`, `pyproject.toml` or Dockerfile
    file: PathBuf,
    /// Name of the environment; overrides the name in the file
    #[arg(short, long)]
    name: Option<String>,
    /// Version of the environment; overrides the version in the file
    #[arg(long)]
    version: Option<String>,
}

impl EnvironmentApplyArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut environment = read_environment(&self.file)?;
        let (name, version) = (environment.name.take(), environment.version.take());
        let of_conda = || json!(environment.conda_file)["name"].as_str().map(str::to_owned);
        let Some(name) = self.name.clone().or(name).or_else(of_conda) else {
            return Err(CliError::Usage(format!(
                "{} has no `name`; give one with `--name NAME`",
                self.file.display()
            )));
        };
        let definition = self.complete(&environment, client)?;
        let wanted = AssetPut { version: self.version.clone().or(version), definition };
        let path = format!("/environments/{}", segment(&name));
        let applied: AssetView = client.put(&path, &[], &wanted)?;
        let AssetView { name, version, .. } = &applied;
        format.print(&applied, |_| format!("{name}:{version}"))?;
        note(format_args!("jobs name it as `environment: azureml:{name}:{version}`"));
        Ok(())
    }

    /// The definition with the content of all files that it names, which are uploaded as for a job.
    fn complete(
        &self,
        environment: &InlineEnvironment,
        client: &Client,
    ) -> Result<serde_json::Value, CliError> {
        let folder = self.file.parent().unwrap_or(Path::new(""));
        let mut job = CommandJob::from_json(&json!({"command": "true", "environment": environment}))?;
        if let Some(missing) = job.include_conda_file(folder)? {
            return Err(missing.into());
        }
        for local in job.local_paths(folder) {
            job.check_local_path(&local)?;
        }
        upload(&mut job, folder, client)?;
        match job.environment {
            EnvironmentRef::Inline(environment) => Ok(json!(environment)),
            EnvironmentRef::Reference(written) => Ok(json!(written)),
        }
    }
}

/// An environment and perhaps its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedVersion {
    name: String,
    version: Option<String>,
}

impl std::str::FromStr for NamedVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<NamedVersion, String> {
        let bare = text.strip_prefix("azureml:").unwrap_or(text);
        let (name, version) = match bare.split_once([':', '@']) {
            Some((name, version)) => (name, Some(version.to_owned())),
            None => (bare, None),
        };
        match name.is_empty() || version.as_deref() == Some("") {
            true => Err("give NAME or NAME:VERSION".to_owned()),
            false => Ok(NamedVersion { name: name.to_owned(), version }),
        }
    }
}

impl NamedVersion {
    fn path(&self, version: &str) -> String {
        format!("/environments/{}/versions/{}", segment(&self.name), segment(version))
    }
}

#[derive(Debug, Args)]
pub(crate) struct EnvironmentShowArgs {
    /// Name of the environment, and its version if not the latest
    #[arg(value_name = "NAME[:VERSION]")]
    environment: NamedVersion,
}

impl EnvironmentShowArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let version = self.environment.version.as_deref().unwrap_or(EnvironmentRef::LATEST);
        let found: AssetView = client.get(&self.environment.path(version), &[])?;
        match format {
            OutputFormat::Table => {
                // As in a file for `apply`.
                let mut file = json!({"name": found.name, "version": found.version});
                if let (Some(file), Some(serde_json::Value::Object(definition))) =
                    (file.as_object_mut(), found.definition)
                {
                    file.extend(definition);
                }
                OutputFormat::Yaml.print(&file, |_| String::new())
            }
            OutputFormat::Json | OutputFormat::Yaml => format.print(&found, |_| String::new()),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct EnvironmentDeleteArgs {
    /// Environments with their versions
    #[arg(required = true, value_name = "NAME:VERSION")]
    environments: Vec<NamedVersion>,
}

impl EnvironmentDeleteArgs {
    fn run(&self, client: &Client) -> Result<(), CliError> {
        if let Some(whole) = self.environments.iter().find(|named| named.version.is_none()) {
            return Err(CliError::Usage(format!(
                "say which version of {name} to delete, such as {name}:1; `tidegate environment list` shows them",
                name = whole.name
            )));
        }
        for named in &self.environments {
            let Some(version) = &named.version else { continue };
            client.delete(&named.path(version), &[])?;
            note(format_args!("environment {}:{version} is deleted", named.name));
        }
        Ok(())
    }
}

fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page: Page<AssetView> = client.get("/environments", &[])?;
    format.print(&page, |page| {
        let row = |environment: &AssetView| {
            [
                environment.name.clone(),
                environment.version.clone(),
                if environment.latest { "yes".to_owned() } else { String::new() },
                environment.added_at.as_ref().map(|added| added.0.clone()).unwrap_or_default(),
            ]
        };
        table(["NAME", "VERSION", "LATEST", "ADDED"], page.items.iter().map(row))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_is_named_with_or_without_its_version() {
        let named = |text: &str| text.parse::<NamedVersion>().map(|named| (named.name, named.version));
        assert_eq!(named("torch"), Ok(("torch".to_owned(), None)));
        for text in ["torch:2", "azureml:torch:2", "torch@2"] {
            assert_eq!(named(text), Ok(("torch".to_owned(), Some("2".to_owned()))));
        }
        assert!(named(":2").is_err() && named("torch:").is_err());
    }
}
