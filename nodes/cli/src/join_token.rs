//! Reads join tokens from the command line.

use anyhow::Context as _;
use std::io::Read;
use tidegate_api::JoinTokenText;
use tidegate_console::error::CliError;

/// The maximum number of bytes that are read from standard input. Longer input cannot be a token.
const MAX_BYTES: u64 = 1 << 20;

/// Decodes the join token in `argument`. For `-`, reads the token from standard input, where other users cannot see it.
pub(crate) fn read(argument: &str) -> Result<JoinTokenText, CliError> {
    let text = match argument {
        "-" => {
            let mut text = String::new();
            let read = std::io::stdin().lock().take(MAX_BYTES).read_to_string(&mut text);
            read.context("cannot read the token from standard input")?;
            text
        }
        text => text.to_owned(),
    };
    JoinTokenText::decode(&text).map_err(|error| CliError::Usage(error.to_string()))
}
