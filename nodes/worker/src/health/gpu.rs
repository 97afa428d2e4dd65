//! Whether programs can use the machine's GPUs.

use std::{
    fs::OpenOptions,
    io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::fs::{Access, access};
use tidegate_os::command::{CommandResponseBody, run_with_timeout};

use crate::{
    gpus::GpuLimits,
    machine::{GpuList, gpu_files},
    threads::run_detached,
};

/// Time limit for `nvidia-smi`. Without a persistent driver it initialises every GPU first, which takes seconds.
const LIMIT: Duration = Duration::from_secs(15);
/// After an update, the files of the driver differ from the loaded one until the machine is started again.
const ADVICE: &str = "start the machine anew if its driver was updated";

#[derive(Debug, Clone)]
pub(super) struct GpuCheck {
    /// How many GPUs the machine must have.
    wanted: usize,
    /// Lists the GPUs.
    command: Vec<&'static str>,
    root: PathBuf,
    limits: GpuLimits,
}

impl GpuCheck {
    pub(super) fn new(wanted: usize, limits: GpuLimits) -> Self {
        Self { wanted, command: vec!["nvidia-smi", "-L"], root: "/".into(), limits }
    }

    pub(super) async fn check(self) -> Option<String> {
        if self.wanted == 0 {
            return None;
        }
        let checked = run_detached(move || self.find_problem()).await;
        checked.unwrap_or_else(|error| Some(format!("its GPUs cannot be checked: {error}")))
    }

    fn find_problem(&self) -> Option<String> {
        let mut files = self.limits.accelerator.iter().flat_map(|accelerator| &accelerator.files);
        if let Some(file) = files.find(|file| !Path::new(file).exists()) {
            return Some(format!("it lacks {file}, which is among the `files` of the pool's accelerator"));
        }
        let by_files = self.limits.list(None, &self.root);
        if !by_files.is_nvidia() {
            return self.incomplete(&by_files).or_else(|| self.try_access(&by_files));
        }
        let [program, arguments @ ..] = &self.command[..] else { return None };
        match run_with_timeout(Command::new(program).args(arguments), LIMIT) {
            Ok(CommandResponseBody { succeeded: true, text }) => {
                let listed = self.limits.list(Some(&text.unwrap_or_default()), &self.root);
                self.incomplete(&listed)
            }
            Ok(CommandResponseBody { succeeded: false, text }) => {
                let message = text.as_ref().and_then(|text| text.lines().next()).unwrap_or("no message");
                Some(format!("`nvidia-smi` fails ({message}); {ADVICE}"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.try_files(),
            Err(error) => {
                Some(format!("the GPU driver does not answer: `nvidia-smi` failed: {error}; {ADVICE}"))
            }
        }
    }

    /// Checks the permissions of the device files without opening them: some devices admit only one process, or reset when
    /// closed.
    fn try_access(&self, devices: &GpuList) -> Option<String> {
        let shared = devices.is_amd().then(|| self.root.join("dev/kfd"));
        devices.files().map(|(_, file)| file).chain(shared.as_deref()).find_map(|file| {
            let error = access(file, Access::READ_OK | Access::WRITE_OK).err()?;
            Some(format!(
                "{} cannot be used: {error}; check its driver, and that the agent's user is in its group",
                file.display()
            ))
        })
    }

    /// Opens the device files as a program would, on machines without `nvidia-smi`.
    fn try_files(&self) -> Option<String> {
        let files = gpu_files(&self.root);
        let open = |file: &Path| OpenOptions::new().read(true).write(true).open(file);
        let failed = files.iter().find_map(|file| open(file).err().map(|error| (file, error)));
        match failed {
            Some((file, error)) => Some(format!("the GPU {} cannot be opened: {error}", file.display())),
            None => self.too_few(files.len()),
        }
    }

    fn incomplete(&self, devices: &GpuList) -> Option<String> {
        let gone = |name: &str| {
            format!("its device {name} is gone; if that is to stay, stop its agents and join again")
        };
        devices.first_missing().map(gone).or_else(|| self.too_few(devices.count()))
    }

    fn too_few(&self, found: usize) -> Option<String> {
        let wanted = self.wanted;
        let what = self
            .limits
            .accelerator
            .as_ref()
            .map_or("GPUs".to_owned(), |accelerator| format!("devices of the kind {}", accelerator.kind));
        (found < wanted).then(|| format!("programs can use {found} of its {wanted} {what}; {ADVICE}"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_gpus_are_those_that_the_driver_lists() {
        let check = |script: &'static str| {
            GpuCheck {
                wanted: 2,
                command: vec!["sh", "-c", script],
                root: "/nonexistent".into(),
                limits: GpuLimits::default(),
            }
            .find_problem()
        };
        assert_eq!(check("echo GPU 0: A100; echo GPU 1: A100"), None);
        let one = check("echo GPU 0: A100").unwrap();
        assert!(one.starts_with("programs can use 1 of its 2 GPUs"), "{one}");
        let failed = check("echo 'Driver/library version mismatch'; exit 18").unwrap();
        assert!(failed.contains("(Driver/library version mismatch)") && failed.ends_with(ADVICE), "{failed}");
    }

    #[test]
    fn without_the_drivers_program_the_device_files_are_opened() {
        let root = tempfile::tempdir().unwrap();
        let check = |wanted| GpuCheck {
            wanted,
            command: vec!["/nonexistent"],
            root: root.path().into(),
            limits: GpuLimits::default(),
        };
        fs::create_dir(root.path().join("dev")).unwrap();
        fs::write(root.path().join("dev/nvidia0"), "").unwrap();
        fs::write(root.path().join("dev/nvidiactl"), "").unwrap();
        assert_eq!(check(1).find_problem(), None);
        assert!(check(2).find_problem().unwrap().starts_with("programs can use 1 of its 2 GPUs"));
        fs::create_dir(root.path().join("dev/nvidia1")).unwrap();
        let problem = check(2).find_problem().unwrap();
        assert!(problem.contains("dev/nvidia1 cannot be opened"), "{problem}");
    }
}
