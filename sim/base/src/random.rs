//! The only source of randomness: xoshiro256** seeded by splitmix64 (D. Blackman and S. Vigna, 2018, "Scrambled linear
//! pseudorandom number generators"; both public domain). It uses integers only, so that every machine draws the same.

use std::ops::RangeInclusive;

/// The denominator of probabilities, which are given in millionths.
pub const MILLION: u32 = 1_000_000;

#[derive(Clone, Debug)]
pub struct Random {
    state: [u64; 4],
}

impl Random {
    pub fn new(seed: u64) -> Random {
        let mut at = seed;
        Random { state: std::array::from_fn(|_| splitmix(&mut at)) }
    }

    /// Creates an independent generator for the part of the simulation called `name`, so that the draws of one part do
    /// not shift those of another.
    pub fn stream(seed: u64, name: &str) -> Random {
        let name = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        Random::new(seed ^ name.rotate_left(17))
    }

    /// Creates an independent generator for one of many entities, such as a VM. `streams` is a random number that all
    /// the entities share, drawn once for each purpose.
    pub fn for_entity(streams: u64, entity: u64) -> Random {
        // The multiplier must differ from the splitmix increment, or the generators would repeat each other's numbers.
        Random::new(streams.wrapping_add(entity.wrapping_mul(0xd134_2543_de82_ef95)))
    }

    pub fn next_u64(&mut self) -> u64 {
        let [a, b, c, d] = &mut self.state;
        let result = b.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = *b << 17;
        *c ^= *a;
        *d ^= *b;
        *b ^= *c;
        *a ^= *d;
        *c ^= shifted;
        *d = d.rotate_left(45);
        result
    }

    /// Returns a uniformly distributed number in `0..end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        // Lemire's method: return the high half of a product, and redraw for the few low halves that would cause a
        // bias.
        let reject = if end == 0 { 0 } else { end.wrapping_neg() % end };
        loop {
            let product = u128::from(self.next_u64()) * u128::from(end);
            if product as u64 >= reject {
                return (product >> 64) as u64;
            }
        }
    }

    /// Returns a uniformly distributed number in `range`.
    pub fn between(&mut self, range: RangeInclusive<u64>) -> u64 {
        let low = *range.start();
        let high = *range.end();
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Returns a log-uniformly distributed number in `range`: each doubling is equally likely.
    pub fn scale(&mut self, range: RangeInclusive<u64>) -> u64 {
        let low = (*range.start()).max(1);
        let high = *range.end();
        let bits = self.between(u64::from(low.ilog2())..=u64::from(high.max(low).ilog2()));
        let floor = 1u64 << bits;
        self.between(floor..=floor.saturating_mul(2) - 1).clamp(low, high.max(low))
    }

    /// Returns `true` with a probability of `per_million` millionths.
    pub fn chance(&mut self, per_million: u32) -> bool {
        per_million > 0 && self.below(u64::from(MILLION)) < u64::from(per_million)
    }

    pub fn flip(&mut self) -> bool {
        self.next_u64() & 1 == 1
    }

    /// Returns an exponentially distributed number with the given `mean`.
    pub fn exponential(&mut self, mean: u64) -> u64 {
        let nats = negative_ln(self.next_u64() | 1);
        ((u128::from(mean) * u128::from(nats)) >> FRACTION) as u64
    }

    /// Returns a uniformly chosen element of `from`, or `None` if `from` is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let at = self.below(from.len() as u64) as usize;
        from.get(at)
    }

    /// Puts the items in a uniformly random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
    }
}

fn splitmix(at: &mut u64) -> u64 {
    *at = at.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*at ^ (*at >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Fractional bits of the result of `negative_ln`.
const FRACTION: u32 = 32;
/// The natural logarithm of 2, with 32 fractional bits.
const LN_2: u64 = 2_977_044_472;

/// Returns `-ln(x / 2^64)` as a fixed-point number with 32 fractional bits.
///
/// The standard library's logarithm differs between machines. This function instead squares the mantissa repeatedly,
/// and sets a bit whenever the square reaches 2.
fn negative_ln(x: u64) -> u64 {
    let zeros = x.leading_zeros();
    // The mantissa is in [1, 2), with 63 fractional bits.
    let mut mantissa = x << zeros;
    let mut log2 = 0u64;
    for bit in (0..20).rev() {
        let square = (u128::from(mantissa) * u128::from(mantissa)) >> 63;
        if square >> 64 != 0 {
            log2 |= 1 << bit;
            mantissa = (square >> 1) as u64;
        } else {
            mantissa = square as u64;
        }
    }
    let negative = ((u64::from(zeros) + 1) << 20) - log2;
    ((u128::from(negative) * u128::from(LN_2)) >> 20) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_deterministic_and_its_streams_differ() {
        let draw = |mut random: Random| (0..4).map(|_| random.next_u64()).collect::<Vec<_>>();
        assert_eq!(draw(Random::new(7)), draw(Random::new(7)));
        assert_ne!(draw(Random::new(7)), draw(Random::new(8)));
        assert_ne!(draw(Random::stream(7, "disk")), draw(Random::stream(7, "network")));
    }

    #[test]
    fn splitmix_gives_the_published_numbers() {
        let mut at = 1_234_567;
        let first: [u64; 3] = std::array::from_fn(|_| splitmix(&mut at));
        assert_eq!(first, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn random_draws_stay_within_and_reach_their_bounds() {
        let mut random = Random::new(1);
        let mut seen = [false; 5];
        for _ in 0..1000 {
            seen[random.below(5) as usize] = true;
            assert!((3..=9).contains(&random.between(3..=9)));
            assert!((2..=1000).contains(&random.scale(2..=1000)));
        }
        assert_eq!(seen, [true; 5]);
        assert_eq!(random.below(0), 0);
        assert!(!random.chance(0) && random.chance(MILLION));
    }

    #[test]
    fn exponential_draws_match_their_mean_and_tail() {
        let mut random = Random::new(3);
        let draws: Vec<u64> = (0..100_000).map(|_| random.exponential(1000)).collect();
        let mean = draws.iter().sum::<u64>() / draws.len() as u64;
        assert!((980..1020).contains(&mean), "{mean}");
        let late = draws.iter().filter(|draw| **draw > 3000).count();
        assert!(
            (4700..5300).contains(&late),
            "{late} of 100000 draws exceed three means; about 4979 are expected"
        );
    }

    #[test]
    fn shuffle_keeps_all_items() {
        let mut items: Vec<u32> = (0..50).collect();
        Random::new(5).shuffle(&mut items);
        assert_ne!(items, (0..50).collect::<Vec<_>>());
        items.sort();
        assert_eq!(items, (0..50).collect::<Vec<_>>());
    }
}
