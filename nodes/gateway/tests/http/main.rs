//! Tests of the gateway with real sockets and controllers. No run is ever placed on a node; the system tests in
//! `tests/` cover that.

mod advice;
mod assets;
mod blockages;
mod capacity;
mod cluster;
mod content;
mod content_access;
mod controllers;
mod environments;
mod every_route;
mod guards;
mod harness;
mod https;
mod keys;
mod machines;
mod many_runs;
mod models;
mod owners;
mod request_log;
mod resubmit;
mod roles;
mod route_table;
mod runs;
mod same_responses;
mod secrets;
mod sessions;
mod several;
mod shares;
mod sign_in;
mod soak;
mod starting;
mod static_pools;
mod tracking;
mod user_changes;
mod users;
