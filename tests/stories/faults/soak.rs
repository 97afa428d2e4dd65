//! Faults that take long to test. They run with `make soak`.

mod leader_partition;
mod paused_controller;
mod slow_network;
