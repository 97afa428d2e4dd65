//! A cluster on machines of its own, set up with the commands that the manual shows: controllers, workers and a client.
//!
//! ```no_run
//! # fn example() -> anyhow::Result<()> {
//! use serde_json::json;
//! use tidegate_tests::lab::{Lab, LabPlan};
//!
//! let plan = LabPlan { controllers: &["c1"], workers: &["w1", "w2"], lost_after: 5, ..LabPlan::default() };
//! let Some(lab) = Lab::start("the_name_of_the_test", plan)? else { return Ok(()) };
//! lab.submit("train", &lab.journal().until_released("train"), json!({}))?;
//! let machine = lab.wait_for_attempt("train", 0, 1)?;
//! machine.lose_power()?;
//! lab.wait_for_attempt("train", 0, 2)?;
//! lab.journal().release("train")?;
//! lab.check_all_runs()?;
//! # lab.finish(); Ok(()) }
//! ```

mod controllers;
mod mpi;
mod nodes;
mod runs;
mod set_up;

use std::{collections::BTreeMap, path::Path, sync::Mutex};

use anyhow::Result;

use crate::{
    AttemptJournal,
    hosts::{TestMachine, TestMachines},
};

pub use mpi::MPI_PROBE;

/// The pool that all workers join.
pub const POOL: &str = "lab";
/// The machine on which clients run.
const CLIENT: &str = "client";

/// Names of machines, and settings of the cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct LabPlan<'a> {
    /// The first one is the leader at first.
    pub controllers: &'a [&'a str],
    pub workers: &'a [&'a str],
    /// Machines on which the program is installed and not used.
    pub spare: &'a [&'a str],
    /// What each node offers, such as `cpus: 1, memory: 1Gi`. Empty: all that the first machine has.
    pub node: &'a str,
    /// Seconds after which the runs of a silent machine start elsewhere.
    pub lost_after: u64,
}

/// A running cluster. When dropped, all its machines are removed.
#[derive(Debug)]
pub struct Lab {
    machines: TestMachines,
    journal: AttemptJournal,
    lost_after: u64,
    /// The acknowledged runs, each with the number of its elements.
    acknowledged: Mutex<BTreeMap<String, u32>>,
}

impl Lab {
    /// Starts all machines, lets them join, and waits until runs can start on each worker. Returns `None` and reports the
    /// test as skipped if machines cannot be made.
    pub fn start(test: &str, plan: LabPlan<'_>) -> Result<Option<Lab>> {
        let LabPlan { controllers, workers, spare, node, lost_after } = plan;
        let names = [controllers, workers, spare, &[CLIENT]].concat();
        let Some(machines) = TestMachines::start_installed(test, &names)? else { return Ok(None) };
        let journal = AttemptJournal::new(&machines.shared().join("journal"), Path::new("/shared/journal"))?;
        let lab = Lab { machines, journal, lost_after, acknowledged: Mutex::default() };
        lab.set_up(controllers, workers, node)?;
        Ok(Some(lab))
    }

    pub fn machines(&self) -> &TestMachines {
        &self.machines
    }

    /// Where all attempts write.
    pub fn journal(&self) -> &AttemptJournal {
        &self.journal
    }

    /// The machine on which clients run.
    pub fn client(&self) -> Result<&TestMachine> {
        self.machines.get(CLIENT)
    }

    /// Call this at the end of a successful test: suppresses the printing of the logs.
    pub fn finish(self) {
        self.machines.finish();
    }
}
