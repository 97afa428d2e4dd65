//! `tidegate sign-in check` tries the table `sign_in` of a file against its issuer.

use clap::Subcommand;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use tidegate_api::{Page, ProviderFinding, SIGN_IN_PATH};
use tidegate_commands::capacity::provider::print_findings;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_server::{IssuerFinding, IssuerVerdict, SignInSettings, check_issuer};

#[derive(Debug, Subcommand)]
pub(crate) enum SignInCommand {
    /// Check the issuer, client, scopes and redirect URIs of a configuration file
    Check {
        /// Configuration file of a controller or of `tidegate up`
        file: PathBuf,
    },
}

/// The `sign_in` table, read from either a controller's or a server's configuration file.
#[derive(Deserialize)]
struct SignInTable {
    sign_in: Option<SignInSettings>,
}

impl SignInCommand {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let SignInCommand::Check { file } = self;
        let view = |IssuerFinding { subject, verdict, text }| {
            let result = match verdict {
                IssuerVerdict::Passed => "ok",
                IssuerVerdict::Warning => "warning",
                IssuerVerdict::Failed => "failed",
            };
            ProviderFinding { subject: subject.to_owned(), result: result.to_owned(), text }
        };
        let found = check_issuer(read_settings(&file)?, SIGN_IN_PATH);
        print_findings(format, &Page::whole(found.into_iter().map(view).collect()))
    }
}

fn read_settings(file: &Path) -> Result<SignInSettings, CliError> {
    let invalid = |what: String| CliError::Usage(format!("{}: {what}", file.display()));
    let text = std::fs::File::open(file)
        .and_then(tidegate_os::text::read)
        .map_err(|error| invalid(error.to_string()))?;
    let table: SignInTable = toml::from_str(&text).map_err(|error| invalid(error.to_string()))?;
    let mut settings = table
        .sign_in
        .ok_or_else(|| invalid("it has no table [sign_in]; see docs/operate/sign-in.md".into()))?;
    let directory = file.parent().unwrap_or(Path::new(""));
    settings.client_secret_file = settings.client_secret_file.map(|secret| directory.join(secret));
    Ok(settings)
}
