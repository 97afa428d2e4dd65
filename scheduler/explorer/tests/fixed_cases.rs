//! The cases that every test run plays, in about half a minute.

use crate::draft::{list_pair_cases, sample};
use crate::exploration::assert_no_new_failure;
use tidegate_sim_base::Random;

#[test]
fn the_properties_hold_in_a_third_of_the_cases_of_each_pair() {
    // A stride would always skip the same options of a feature.
    let mut random = Random::new(0);
    assert_no_new_failure(list_pair_cases().filter(|_| random.below(3) == 0));
}

#[test]
fn the_properties_hold_in_sampled_cases() {
    assert_no_new_failure((0..5000).map(sample));
}
