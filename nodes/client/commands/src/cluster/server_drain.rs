//! `tidegate drain` drains the whole cluster, and `tidegate resume` ends the drain.

use clap::Args;
use tidegate_api::{Drain, DrainEnd};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::count;

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Stop active runs now, and requeue them
    #[arg(long)]
    force: bool,
    /// Stay drained after a restart of the server, or of all controllers
    #[arg(long)]
    persist: bool,
}

impl DrainArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let until = if self.persist { DrainEnd::Resume } else { DrainEnd::Restart };
        let drain = client.drain(&Drain { force: self.force, until: Some(until) })?;
        let status = client.status()?;
        let runs = count(status.running_elements as usize, "run");
        let nodes = count(drain.nodes as usize, "node");
        let machines = status.idle_machines;
        let kept = if machines > 0 {
            format!("; machines that joined stay ({machines} idle)")
        } else {
            String::new()
        };
        let or_restart = if status.drain_persists { "" } else { " or a restart" };
        note(format_args!(
            "the server is drained: no run starts until `tidegate resume`{or_restart}; {runs} and {nodes} still have to end{kept}"
        ));
        format.print(&drain, |_| String::new())
    }
}

pub(crate) fn resume(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let drain = client.resume()?;
    note("runs start again");
    format.print(&drain, |_| String::new())
}
