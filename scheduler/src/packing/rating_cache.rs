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

/// For each slot the ratings by shape number, up to the last shape that was asked for.
#[derive(Clone, Debug, Default)]
pub(super) struct Ratings(Vec<Vec<CachedRating>>);

impl Ratings {
    /// The rating of the capacity in a slot; calls `rate` only the first time.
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

    /// To be called when a slot gets another capacity.
    pub(super) fn clear_slot(&mut self, slot: u32) {
        if let Some(cached) = self.0.get_mut(slot as usize) {
            cached.clear();
        }
    }

    /// To be called when a number is given to another shape.
    pub(super) fn forget_shape(&mut self, shape: usize) {
        for cached in self.0.iter_mut().filter_map(|slot| slot.get_mut(shape)) {
            *cached = CachedRating::Unknown;
        }
    }

    /// To be called when the rule changes.
    pub(super) fn forget_all(&mut self) {
        self.0.clear();
    }
}
