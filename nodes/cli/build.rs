//! Links the debug program at a fixed address, because the tests start it tens of thousands of times, and relocations are much
//! of a start. The optimised program runs as a network server, so it keeps its random address.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let has =
        |name: &str, value: &str| env::var(name).is_ok_and(|list| list.split(',').any(|item| item == value));
    if has("PROFILE", "debug")
        && has("CARGO_CFG_TARGET_ENV", "gnu")
        && !has("CARGO_CFG_TARGET_FEATURE", "crt-static")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
