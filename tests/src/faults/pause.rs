//! Pauses processes, as if their machine did not run for a while: they lose nothing but time.

use std::{collections::BTreeSet, thread, time::Duration};

use anyhow::{Context, Result};
use rustix::process::Signal;

use crate::{
    handle::{self, ProcessHandle},
    wait,
};

/// Which processes are paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Only the process itself.
    Alone,
    /// The process and all its descendants.
    WithChildren,
}

/// Processes stopped with SIGSTOP. They continue when this is dropped.
#[derive(Debug)]
#[must_use = "the processes continue when this is dropped"]
pub struct Paused {
    processes: Vec<ProcessHandle>,
}

impl Paused {
    /// Stops a process, and its descendants if wanted, and waits until they are stopped.
    pub fn pause(pid: i32, reach: Reach) -> Result<Paused> {
        let first = ProcessHandle::of(pid)
            .with_context(|| format!("cannot pause process {pid}: it does not exist"))?;
        let mut paused = Paused { processes: Vec::new() };
        paused.stop(first)?;
        if reach == Reach::WithChildren {
            paused.stop_children()?;
        }
        Ok(paused)
    }

    /// Pauses a process for the given time and blocks meanwhile.
    pub fn pause_for(pid: i32, reach: Reach, time: Duration) -> Result<()> {
        let paused = Paused::pause(pid, reach)?;
        thread::sleep(time);
        paused.resume()
    }

    /// The process ids, in the order in which the processes were stopped.
    pub fn pids(&self) -> Vec<i32> {
        self.processes.iter().map(|process| process.pid).collect()
    }

    /// Continues the processes. Those that were killed meanwhile stay dead.
    pub fn resume(mut self) -> Result<()> {
        self.continue_all()
    }

    fn stop(&mut self, process: ProcessHandle) -> Result<()> {
        process.signal(Signal::STOP)?;
        self.processes.push(process);
        wait::until(&format!("process {} to stop", process.pid), || Ok(process.is_stopped().then_some(())))
    }

    /// Ends once all descendants are stopped, since a stopped process starts no others.
    fn stop_children(&mut self) -> Result<()> {
        loop {
            let new = self.running_children()?;
            if new.is_empty() {
                return Ok(());
            }
            new.into_iter().try_for_each(|child| self.stop(child))?;
        }
    }

    /// Children of the stopped processes that still run.
    fn running_children(&self) -> Result<Vec<ProcessHandle>> {
        let stopped: BTreeSet<i32> = self.pids().into_iter().collect();
        let all = handle::all()?.into_iter().filter(|pid| !stopped.contains(pid));
        let of_ours = all.filter(|pid| handle::stat(*pid).is_some_and(|stat| stopped.contains(&stat.parent)));
        Ok(of_ours.filter_map(ProcessHandle::of).collect())
    }

    fn continue_all(&mut self) -> Result<()> {
        // Children are resumed first, because a parent that finds a stopped child might conclude that the child hangs.
        while let Some(process) = self.processes.pop() {
            process.signal(Signal::CONT)?;
        }
        Ok(())
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        if let Err(error) = self.continue_all() {
            eprintln!("cannot continue the paused processes {:?}: {error:#}", self.pids());
            assert!(thread::panicking(), "cannot continue the paused processes {:?}: {error:#}", self.pids());
        }
    }
}
