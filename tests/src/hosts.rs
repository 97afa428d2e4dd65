//! Machines for tests: each has a network address, a root folder, a host name and processes of its own, so that nothing
//! but the network and the folder `/shared` connects them. They have the programs of this machine and none of its data.
//!
//! ```no_run
//! # fn example() -> anyhow::Result<()> {
//! use tidegate_tests::hosts::TestMachines;
//!
//! let Some(machines) = TestMachines::start_installed("the_name_of_the_test", &["c1", "w1"])? else { return Ok(()) };
//! let worker = machines.get("w1")?;
//! worker.run("echo kept > /root/note")?;
//! worker.lose_power()?;
//! worker.boot()?;
//! assert_eq!(worker.run("cat /root/note")?, "kept\n");
//! machines.cut(&["w1"], &["c1"])?;
//! # machines.finish(); Ok(()) }
//! ```
//!
//! They need what [`crate::faults::NetworkHosts`] needs, and the tests are skipped in the same way without it.

mod machine;
mod machines;
mod process;
mod system;
mod virtual_machine;

pub use machine::TestMachine;
pub use machines::TestMachines;
pub use process::MachineProcess;
pub use virtual_machine::VirtualMachine;
