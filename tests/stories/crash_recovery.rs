//! Crashes of every component under load: no acknowledged run is lost, no completed run is repeated, and running
//! commands are not affected.

mod agent;
mod controller;
mod keeper;
mod load;
mod reboot;
mod shutdown;
mod submitters;
mod verdict;
