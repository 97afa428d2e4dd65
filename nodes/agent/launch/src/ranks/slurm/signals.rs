//! Delivers the signal of `scancel --signal` on one node.

use std::io;

use tidegate_os::procfs::{add_descendants, list_processes, read_text};

use super::{SlurmAllocation, SlurmError, time_limit::send_signal};
use crate::ranks::RankEnd;

/// Signals the tasks of all steps if `target` is `steps`, the script if it is `batch`, and both with the script's other
/// processes if it is `full`.
pub(super) fn send(job: &SlurmAllocation, number: &str, target: &str) -> Result<RankEnd, SlurmError> {
    let number = number.parse().map_err(io::Error::other)?;
    let all = list_processes()?;
    let list_children = |parent: i32| all.iter().filter(move |one| one.parent == parent).map(|one| one.pid);
    let mut receivers = Vec::new();
    for child in list_children(job.launcher.cast_signed()) {
        // A launcher's children are the script and the supervisors of tasks.
        if target != "steps" && job.plan.instance == 0 && !is_part(child, "task") {
            // Launchers of release 0.3.0 also run the script under a supervisor.
            let mut processes =
                if is_part(child, "script") { list_children(child).collect() } else { vec![child] };
            if target == "full" {
                add_descendants(&mut processes, &all);
            }
            receivers.extend(processes);
        }
        if target != "batch" {
            // Search all descendants, because `mpirun` and its daemons sit between the launcher and the tasks of an MPI
            // step.
            let mut below = vec![child];
            add_descendants(&mut below, &all);
            receivers.extend(below.into_iter().filter(|pid| is_part(*pid, "task")).flat_map(list_children));
        }
    }
    receivers.sort_unstable();
    receivers.dedup();
    // Skip our own helpers: `srun` would forward the signal, and its tasks would get it twice.
    receivers.retain(|pid| !["srun", "task", "signal"].iter().any(|part| is_part(*pid, part)));
    // `scancel` sends a line to ask whether this node is ready, and closes the input once all nodes are, so that they
    // signal together. That of 0.4.0 sends nothing, and would print the answer.
    if io::stdin().read_line(&mut String::new())? > 0 {
        println!();
        io::copy(&mut io::stdin(), &mut io::sink())?;
    }
    receivers.into_iter().try_for_each(|pid| send_signal(Some(pid.cast_unsigned()), number))?;
    Ok(RankEnd::SUCCESS)
}

/// Whether a process is this part of a batch script, as `run_slurm_part` names it.
fn is_part(pid: i32, part: &str) -> bool {
    let line = read_text(pid, "cmdline").unwrap_or_default();
    line.split('\0').skip(1).filter(|arg| *arg != "--").take(3).eq(["ranks", "slurm", part])
}
