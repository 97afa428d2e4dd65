//! Transfers to and from real storage servers. They run with `make test-clients`.

mod buckets;
mod encrypted;
mod faults;
mod servers;
