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
        let nodes = count(drain.nodes as usize, "node");
        note(format_args!("the server is drained: no run starts until `tidegate resume`; {nodes} left"));
        format.print(&drain, |_| String::new())
    }
}

pub(crate) fn resume(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let drain = client.resume()?;
    note("runs start again");
    format.print(&drain, |_| String::new())
}
