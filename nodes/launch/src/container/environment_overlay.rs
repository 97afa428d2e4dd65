//! Lays a writable layer on a run's Python or conda environment, at its own path. What the run installs or deletes there is its
//! own, whichever program does it.

use std::{
    fs, io,
    os::unix::fs::chown,
    path::{Path, PathBuf},
};

use rustix::{
    mount::{MountFlags, MountPropagationFlags, OpenTreeFlags, mount, mount_change},
    process::{geteuid, parent_process_death_signal, set_parent_process_death_signal},
    thread::{UnshareFlags, unshare_unsafe},
};

use super::{
    host_part::{HostPart, attach_mount, open_mount},
    launcher::{RefusedStep, step_context},
    layers,
    plan::{CheckpointMount, ContainerPlan},
};

/// Whether runs without an image can have an overlay. Tries one in a new folder `scratch`, which the caller deletes.
///
/// This needs root. Other users would need a user namespace, in which `sudo`, `fusermount` and `ssh` stop working.
pub fn can_overlay(scratch: &Path) -> bool {
    let attempt = || {
        let plan = ContainerPlan { changes: scratch.to_owned(), ..ContainerPlan::default() };
        fs::create_dir_all(scratch.join("lower/package/module"))?;
        unshare_mounts()?;
        // Installers replace whole folders, which overlays do not support on every file system.
        let package = lay(&plan, &scratch.join("lower"))?.join("package");
        fs::remove_dir_all(&package).and_then(|()| fs::create_dir(&package))
    };
    // The mounts end with their thread.
    geteuid().is_root() && std::thread::scope(|scope| matches!(scope.spawn(attempt).join(), Ok(Ok(()))))
}

/// Moves this process onto the mounts of a run without an image.
pub(super) fn enter_on_host(plan: &ContainerPlan) -> Result<(), RefusedStep> {
    let death = parent_process_death_signal().map_err(step_context("read its own settings"))?;
    let unshared = if geteuid().is_root() { unshare_mounts() } else { layers::make_namespaces() };
    unshared.map_err(step_context("make a file system for the run alone"))?;
    if let Some(checkpoint) = &plan.checkpoint {
        mount_checkpoint(checkpoint).map_err(step_context("mount the checkpoint directory"))?;
    }
    if let Some(environment) = &plan.environment {
        let attach = |both: PathBuf| attach_mount(&open_mount(&both, OpenTreeFlags::empty())?, environment);
        lay(plan, environment)
            .and_then(attach)
            .map_err(step_context("make a writable layer on the environment"))?;
    }
    if let Some(user) = &plan.user {
        user.become_it().map_err(step_context("take the rights of the run's user"))?;
    }
    // Changing the user has cleared the parent-death signal.
    set_parent_process_death_signal(death).map_err(step_context("restore its own settings"))?;
    std::env::set_current_dir(&plan.work).map_err(step_context("enter the working directory"))
}

/// Mounts the checkpoint directory on a tmpfs that covers the path's parent. Another attempt may own the path on the host,
/// and a mount on it would move when that directory is renamed.
fn mount_checkpoint(CheckpointMount { directory, path }: &CheckpointMount) -> io::Result<()> {
    let part = HostPart::open(directory, path)?;
    mount("tmpfs", path.parent().unwrap_or(path), "tmpfs", MountFlags::empty(), Some(c"mode=755,size=1m"))?;
    part.attach()
}

/// The environment with its layer, for a container.
pub(super) fn open_host_part(plan: &ContainerPlan) -> io::Result<Option<HostPart>> {
    plan.environment
        .as_ref()
        .map(|environment| HostPart::open(&lay(plan, environment)?, environment))
        .transpose()
}

/// Enters a mount namespace that still receives the host's later mounts, such as automounted home folders.
fn unshare_mounts() -> io::Result<()> {
    // SAFETY: the descriptors stay shared.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
    Ok(mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::DOWNSTREAM)?)
}

/// Returns the folder with the environment and its layer. The run's user owns the environment, so no ids are swapped.
fn lay(plan: &ContainerPlan, environment: &Path) -> io::Result<PathBuf> {
    let root = environment.to_owned();
    let changes = plan.changes.join("environment");
    let both = layers::make_root(&ContainerPlan { root, changes, ..ContainerPlan::default() })?;
    plan.user.as_ref().map_or(Ok(()), |user| chown(&both, Some(user.user), Some(user.group)))?;
    Ok(both)
}
