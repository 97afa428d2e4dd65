//! End-to-end tests on real processes, and tests of their fault injection and of the examples.

mod as_at_home;
mod azure;
mod bad_input;
mod basics;
mod capacity;
mod clouds;
mod content_access;
mod distributed;
mod docs;
mod environments;
mod everyday;
mod examples;
mod faults;
mod first_minutes;
mod into;
mod kill;
mod machines;
mod packaging;
mod releases;
mod replicas;
mod rest_client;
mod rig;
mod secrets;
mod support;
mod unix_users;
mod usage;
