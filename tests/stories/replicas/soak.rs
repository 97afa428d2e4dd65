//! Long stories of several controllers. They run with `make soak`.

mod failover;
mod lost_log;
mod parity;
mod rolling;
