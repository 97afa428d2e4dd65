//! The Python client imports a store of MLflow, and gives data frames and models.

use std::process::Command;

use anyhow::Result;
use tidegate_tests::{CommandResult, tidegate_binary, tool_in};

#[test]
fn python_imports_an_mlflow_store_once_and_reads_it_as_data_frames() -> Result<()> {
    for client in super::CLIENTS {
        let Some(python) =
            tool_in(client, "python_imports_an_mlflow_store_once_and_reads_it_as_data_frames", "python")?
        else {
            return Ok(());
        };
        let work = tempfile::tempdir()?;
        let repository = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let mut command = Command::new(python);
        command
            .current_dir(work.path())
            .args(["-B", &format!("{repository}/tests/stories/clients/mlflow/import.py")]);
        command.env("PYTHONPATH", format!("{repository}/python")).env("HOME", work.path());
        command.env("TIDEGATE_BIN", tidegate_binary()?).env("MLFLOW_DISABLE_TELEMETRY", "true");
        CommandResult::run(&mut command)?.succeeded()?;
    }
    Ok(())
}
