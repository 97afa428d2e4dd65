//! Faults that take long to test. They run with `make soak`.

mod cut;
mod slow_network;
mod stopped;
