//! Percentiles by the nearest-rank method.

/// The position of the first value with which `percent` of the whole weight is reached; `None` without values.
pub(crate) fn position<T>(sorted: &[T], percent: u8, weight: impl Fn(&T) -> u64) -> Option<usize> {
    let weights = || sorted.iter().map(|value| u128::from(weight(value)));
    let needed = (weights().sum::<u128>() * u128::from(percent)).div_ceil(100);
    let mut passed = 0;
    weights().position(|weight| {
        passed += weight;
        passed >= needed
    })
}

/// The percentile of values that all count the same.
pub(crate) fn percentile(sorted: &[f64], percent: u8) -> Option<f64> {
    position(sorted, percent, |_| 1).map(|at| sorted[at])
}
