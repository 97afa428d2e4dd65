//! Support for end-to-end tests: a real `tidegate up` with its own folder and port, controlled by the real command
//! line. Everything is removed at the end of the test, even if it fails.
//!
//! ```no_run
//! # fn example() -> anyhow::Result<()> {
//! use tidegate_tests::{TestCluster, wait};
//!
//! let mut cluster = TestCluster::up()?;
//! cluster.apply(r#"{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}"#)?;
//! let job = cluster.job("command: sleep 60\ncompute: small\n")?;
//! cluster.tidegate(["submit", &job, "--name", "nap"])?.succeeded()?;
//! cluster.wait_for_state("nap", "Running")?;
//! cluster.kill_controller()?;
//! cluster.restart()?;
//! assert_eq!(cluster.state("nap")?, "Running");
//! # Ok(()) }
//! ```
//!
//! Tests neither read nor change the user's own settings: see [`TestHome`].

mod attempt_journal;
mod binary;
mod caller;
mod cgroups;
mod client;
mod cluster;
mod command_result;
pub mod failover;
pub mod faults;
mod folder_machine;
mod gate;
mod handle;
mod home;
pub mod hosts;
mod http;
pub mod lab;
pub mod light_agents;
mod nodes;
mod options;
mod packages;
mod percentile;
mod podman;
mod ports;
mod processes;
mod python_tools;
mod registry;
mod replicas;
mod seed;
mod stand_in_cloud;
pub mod stores;
mod tally;
mod unix_user;
pub mod wait;

pub use attempt_journal::{AttemptJournal, JournaledAttempt};
pub use binary::tidegate_binary;
pub use caller::TestCaller;
pub use cluster::TestCluster;
pub use cluster::WITHOUT_BUILD_TOOLS;
pub use command_result::CommandResult;
pub use faults::requirements::has as has_programs;
pub use folder_machine::{FolderMachine, wait_for_machine};
pub use gate::Gate;
pub use home::TestHome;
pub use http::ApiResponse;
pub use options::ServerOptions;
pub use packages::make_packages;
pub use percentile::percentile;
pub use podman::Podman;
pub use ports::reserve_port;
pub use processes::{NodeProcess, NodeProcessRole};
pub use python_tools::{python_tool, tool_in};
pub use registry::TestRegistry;
pub use replicas::{CurrentLeader, Replicas, TermStart};
pub use seed::chance;
pub use stand_in_cloud::{StandInCloud, StandInReport, StandInVm};
pub use tally::{ExecutionTally, Executions};
pub use tidegate_skip::find_shared_folder;
pub use unix_user::UnixUser;
