//! Caches the rating of each free capacity for each shape, since the same capacities keep recurring. The ratings of one
//! capacity are contiguous in memory, because they are read in close succession.

use super::Rating;

/// The number of shapes whose ratings are cached. It is small in tests, so that they cover eviction.
pub(super) const SHAPES: usize = if cfg!(test) { 3 } else { 512 };

#[derive(Clone, Copy, Debug)]
enum CachedRating {
    Unknown,
    DoesNotFit,
    Fits(Rating),
}

/// The cached ratings for each slot, indexed by shape number up to the highest one that was looked up.
#[derive(Clone, Debug, Default)]
pub(super) struct Ratings(Vec<Vec<CachedRating>>);

impl Ratings {
    /// Returns the rating of the capacity in `slot` for `shape`, calling `rate` only if it is not cached yet.
    pub(super) fn of(
        &mut self,
        slot: u32,
        shape: usize,
        rate: impl FnOnce() -> Option<Rating>,
    ) -> Option<Rating> {
        let slot = slot as usize;
        if self.0.len() <= slot {
            self.0.resize(slot + 1, Vec::new());
        }
        let cached = &mut self.0[slot];
        if cached.len() <= shape {
            cached.resize(shape + 1, CachedRating::Unknown);
        }
        let cached = &mut cached[shape];
        match *cached {
            CachedRating::Fits(rating) => Some(rating),
            CachedRating::DoesNotFit => None,
            CachedRating::Unknown => {
                let rating = rate();
                *cached = rating.map_or(CachedRating::DoesNotFit, CachedRating::Fits);
                rating
            }
        }
    }

    /// Discards the cached ratings of `slot`. Must be called when the slot gets another capacity.
    pub(super) fn clear_slot(&mut self, slot: u32) {
        if let Some(cached) = self.0.get_mut(slot as usize) {
            cached.clear();
        }
    }

    /// Discards the cached ratings for the shape number `shape`. Must be called when the number is reassigned to
    /// another shape.
    pub(super) fn forget_shape(&mut self, shape: usize) {
        for cached in self.0.iter_mut().filter_map(|slot| slot.get_mut(shape)) {
            *cached = CachedRating::Unknown;
        }
    }

    /// Discards all cached ratings. Must be called when the rule changes.
    pub(super) fn forget_all(&mut self) {
        self.0.clear();
    }
}
