//! Keeps what a run installs private to it by an overlay, and installs the package of its project before its command.

use std::path::Path;

use tidegate_keeper::protocol::{StartRequest, ToKeeper};
use tidegate_launch::container::{ContainerPlan, hold_variables};
use tidegate_os::{search_path::shell_program, unix_user::UnixAccount};
use tidegate_types::message::End;

use super::{
    Preparer,
    container::container_files,
    contents::{FolderFailure, folder_failure},
};
use crate::{checkpoint::CheckpointPlace, environments::ChosenEnvironment, folder::AttemptFolder};

impl Preparer {
    /// Puts the launcher in front of a command on the host, if its environment gets an overlay or its checkpoint directory a mount.
    pub(super) fn with_mounts(
        &self,
        order: ToKeeper,
        chosen: &ChosenEnvironment,
        folder: &AttemptFolder,
        account: Option<&UnixAccount>,
        checkpoint: &CheckpointPlace,
    ) -> Result<ToKeeper, FolderFailure> {
        let environment = self.environments.overlaid(chosen, account);
        let needs_launcher = chosen.image.is_none() && (environment.is_some() || checkpoint.mount.is_some());
        let mut start = match order {
            ToKeeper::Start(start) | ToKeeper::StartAs(_, start) if needs_launcher => start,
            order => return Ok(order),
        };
        let files = container_files(folder);
        let plan = files.write_plan(&ContainerPlan {
            changes: files.changes(),
            files: folder.files().to_owned(),
            environment: environment.map(Path::to_owned),
            checkpoint: checkpoint.mount.clone(),
            work: folder.work(),
            user: account.map(|account| account.rights.clone()),
            command: start.argv,
            ..ContainerPlan::default()
        });
        let plan = plan.map_err(|error| folder_failure(folder.root(), &error))?;
        start.argv = [&self.node.programs().join("tidegate"), Path::new("contained"), &plan]
            .map(|arg: &Path| arg.display().to_string())
            .into();
        hold_variables(&mut start.env);
        Ok(ToKeeper::Start(start))
    }
}

/// Puts the installation of the project's own package in front of the command. Returns a note if the run's code does not have it.
pub(super) fn add_own_package(
    start: &mut StartRequest,
    chosen: &ChosenEnvironment,
    folder: &AttemptFolder,
) -> Result<Option<String>, End> {
    let (Some(package), Some(venv)) = (&chosen.own_package, chosen.layer.as_ref().or(chosen.venv.as_ref()))
    else {
        return Ok(None);
    };
    let Some(project) = package.find_in(&folder.work()) else {
        let name = &package.name;
        return Ok(Some(format!(
            "the package {name} is not installed, since its pyproject.toml is not in the job's `code`"
        )));
    };
    let shell = chosen.image.as_ref().map_or(Ok(shell_program()), |image| image.find_shell())?;
    let (args, (name, value)) = package.installer(shell, &project, venv);
    start.argv.splice(..0, args);
    start.env.set(&name, value);
    Ok(None)
}
