//! A seed always gives the same simulation, to the last event: twice in one process, and in another process.

use std::process::Command;
use tidegate_sim::{SimulationOptions, replay, simulate};

const SEED: u64 = 47;
/// Tells the child process to simulate the seed.
const CHILD: &str = "TIDEGATE_SIM_CHILD";

fn hash(seed: u64) -> String {
    format!("trace {:016x}", simulate(seed, &SimulationOptions::default()).trace_hash)
}

#[test]
fn a_seed_gives_the_same_simulation_in_every_process() {
    if std::env::var_os(CHILD).is_some() {
        println!("{}", hash(SEED));
        return;
    }
    let first = simulate(SEED, &SimulationOptions::default());
    let second = replay(SEED, &SimulationOptions::default());
    assert_eq!(first.trace_hash, second.trace_hash);
    assert_eq!(first.coverage, second.coverage);
    assert_eq!((first.events, first.virtual_time), (second.events, second.virtual_time));
    assert!(first.log.is_empty() && second.log.len() > 1000, "only a replay keeps its log");
    let times: Vec<&str> = second.log.iter().map(|line| line.get(..11).unwrap_or_default()).collect();
    assert!(times.is_sorted(), "the log is in order");

    let name = "determinism::a_seed_gives_the_same_simulation_in_every_process";
    let child = Command::new(std::env::current_exe().expect("the path of this test program"))
        .args(["--exact", name, "--nocapture"])
        .env(CHILD, "")
        .output()
        .expect("the child process starts");
    let here = format!("trace {:016x}", first.trace_hash);
    let output = String::from_utf8_lossy(&child.stdout);
    assert!(output.contains(&here), "this process has {here}, the child process printed {output}");
    assert_ne!(hash(SEED + 1), here);
}
