//! Records the directory from which a job's code is uploaded, if the job's environment has editable packages in it. The
//! node then makes them resolve to the run's copy.

use super::code_upload::find_code_directory;
use serde_json::Value;
use std::path::Path;
use tidegate_spec::recorded::CHECKOUT;
use tidegate_spec::{CommandJob, DataPath, EnvironmentRef};

/// Returns the real path of `code`, if `environment` is on this machine and has an editable package there.
#[cfg(target_os = "linux")]
pub(crate) fn find_checkout(environment: &EnvironmentRef, code: &Path) -> Option<String> {
    let path = environment.existing_path().filter(|path| path.exists())?;
    let checkout = code.canonicalize().ok()?;
    let packages = tidegate_store::PythonEnvironment::read(path).inspect_err(|error| {
        tidegate_console::output::note(format_args!(
            "warning: editable packages are imported from your own directory, because {error}"
        ));
    });
    packages.ok()?.has_editable_in(&checkout).then(|| checkout.display().to_string())
}

/// No node uses an environment of another system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn find_checkout(_: &EnvironmentRef, _: &Path) -> Option<String> {
    None
}

pub(crate) fn record_checkout(job: &mut CommandJob, folder: &Path) {
    // A batch script's working directory is saved with its checkpoints, and must not gain files that the upload omits.
    let code = find_code_directory(job, folder).filter(|_| job.tidegate.slurm.is_none());
    if let Some(checkout) = code.and_then(|code| find_checkout(&job.environment, &code)) {
        job.checkout = Some(checkout);
    }
}

/// Records the checkouts of a sweep, or of all steps of a pipeline.
pub(crate) fn record_checkouts(step: &mut Value, folder: &Path) {
    let find = |key: &str| {
        [&*step, &step["component"], &step["trial"]].into_iter().find_map(|map| map.get(key))?.as_str()
    };
    if let Some(environment) =
        find("environment").map(|written| EnvironmentRef::Reference(written.to_owned()))
        && let Some(code) = find("code").and_then(|code| DataPath::parse(code).resolve(folder))
        && let Some(checkout) = find_checkout(&environment, &code)
        && (step["properties"].is_null() || step["properties"].is_object())
    {
        step["properties"][CHECKOUT] = checkout.into();
    }
    for pointer in ["/jobs", "/component/jobs"] {
        let inner = step.pointer_mut(pointer).and_then(Value::as_object_mut);
        inner
            .into_iter()
            .flat_map(|steps| steps.values_mut())
            .for_each(|inner| record_checkouts(inner, folder));
    }
}
