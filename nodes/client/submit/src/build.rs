//! `tidegate environment build` submits a run whose only purpose is to make nodes build the environment.

use super::{JobSource, SubmitArgs};
use clap::Args;
use tidegate_api::friendly_name;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::recorded::BUILD_AGAIN;

#[derive(Debug, Args)]
pub struct EnvironmentBuildArgs {
    /// Registered environment, or a file such as `requirements.txt`, `pyproject.toml` or a conda file
    #[arg(value_name = "NAME[:VERSION]|FILE")]
    environment: String,
    /// Pool to build in [default: the default pool]
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Number of nodes to build on
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    nodes: u32,
    /// Rebuild with the newest matching package versions; active runs are not affected
    #[arg(long)]
    again: bool,
    /// Wait until the environment is ready; this is the default
    #[arg(long)]
    wait: bool,
}

impl EnvironmentBuildArgs {
    pub fn submit(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let name = format!("build-{}", friendly_name());
        let pool = self.pool.map(|pool| format!("compute=azureml:{pool}"));
        let nodes = (self.nodes > 1).then(|| format!("resources.instance_count={}", self.nodes));
        let again = self.again.then(|| format!("properties.{BUILD_AGAIN}=yes"));
        let submit = SubmitArgs {
            name: Some(name.clone()),
            environment: Some(self.environment),
            set: pool.into_iter().chain(nodes).chain(again).collect(),
            stream: format == OutputFormat::Table,
            wait: format != OutputFormat::Table,
            ..SubmitArgs::default()
        };
        submit.submit(Some(JobSource::Build), format, global)?;
        let run = global.client()?.run(&name, None)?;
        let made = run.attempts.last().and_then(|attempt| attempt.environment.as_deref());
        note(format_args!("the environment is ready: {}", made.unwrap_or_default()));
        Ok(())
    }
}
