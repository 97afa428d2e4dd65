//! The searches of `make explore`, which take too long for every test run.

use crate::draft::{list_pair_cases, sample};
use crate::exploration::{
    GreedyMisses, assert_properties_hold_in, describe, describe_minimal, list_short_cases,
};
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};

fn read_variable<T: FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} must be a number, and is `{value}`")))
}

#[test]
fn the_properties_hold_in_all_cases_of_each_pair() {
    assert_properties_hold_in(list_pair_cases(), GreedyMisses::Forbidden);
}

#[test]
fn the_properties_hold_in_chosen_or_fresh_cases() {
    if let Some(path) = read_variable::<String>("EXPLORE_CASE") {
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("cannot read {path}: {error}"));
        let mut cases = Vec::from_iter(list_short_cases(&text));
        if cases.is_empty() {
            cases.push(text);
        }
        if let [case] = cases.as_slice() {
            println!("{}", describe(case));
        }
        let failures = Vec::from_iter(cases.iter().filter_map(|case| describe_minimal(case)));
        return assert!(failures.is_empty(), "these are the minimal cases:\n\n{}", failures.join("\n"));
    }
    let length = Duration::from_secs_f64(60.0 * read_variable("EXPLORE_MINUTES").unwrap_or(1.0));
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let first: u64 = read_variable("EXPLORE_SEED").unwrap_or(since_1970.as_micros() as u64);
    println!("exploring from SEED={first}");
    let start = Instant::now();
    assert_properties_hold_in(
        (first..).take_while(|_| start.elapsed() < length).map(sample),
        GreedyMisses::Counted,
    );
}
