//! `tidegate component`, whose files name code and other components.

use super::file::{AssetFile, folder_of, print_warnings};
use super::kind::KindCommands;
use super::standard;
use crate::convert::check_document;
use std::path::Path;
use tidegate_api::{AssetView, PutEffect};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_console::upload::gather_pipeline;
use tidegate_spec::{Converted, PipelineDocument, SpecError};
use tidegate_types::asset::{ComponentKind, KindType};

impl KindCommands for ComponentKind {
    /// Reads a component's file. The resulting definition includes the components that the file names by path, and has
    /// content addresses for its code.
    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let mut document = PipelineDocument::read_component(path)?;
        print_warnings(&[document.check_component()?, document.list_bare_durations()].concat());
        let upload = gather_pipeline(&mut document, folder_of(path))?;
        let keys = document.json.as_object().cloned().unwrap_or_default();
        Ok(AssetFile::from_keys(self.kind(), keys).with_upload(upload))
    }

    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let effect = client.dry_run_asset(self.kind(), name, &file.put)?.effect;
        let AssetView { name, version, .. } = standard::send_and_print(name, file, format, client)?;
        if effect == PutEffect::Unchanged {
            note(format_args!("component {name}:{version} is unchanged"));
        } else {
            note(format_args!("steps name it as `component: azureml:{name}:{version}`"));
        }
        Ok(())
    }

    fn table(&self, versions: &[AssetView]) -> String {
        let row = |component: &AssetView| {
            let [name, version, latest, added] = standard::row(component);
            [name, version, latest, added, component.author.clone().unwrap_or_default()]
        };
        table(["NAME", "VERSION", "LATEST", "ADDED", "AUTHOR"], versions.iter().map(row))
    }

    fn shows_time_added(&self) -> bool {
        true
    }

    fn collect_findings(
        &self,
        path: &Path,
        converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        check_document(path, converted)
    }
}
