//! Percentiles by the nearest-rank method.

/// Returns the index of the first value in `sorted` at which the cumulative weight reaches `percent` of the total.
/// Returns `None` if `sorted` is empty.
pub(crate) fn position<T>(sorted: &[T], percent: u8, weight: impl Fn(&T) -> u64) -> Option<usize> {
    let weights = || sorted.iter().map(|value| u128::from(weight(value)));
    let needed = (weights().sum::<u128>() * u128::from(percent)).div_ceil(100);
    let mut passed = 0;
    weights().position(|weight| {
        passed += weight;
        passed >= needed
    })
}

/// Returns the `percent`-th percentile of `sorted`, with all values weighted equally. Returns `None` if `sorted` is
/// empty.
pub(crate) fn percentile(sorted: &[f64], percent: u8) -> Option<f64> {
    position(sorted, percent, |_| 1).map(|at| sorted[at])
}
