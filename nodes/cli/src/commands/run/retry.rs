//! `tidegate run retry` queues ended elements again.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use clap::Args;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub(crate) struct RunRetryArgs {
    /// Name of the run
    pub(super) name: String,
    /// Index of one element of an array [default: all elements]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
}

impl RunRetryArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let touched = client.retry_run(&self.name, self.element)?;
        match touched.elements {
            1 => note(format_args!("run {} is queued again", self.name)),
            many => note(format_args!("{many} elements of run {} are queued again", self.name)),
        }
        format.print(&touched, |_| String::new())
    }
}
