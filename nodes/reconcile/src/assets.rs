//! Makes versions of assets from the files of runs and datastores.

pub mod data;
pub mod models;
pub mod owners;

use crate::error::{ReconcileResult, internal};
use tidegate_scheduler::Outcome;
use tidegate_scheduler::asset::AssetKey;
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand};

pub fn command(asset: AssetKey, change: AssetChange) -> ClientCommand {
    ClientCommand::Asset(Box::new(AssetCommand::new(asset, change)))
}

/// The version that has the definition, and whether it existed.
pub fn to_added_version(outcome: Outcome) -> ReconcileResult<(String, bool)> {
    match outcome {
        Outcome::Asset { version, known } | Outcome::Environment { version, known } => Ok((version, known)),
        _ => Err(internal("the core gave no version")),
    }
}
