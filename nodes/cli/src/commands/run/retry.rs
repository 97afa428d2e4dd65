//! `tidegate run retry` queues ended elements again.

use crate::client::{Client, segment};
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use clap::Args;
use serde_json::json;
use tidegate_api::Touched;

#[derive(Debug, Args)]
pub(crate) struct RunRetryArgs {
    /// Name of the run
    name: String,
    /// Index of one element of an array [default: all elements]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
}

impl RunRetryArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let query: Vec<_> =
            self.element.map(|element| ("element", element.to_string())).into_iter().collect();
        let touched: Touched =
            client.post(&format!("/runs/{}/retry", segment(&self.name)), &query, &json!({}))?;
        match touched.elements {
            1 => note(format_args!("run {} is queued again", self.name)),
            many => note(format_args!("{many} elements of run {} are queued again", self.name)),
        }
        format.print(&touched, |_| String::new())
    }
}
