//! Files of online endpoints and their deployments. The server reads the same keys from JSON.

mod deployment;
mod example;
mod reading;
mod settings;

pub use deployment::{DeploymentSpec, ModelPlace};
pub use example::{EXAMPLE_FILE_BYTES, EXAMPLE_FILES, example_request};
pub use settings::{CollectorSpec, ProbeSpec, RequestLimits};

use std::collections::BTreeMap;
use std::path::Path;

use reading::{with_file, with_json, without_effect};
use serde_json::Value;

use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, MapSchema};
use crate::reader::source::SourceText;
use crate::reader::tree::parse_yaml;

const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "name",
        "description",
        "tags",
        "properties",
        "auth_mode",
        "traffic",
        "mirror_traffic",
        "compute",
        "identity",
        "location",
        "public_network_access",
        "tidegate",
    ],
    read_only: &["id", "kind", "provisioning_state", "scoring_uri", "openapi_uri", "owner"],
};
const OWN: MapSchema = MapSchema { known: &["allowed_origins"], read_only: &[] };

/// The share of traffic in percent, keyed by the name of a deployment.
pub type TrafficShares = BTreeMap<String, u32>;

/// An online endpoint.
#[derive(Debug, Clone)]
pub struct EndpointSpec {
    pub name: Option<String>,
    /// Whether callers may authenticate with a key of the endpoint, and not only with the token of a user.
    pub takes_keys: bool,
    /// The traffic shares of the deployments. `None` leaves them unchanged.
    pub traffic: Option<TrafficShares>,
    pub mirror_traffic: Option<TrafficShares>,
    /// The pool of the deployments that name none.
    pub compute: Option<String>,
    /// The origins of the web pages that may call the endpoint, in lower case. `*` means all.
    pub allowed_origins: Vec<String>,
    /// All keys, as they were written.
    pub keys: Value,
    pub warnings: Vec<SpecError>,
}

impl EndpointSpec {
    /// Reads an endpoint from the file at `path`.
    ///
    /// # Errors
    /// When the file cannot be read or is wrong.
    pub fn from_file(path: &Path) -> Result<EndpointSpec, SpecError> {
        with_file(path, EndpointSpec::read)
    }

    /// Reads an endpoint from JSON with the same keys as a file.
    ///
    /// # Errors
    /// As for a file.
    pub fn from_json(keys: &Value) -> Result<EndpointSpec, SpecError> {
        with_json(keys, EndpointSpec::read)
    }

    fn read(root: &Field<'_>) -> Result<EndpointSpec, SpecError> {
        let fields = root.read_map(&SCHEMA)?;
        // Both Azure token modes identify the caller, so both map to Tidegate's user tokens.
        let modes = [("key", true), ("aml_token", false), ("aad_token", false)];
        let takes_keys = fields.read("auth_mode", |field| field.parse_choice(&modes, str::to_lowercase))?;
        let unused = [
            ("identity", crate::diagnostics::ignored::NO_IDENTITY),
            ("location", "every controller serves the endpoint"),
        ];
        let mut warnings = without_effect(&fields, &unused);
        warnings.extend(reading::find_closed_network(
            &fields,
            "public_network_access",
            "an endpoint is reached wherever the controllers are; keep those in a private network, and remove this key",
        ));
        Ok(EndpointSpec {
            name: fields.text("name")?,
            takes_keys: takes_keys.unwrap_or(true),
            traffic: fields.read("traffic", |field| parse_shares(field, true))?,
            mirror_traffic: fields.read("mirror_traffic", |field| parse_shares(field, false))?,
            compute: fields.text("compute")?,
            allowed_origins: fields.read("tidegate", parse_allowed_origins)?.unwrap_or_default(),
            keys: root.node.to_json(),
            warnings,
        })
    }
}

fn parse_allowed_origins(own: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let fields = own.read_map(&OWN)?;
    let Some(origins) = fields.get("allowed_origins") else { return Ok(Vec::new()) };
    origins.list()?.iter().map(parse_origin).collect()
}

/// Parses an origin, and returns it in the form in which a browser sends it.
fn parse_origin(field: &Field<'_>) -> Result<String, SpecError> {
    let written = field.text()?.to_ascii_lowercase();
    let is_plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c))
    };
    match written.trim_end_matches('/').split_once("://") {
        Some((scheme, host)) if is_plain(scheme) && is_plain(host) => {
            let default_port = if scheme == "https" { ":443" } else { ":80" };
            Ok(format!("{scheme}://{}", host.trim_end_matches(default_port)))
        }
        _ if written == "*" => Ok(written),
        _ => Err(field.invalid("an origin without a path, such as https://chat.example.org, or `*` for all")),
    }
}

fn parse_shares(field: &Field<'_>, is_whole: bool) -> Result<TrafficShares, SpecError> {
    let mut all = TrafficShares::new();
    for (name, share) in field.entries()? {
        if !is_serving_name(name) {
            return Err(share.contradiction("no deployment can have this name"));
        }
        all.insert(name.to_owned(), share.integer(0, 100)? as u32);
    }
    all.retain(|_, share| *share > 0);
    match all.values().sum::<u32>() {
        sum if is_whole && sum != 0 && sum != 100 => Err(field.contradiction(format!(
            "the shares add up to {sum} percent, and must add up to 100, or all be 0"
        ))),
        _ => Ok(all),
    }
}

/// Returns `true` if `name` is valid for an endpoint or a deployment: up to 64 letters, digits, `-` and `_`, starting
/// with a letter or digit.
pub fn is_serving_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Parses the `text` of a conda file, such as that of an MLflow model, into JSON. Errors call the file `name`.
///
/// # Errors
/// When it is no map in YAML.
pub fn read_conda_text(name: &str, text: &str) -> Result<Value, SpecError> {
    let source = SourceText::new(name, text);
    Field::root(&parse_yaml(&source)?, &source).object().map(Value::Object)
}
