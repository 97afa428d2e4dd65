//! `tidegate drain` and `tidegate resume`.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::table::count;
use clap::Args;
use tidegate_api::Drain;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Stop active runs now, and requeue them
    #[arg(long)]
    force: bool,
}

impl DrainArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let drain = client.drain(&Drain { force: self.force })?;
        let status = client.status()?;
        let runs = count(status.running_elements as usize, "run");
        let (nodes, machines) = (count(drain.nodes as usize, "node"), status.idle_machines);
        let kept = if machines > 0 {
            format!("; machines that joined stay ({machines} idle)")
        } else {
            String::new()
        };
        note(format_args!(
            "the server is drained: no run starts until `tidegate resume`; {runs} and {nodes} still have to end{kept}"
        ));
        format.print(&drain, |_| String::new())
    }
}

pub(crate) fn resume(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let drain = client.resume()?;
    note("runs start again");
    format.print(&drain, |_| String::new())
}
