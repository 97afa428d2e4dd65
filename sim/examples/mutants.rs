//! Switches on each known bug in turn, and simulates seeds until the simulator finds it. A bug that no seed
//! finds shows a promise that nothing checks. Needs the feature `mutants`.
//!
//! ```text
//! cargo run --release -p tidegate-sim --features mutants --example mutants -- [SEEDS] [FIRST] [NAME...]
//! ```

use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Instant;
use tidegate_scheduler::mutants::Mutant;
use tidegate_sim::{SimulationOptions, SimulationResult, SimulationVerdict, Sweep};

/// The bugs of scheduling policy that only the explorer looks for. They are skipped unless they are named.
const LEFT_TO_EXPLORER: &[Mutant] = &[
    Mutant::PreemptTooMany,
    Mutant::NeverReclaim,
    Mutant::PreemptOwners,
    Mutant::YieldAnyTime,
    Mutant::GrowAnyTime,
    Mutant::ResizeWithoutClaim,
    Mutant::LendReservedCapacity,
    Mutant::YieldWithoutQuota,
    Mutant::ReserveBehindEndless,
    Mutant::AddFractionsUp,
    Mutant::LeaveCpusToGuests,
    Mutant::RetryWithLostTeam,
    Mutant::MoveToForeignPool,
];

/// The allocator of the program. A simulation makes many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let number = |arg: Option<String>, default| arg.map_or(Ok(default), |arg| arg.parse::<u64>());
    let (seeds, first) = match (number(args.next(), 900), number(args.next(), 1)) {
        (Ok(seeds), Ok(first)) => (seeds, first),
        _ => {
            eprintln!("usage: mutants [SEEDS] [FIRST] [NAME...]");
            return ExitCode::from(2);
        }
    };
    let names: Vec<String> = args.collect();
    let known: Vec<String> = Mutant::ALL.iter().map(ToString::to_string).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        eprintln!("there is no mutant `{unknown}`; choose from {}", known.join(", "));
        return ExitCode::from(2);
    }
    let wanted = |mutant: &Mutant| {
        names.contains(&mutant.to_string()) || (names.is_empty() && !LEFT_TO_EXPLORER.contains(mutant))
    };
    let mutants: Vec<Mutant> = Mutant::ALL.into_iter().filter(wanted).collect();
    println!("{:24} {:>6} {:>8}  shown as", "mutant", "seed", "seconds");
    let mut missed = Vec::new();
    for mutant in &mutants {
        let started = Instant::now();
        let (seed, how) = hunt(*mutant, first, seeds).unwrap_or_else(|| {
            missed.push(mutant.to_string());
            ("-".to_owned(), "not found".to_owned())
        });
        println!("{:24} {seed:>6} {:>8.1}  {how}", mutant.to_string(), started.elapsed().as_secs_f64());
    }
    println!("{} of {} found", mutants.len() - missed.len(), mutants.len());
    if missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        eprintln!("not found within {seeds} seeds: {}", missed.join(", "));
        ExitCode::FAILURE
    }
}

/// Simulates seeds on all processors until one shows the bug. Returns that seed, and how the bug showed.
fn hunt(mutant: Mutant, first: u64, seeds: u64) -> Option<(String, String)> {
    let sweep =
        Sweep::new(first, seeds, SimulationOptions { mutant: Some(mutant), ..SimulationOptions::default() });
    let found = OnceLock::new();
    let search = || {
        while found.get().is_none()
            && let Some(simulated) = sweep.simulate_next()
        {
            if let Some(how) = format_failure(&simulated) {
                found.get_or_init(|| (simulated.seed.to_string(), how));
            }
        }
    };
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..cpus).for_each(|_| drop(scope.spawn(search))));
    found.into_inner()
}

fn format_failure(simulated: &SimulationResult) -> Option<String> {
    match &simulated.verdict {
        SimulationVerdict::Kept => None,
        SimulationVerdict::Crashed { .. } => Some("crash".to_owned()),
        SimulationVerdict::Stuck { what } => Some(format!("stuck: {}", title(what))),
        SimulationVerdict::Wrong { broken } => Some(format!("wrong: {}", title(broken))),
    }
}

/// The code or first word of the broken promise's title.
fn title(broken: &[String]) -> String {
    let first = broken.first().map_or("", String::as_str);
    first.split([':', ' ']).next().unwrap_or_default().to_owned()
}
