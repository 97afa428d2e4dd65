//! Any bytes as those of an SSH client that enters a run.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_launch::enter::ssh::fuzz_client;

fuzz_target!(|bytes: &[u8]| fuzz_client(bytes));
