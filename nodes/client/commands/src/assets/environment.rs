//! `tidegate environment`, which also reads files of conda, pip and Docker, and builds environments.

use super::file::{AssetFile, folder_of};
use super::kind::KindCommands;
use super::standard;
use super::subcommands::{AssetAction, ParsedAction, parse_action};
use clap::{ArgMatches, Args, Command};
use serde_json::json;
use std::path::Path;
use tidegate_api::AssetView;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::upload::gather_files;
use tidegate_spec::{CommandJob, read_environment};
use tidegate_submit::EnvironmentBuildArgs;
use tidegate_types::asset::{EnvironmentKind, KindType};

impl KindCommands for EnvironmentKind {
    fn command(&self) -> Command {
        let [apply, list, show, delete] = standard::subcommands(self.kind());
        let files =
            "Environment file of Azure ML, conda file, `requirements.txt`, `pyproject.toml` or Dockerfile";
        let apply = apply.mut_arg("file", |arg| arg.help(files));
        let build = EnvironmentBuildArgs::augment_args(Command::new("build"))
            .about("Build an environment now, so that later runs start faster");
        standard::command_with(self.kind(), [apply, list, show, build, delete])
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        matches.subcommand_matches("build").map(parse_action::<EnvironmentBuildArgs>)
    }

    /// Reads an environment's file. The resulting definition has the content of all files that it names, or their
    /// addresses, as in a job.
    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let mut environment = read_environment(path)?;
        let version = environment.version.take();
        let name = environment.name.take();
        let name = name.or_else(|| json!(environment.conda_file)["name"].as_str().map(str::to_owned));
        let folder = folder_of(path);
        let mut job = CommandJob::from_json(&json!({"command": "true", "environment": environment}))?;
        // A job tolerates these files being missing, but an environment would be useless without them.
        if let Some(missing) = job.include_conda_file(folder)? {
            return Err(missing.into());
        }
        for local in job.local_paths(folder) {
            job.check_local_path(&local)?;
        }
        let upload = gather_files(&mut job, folder)?;
        let mut file = AssetFile::new(self.kind(), name, json!(job)["environment"].take());
        file.put.version = version;
        Ok(file.with_upload(upload))
    }

    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let AssetView { name, version, .. } = standard::send_and_print(name, file, format, client)?;
        note(format_args!("jobs name it as `environment: azureml:{name}:{version}`"));
        Ok(())
    }
}

impl AssetAction for EnvironmentBuildArgs {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        self.submit(format, global)
    }
}
