//! Puts together a run's directory from the files that it has written and deleted, and its checkpoint.

use super::RunDownloadArgs;
use super::outputs::{DownloadOutput, DownloadPlan, OutputSelection};
use std::path::Path;
use tidegate_api::{RunDetails, WorkdirView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::run_files::{check_deletions, stays_inside};

/// The outputs of one element, or of a whole run.
pub(super) struct ElementOutputs<'a> {
    pub(super) wanted: OutputSelection<'a>,
    /// The wanted outputs, and the checkpoint.
    pub(super) selected: Vec<DownloadOutput>,
    pub(super) view: Option<WorkdirView>,
    /// The folder that stands for the working directory.
    pub(super) place: &'a Path,
}

pub(super) fn parse_checkpoint_dir(text: &str) -> Result<String, InvalidArgument> {
    let path = text.trim_start_matches("./").trim_end_matches('/');
    if stays_inside(path) {
        Ok(path.to_owned())
    } else {
        Err(InvalidArgument::Expected(
            "a path below the target directory, such as checkpoints; `--out` chooses that",
        ))
    }
}

impl RunDownloadArgs {
    /// Returns the outputs to download, with the checkpoint at its path if it is one of them. Adds the run's deletions to
    /// `plan`.
    pub(super) fn arrange(
        &self,
        client: &Client,
        run: &RunDetails,
        outputs: ElementOutputs<'_>,
        plan: &mut DownloadPlan,
    ) -> Result<Vec<DownloadOutput>, CliError> {
        let ElementOutputs { wanted, mut selected, view, place } = outputs;
        let name = &run.summary.name;
        let is_default =
            matches!(wanted, OutputSelection::Default | OutputSelection::All) && self.attempt.is_none();
        let is_one_instance = run.gang.is_some() && self.element.is_some() && !self.workdir;
        let is_whole = is_default && view.is_some() && !is_one_instance;
        if !self.checkpoint && !is_whole {
            if is_default && view.is_none() && selected.iter().any(|output| output.is_checkpoint) {
                let option = client.workspace_option();
                let text = format!(
                    "`tidegate run download {name} --checkpoint{option}` fetches the files of this session"
                );
                plan.note_once(name, "session", Some(text));
            }
            selected.retain(|output| !output.is_checkpoint);
        }

        let in_project =
            view.as_ref().and_then(|view| view.checkpoint_dir.as_deref()).filter(|path| stays_inside(path));
        let checkpoint_path = self.checkpoint_dir.as_deref().or(in_project);
        let has_checkpoint = selected.iter().any(|output| output.is_checkpoint);
        for output in &mut selected {
            if output.is_written() {
                output.record = view.as_ref().and_then(|view| view.record.clone());
                if has_checkpoint {
                    output.superseded = checkpoint_path.map(str::to_owned);
                }
            } else if output.is_checkpoint
                && let Some(path) = checkpoint_path
            {
                output.place = place.join(path);
                output.is_in_project = true;
            }
        }

        if is_default
            && self.update
            && let Some(view) = view
        {
            check_deletions(name, &view)?;
            plan.deletions.push((place.to_owned(), view.deleted));
        }
        Ok(selected)
    }
}
