//! Reads any bytes as the file and as the JSON of a job, a pipeline or a component.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tidegate_spec::fuzz_read(bytes));
