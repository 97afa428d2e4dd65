//! Simulates consecutive seeds on all processors, and prints the verdict and the hash of each. It does what `tidegate sim
//! fuzz` does, but an optimised build of it needs only the core and the simulator.
//!
//! ```text
//! make test-seeds SEEDS=250 FIRST_SEED=1
//! ```

use std::process::ExitCode;
use std::sync::mpsc::channel;
use tidegate_sim::{FULL_SWEEP, SimulationOptions, Sweep, SweepTally};

/// The allocator of the program. A simulation makes many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let numbers: Result<Vec<u64>, _> = std::env::args().skip(1).map(|argument| argument.parse()).collect();
    let Ok(&[seeds, first]) = numbers.as_deref() else {
        eprintln!("usage: seeds SEEDS FIRST");
        return ExitCode::from(2);
    };

    let tally = simulate_all(&Sweep::new(first, seeds, SimulationOptions::default()));
    println!("{}{tally}", tally.coverage);

    let demands_coverage = tally.simulations >= FULL_SWEEP;
    let missing = tally.coverage.missing();
    if demands_coverage && !missing.is_empty() {
        println!("never seen: {}", missing.join(", "));
    }
    ExitCode::from(u8::try_from(tally.exit_code(demands_coverage)).unwrap_or(u8::MAX))
}

fn simulate_all(sweep: &Sweep) -> SweepTally {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (sender, results) = channel();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(simulated) = sweep.simulate_next() {
                    sender.send(simulated).expect("the receiver outlives all threads");
                }
            });
        }
        drop(sender);

        let mut tally = SweepTally::default();
        for simulated in results {
            println!("{simulated}");
            tally.add(simulated);
        }
        tally
    })
}
