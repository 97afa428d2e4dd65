//! `tidegate azureml env` prints the variables that point Azure ML's SDK at the cluster.

use anyhow::Context as _;
use clap::Subcommand;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};
use tidegate_client::{Client, user_folder};
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::private_file::write_private;
use tidegate_os::env_vars::{CURL_CA_BUNDLE, REQUESTS_CA_BUNDLE, XDG_CONFIG_HOME};
use tidegate_store::Digest;
use tidegate_types::action::quoted;

/// The paths of the system CA bundle on Debian, Red Hat, SUSE and macOS.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Subcommand)]
pub(crate) enum AzuremlCommand {
    /// Print the environment variables that point `azure-ai-ml` at this cluster
    Env,
}

impl AzuremlCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let authority = client.status()?.authority;
        let server = client.current_server();
        if !server.starts_with("https:") {
            return Err(CliError::Usage(format!(
                "Azure's SDK needs HTTPS, and {server} has plain HTTP; write `http.tls = true` into a file, and start the \
                 server with `tidegate up --config FILE`"
            )));
        }
        let mut variables = BTreeMap::from([("AZUREML_DEV_URL_MFE", server.to_owned())]);
        if let Some(authority) = authority {
            variables.insert(REQUESTS_CA_BUNDLE, bundle_with(&authority.certificate)?.display().to_string());
        }
        format
            .print(&variables, |all| all.iter().map(|(name, value)| format_assignment(name, value)).collect())
    }
}

/// Returns the line that sets a variable: in PowerShell on Windows, and elsewhere in a POSIX shell.
fn format_assignment(name: &str, value: &str) -> String {
    if cfg!(windows) {
        format!("$env:{name} = '{}'\n", value.replace('\'', "''"))
    } else {
        format!("export {name}={}\n", quoted(value))
    }
}

/// Writes a CA bundle with the cluster's `certificate` and the CAs that are trusted now, and returns its path. The
/// other CAs are included because pip and other programs read the same variable.
fn bundle_with(certificate: &str) -> anyhow::Result<PathBuf> {
    let named = [REQUESTS_CA_BUNDLE, CURL_CA_BUNDLE].into_iter().filter_map(env::var_os).map(PathBuf::from);
    let mut bundle = match named.chain(SYSTEM_BUNDLES.map(PathBuf::from)).find(|path| path.is_file()) {
        Some(path) => fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?,
        None => String::new(),
    };
    if !bundle.contains(certificate) {
        bundle = format!("{bundle}\n{certificate}");
    }
    let folder = user_folder(XDG_CONFIG_HOME, ".config")?.join("ca-bundles");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let path = folder.join(format!("{:.23}.pem", Digest::of(bundle.as_bytes()).to_string()));
    write_private(&path, bundle.as_bytes()).map(|()| path)
}
