//! Tests of the `tidegate` program with real servers, agents and runs.

mod bad_input;
mod capacity;
mod cluster;
mod dependencies_and_quota;
mod embedded;
mod harness;
mod life;
mod members;
mod policy;
mod reconcilers;
mod renewed_authority;
mod runs;
mod several_servers;
mod sim;
mod users;
