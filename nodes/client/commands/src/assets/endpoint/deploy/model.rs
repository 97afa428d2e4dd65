//! Interprets the first argument of `tidegate deploy`, which names a model or an endpoint.

use super::if_found;
use serde_json::Value;
use std::path::Path;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::ModelReference;
use tidegate_types::asset::{AssetKind, LATEST};

pub(super) struct TypedModel {
    name: String,
    /// The model as a deployment file names it.
    pub(super) reference: String,
    /// Whether the argument is a name without a version, and so may be only the name of the endpoint.
    is_bare: bool,
}

impl TypedModel {
    pub(super) fn read(typed: &str) -> Result<TypedModel, CliError> {
        let local = Path::new(typed);
        if local.exists() || typed.starts_with(['.', '/']) {
            let path = local
                .canonicalize()
                .map_err(|error| CliError::Usage(format!("the model `{typed}` cannot be read: {error}")))?;
            if !typed.contains(['.', '/']) {
                note(format_args!("the model is ./{typed}; a registered one is named as {typed}@latest"));
            }
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            return Ok(TypedModel { name, reference: format!("file:{}", path.display()), is_bare: false });
        }
        let is_bare = !typed.contains([':', '@']);
        if is_bare && typed.contains('/') {
            return Err(CliError::Usage(format!(
                "there is no file or directory `{typed}`; if the server downloads this model, name it in the command: `tidegate deploy NAME -- COMMAND`"
            )));
        }
        let reference = if typed.starts_with("azureml:") || typed.contains(":/") {
            typed.to_owned()
        } else {
            format!("azureml:{typed}{}", if is_bare { "@latest" } else { "" })
        };
        let name = ModelReference::parse(&reference).map_or_else(|| "model".to_owned(), |parsed| parsed.name);
        Ok(TypedModel { name, reference, is_bare: is_bare && !typed.contains('.') })
    }

    pub(super) fn endpoint_name(&self) -> String {
        let plain = self.name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
        plain.take(64).collect()
    }

    /// Returns the model to deploy, or `None` if the name is only that of the endpoint. `before` is the deployment's
    /// current definition, and `only_adjusts` is whether the command line changes its settings but names no script or
    /// command.
    pub(super) fn or_endpoint(
        self,
        before: Option<&Value>,
        only_adjusts: bool,
        client: &Client,
    ) -> Result<Option<String>, CliError> {
        let name = &self.name;
        if !self.is_bare {
            return Ok(Some(self.reference));
        }
        if if_found(client.asset(AssetKind::MODEL, name, LATEST))?.is_none() {
            if before.is_none() {
                note(format_args!("{name} is no registered model, so the server gets none from Tidegate"));
            }
            return Ok(None);
        }
        // A command that only changes settings, such as the scale, must not replace a pinned model version or an
        // uploaded model.
        if only_adjusts && before.is_some_and(|keys| keys["model"] != self.reference.as_str()) {
            note(format_args!(
                "the model stays as it is; `tidegate deploy {name}@latest` takes the latest version"
            ));
            return Ok(None);
        }
        Ok(Some(self.reference))
    }
}
