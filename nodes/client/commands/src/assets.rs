//! `tidegate KIND ...` for every kind of asset. Each kind implements [`KindCommands`], and other code calls only that trait.

mod batch;
mod component;
pub(crate) mod data;
mod datastore;
pub(crate) mod endpoint;
mod environment;
mod file;
mod kind;
pub(crate) mod model;
mod schedule;
mod standard;
mod subcommands;
mod webhook;

pub(crate) use file::AssetFile;
pub(crate) use subcommands::AssetSubcommand;

use kind::KindCommands;
use tidegate_spec::FileKind;
use tidegate_types::asset::AssetKind;

/// The commands of all kinds of assets, in the order of the core's table. A kind that needs nothing special is an empty
/// `impl` in this file.
const KINDS: &[&dyn KindCommands] = &tidegate_types::every_asset_kind!();

pub(crate) fn commands_of(kind: AssetKind) -> &'static dyn KindCommands {
    KINDS[kind.position()]
}

pub(crate) fn kind_named(name: &str) -> Option<&'static dyn KindCommands> {
    KINDS.iter().copied().find(|commands| commands.kind().name == name)
}

/// Returns the commands for the kind of asset that a file defines, or `None` if it defines no asset.
pub(crate) fn kind_of_file(file: &FileKind) -> Option<&'static dyn KindCommands> {
    match file {
        FileKind::Other(name) => kind_named(name),
        FileKind::Job | FileKind::Pool => None,
    }
}
