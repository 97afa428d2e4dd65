//! `tidegate drain` and `tidegate resume`.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::table::count;
use clap::Args;
use tidegate_api::Drain;
use tidegate_client::Client;

const EXAMPLES: &str = "\
No run starts until `tidegate resume`. Running runs end by themselves, and each node is released
when its runs have ended; runs can still be submitted, and wait. The drain also ends when the
server restarts or another controller begins to lead.

To keep the nodes, or to drain only a part: `tidegate pool drain`, `tidegate node drain`.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DrainArgs {
    /// Stop running runs now; they are queued again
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
