//! Reads a batch script as bytes. One that cannot be a job's command, because it is too long or not UTF-8, is uploaded as an input.

use crate::source::read_stdin_bytes;
use anyhow::Context;
use serde_json::json;
use std::path::Path;
use tempfile::TempDir;
use tidegate_console::error::CliError;
use tidegate_spec::{Converted, FILE_LIMIT, read_small_file};

/// The longest script that is part of its job. A whole job may have 64 KiB.
const MAX_COMMAND_BYTES: usize = 60 << 10;
const INPUT: &str = "slurm_script";

pub(super) struct ScriptText {
    /// The text from which options are read. Bytes that are not UTF-8 are replaced.
    pub(super) text: String,
    /// The exact bytes, if the script cannot be a command.
    bytes: Option<Vec<u8>>,
}

impl ScriptText {
    pub(super) fn read_file(path: &Path) -> Result<ScriptText, CliError> {
        ScriptText::from_bytes(read_small_file(path)?)
    }

    pub(super) fn read_stdin() -> Result<ScriptText, CliError> {
        ScriptText::from_bytes(read_stdin_bytes()?)
    }

    pub(super) fn from_bytes(bytes: Vec<u8>) -> Result<ScriptText, CliError> {
        if bytes.len() as u64 > FILE_LIMIT {
            return Err(CliError::Usage(format!(
                "a script can have up to {FILE_LIMIT} bytes; move its commands into a file that it calls"
            )));
        }
        if bytes.contains(&0) {
            return Err(CliError::Usage(
                "the script is not text, or is UTF-16; save it as UTF-8, or use --wrap to run a program"
                    .to_owned(),
            ));
        }
        if bytes.starts_with("\u{feff}".as_bytes()) {
            return Err(CliError::Usage(
                "the script starts with a byte order mark, which hides its `#!` line; save it as UTF-8 without BOM".to_owned(),
            ));
        }

        let text = String::from_utf8_lossy(&bytes).into_owned();
        let is_utf8 = text.as_bytes() == bytes;
        Ok(ScriptText { bytes: (!is_utf8 || bytes.len() > MAX_COMMAND_BYTES).then_some(bytes), text })
    }

    /// Replaces the command of `script` with an input, if the script cannot be a command. The returned directory has the
    /// input's file, and must be kept until that is uploaded.
    pub(super) fn move_to_input(&self, script: &mut Converted) -> Result<Option<TempDir>, CliError> {
        let Some(bytes) = &self.bytes else { return Ok(None) };
        script.keys["command"] = json!(format!("#!/bin/sh\n# The script is the input {INPUT}.\n"));
        if script.keys.to_string().contains(char::REPLACEMENT_CHARACTER) {
            return Err(CliError::Usage(
                "the value of an `#SBATCH` option is not UTF-8; save the script as UTF-8".to_owned(),
            ));
        }
        let directory = tempfile::tempdir().context("cannot create a temporary directory for the script")?;
        let path = directory.path().join(INPUT);
        std::fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        script.keys["inputs"][INPUT] = json!({"type": "uri_file", "path": path.display().to_string()});
        script.keys["tidegate"]["slurm"]["script_input"] = json!(INPUT);
        Ok(Some(directory))
    }
}
