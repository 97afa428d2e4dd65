//! The cases that every test run plays, in about half a minute.

use crate::draft::{list_pair_cases, sample};
use crate::exploration::{GreedyMisses, assert_properties_hold_in};
use tidegate_sim_base::Random;

#[test]
fn the_properties_hold_in_a_third_of_the_cases_of_each_pair() {
    // A stride would always skip the same options of a feature.
    let mut random = Random::new(0);
    assert_properties_hold_in(list_pair_cases().filter(|_| random.below(3) == 0), GreedyMisses::Forbidden);
}

#[test]
fn the_properties_hold_in_sampled_cases() {
    assert_properties_hold_in((0..5000).map(sample), GreedyMisses::Counted);
}
