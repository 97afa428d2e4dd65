//! The options that choose the part of a run in which a command is started.

use super::EnteredRun;
use crate::array_index::resolve_element;
use crate::error::CliError;
use crate::log::find_rank_instance;
use clap::Args;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub struct PartOptions {
    /// Index of the array element or instance [default: the first]
    #[arg(long, value_name = "N", alias = "instance")]
    element: Option<u32>,
    /// Select the instance that runs this rank
    #[arg(long, value_name = "N", conflicts_with = "element")]
    rank: Option<u32>,
}

impl PartOptions {
    pub fn of<'a>(&self, client: &Client, name: &'a str) -> Result<EnteredRun<'a>, CliError> {
        let element = match self.rank {
            Some(rank) => Some(find_rank_instance(client, name, rank)?.0),
            None => resolve_element(client, name, self.element)?,
        };
        Ok(EnteredRun { name, element })
    }

    /// Returns the selected part as users refer to it: the index of an element, or the number of an instance. Returns
    /// `None` if no option selects one.
    pub fn index(&self, client: &Client, name: &str) -> Result<Option<u32>, CliError> {
        Ok(if self.rank.is_some() { self.of(client, name)?.element } else { self.element })
    }
}
