//! The trait that holds everything in the command line that differs between kinds of asset.

use super::file::AssetFile;
use super::standard::{self, NamedVersion};
use super::subcommands::ParsedAction;
use clap::{ArgMatches, Command};
use serde_json::Value;
use std::path::Path;
use tidegate_api::{AssetPut, AssetView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::table;
use tidegate_spec::{Converted, SpecError, read_keys};
use tidegate_types::asset::KindType;

/// The subcommands of one kind of asset. The default methods provide `apply`, `list`, `show` and `delete`, and send the
/// keys of an asset's file to the server unchanged.
pub(crate) trait KindCommands: KindType {
    /// Returns the clap definition of `tidegate KIND` with its subcommands.
    fn command(&self) -> Command {
        standard::command(self.kind())
    }

    /// Parses a subcommand that the kind adds or replaces. Returns `None` to leave it to the standard subcommand of
    /// that name.
    fn parse_own(&self, _matches: &ArgMatches) -> Option<ParsedAction> {
        None
    }

    /// Returns `true` if output names an asset of this kind as `NAME:VERSION`.
    fn shows_versions(&self) -> bool {
        !self.kind().properties().keeps_one_version
    }

    // Methods for reading and sending files, shared by all commands.

    /// Reads a file, and gathers the local content that it names. This needs no server.
    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        Ok(AssetFile::from_keys(self.kind(), read_keys(path)?))
    }

    /// Replaces the credentials in a definition by names of secrets, and returns these names with their values.
    fn take_secrets(&self, _name: &str, _definition: &mut Value) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns `true` if the server shares the personal secrets that an asset of this kind names.
    fn shares_secrets(&self) -> bool {
        false
    }

    /// Stores a version, once the server has its content and its secrets.
    fn put(&self, name: &str, wanted: &AssetPut, client: &Client) -> Result<AssetView, CliError> {
        Ok(client.put_asset(self.kind(), name, wanted)?)
    }

    // Methods that implement the standard subcommands.

    /// Sends the file of `apply`, and prints the result.
    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        standard::send_and_print(name, file, format, client)?;
        Ok(())
    }

    /// Formats `versions` as the table that `list` prints for people.
    fn table(&self, versions: &[AssetView]) -> String {
        table(["NAME", "VERSION", "LATEST", "ADDED"], versions.iter().map(standard::row))
    }

    /// Adds what `show` prints in every format beyond the stored version.
    fn add_details(&self, _asset: &mut AssetView, _client: &Client) -> Result<(), CliError> {
        Ok(())
    }

    /// Prints the result of `show` for people.
    fn show(&self, asset: AssetView, _client: &Client) -> Result<(), CliError> {
        standard::print_as_file(self.kind(), &asset)
    }

    /// Returns `true` if `show` prints when the version was added.
    fn shows_time_added(&self) -> bool {
        false
    }

    /// Deletes what the arguments of `delete` name, and prints the result.
    fn delete(&self, assets: &[NamedVersion], format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let versions = standard::require_versions(self.kind(), assets)?;
        format.delete_each_resolved(&versions, Some(client), |(name, version)| {
            standard::delete_version(self.kind(), name, version, client)
        })
    }

    // Methods for commands that accept files of any kind.

    /// Returns `true` if a pool may name an asset of this kind, so that `tidegate apply` must apply it before pools.
    fn is_used_by_pools(&self) -> bool {
        false
    }

    /// Returns the next step that `tidegate apply` suggests after it has changed an asset of this kind, if any.
    fn next_step(&self, _name: &str) -> Option<String> {
        None
    }

    /// Returns what would be refused or have no effect in a file, as far as that can be found without a server. Used by
    /// `tidegate convert`, where an error ends the command, whereas findings are printed with the file.
    fn collect_findings(
        &self,
        _path: &Path,
        _converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        Ok(Vec::new())
    }

    /// Returns the body of Azure ML's REST request for a file, for `tidegate spec`. Returns `None` to leave the file to
    /// the reader of jobs and pools.
    fn rest_body(&self, _path: &Path) -> Result<Option<Value>, SpecError> {
        Ok(None)
    }
}
