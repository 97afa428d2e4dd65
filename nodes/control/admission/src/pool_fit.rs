//! Adapts what a job asks for to what its pool has, mostly for batch scripts that were written for another site.

mod exclusive;
mod features;
mod machine_choice;
mod partitions;
mod script_cpus;

pub(crate) use exclusive::{needs_whole_nodes, reserve_whole_nodes};
pub(crate) use machine_choice::{RequestedMachines, choose_machines};
pub(crate) use partitions::choose_partitions;
pub(crate) use script_cpus::raise_script_cpus;
