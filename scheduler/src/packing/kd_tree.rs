//! A k-d tree whose branches store the bounds of their items, so that a search can skip whole branches.
//!
//! The tree is a binary trie over the interleaved bits of the items' amounts. As a result, similar items share a
//! branch, nothing is ever rebalanced, and the same items produce the same tree whatever their order of insertion.
//! Copies of a tree share the branches that neither has changed.

use std::sync::Arc;

/// The key that determines an item's position in a tree. See [`interleave`] for its first word.
pub(crate) type KdKey = [u64; 7];

/// The value that `first_difference` returns for equal keys: one past the last bit.
const SAME: u32 = 7 * u64::BITS;

/// A value that represents either one item of a `KdTree`, or the bounds of several.
pub(crate) trait KdBounds: Copy {
    /// Returns the key of a single item. Items with equal keys replace each other.
    fn key(&self) -> KdKey;

    /// Returns the smallest bounds that include both `self` and `other`.
    fn join(&self, other: &Self) -> Self;
}

/// Interleaves the bits of up to five amounts, the most significant bits first. Each amount is first encoded with seven
/// bits of exponent and five of mantissa, so that amounts of any unit split a tree equally early.
pub(crate) fn interleave<const N: usize>(amounts: [u64; N]) -> u64 {
    let codes = amounts.map(|amount| {
        let zeros = amount.leading_zeros();
        u64::from(u64::BITS - zeros) << 5 | (amount << zeros.min(63) >> 58 & 31)
    });
    (0..12).rev().fold(0, |mixed, bit| codes.iter().fold(mixed, |mixed, code| mixed << 1 | (code >> bit & 1)))
}

/// A set of items, stored as a k-d tree.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KdTree<B>(Option<KdBranch<B>>);

/// A subtree: either one item, or several items with their combined bounds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KdBranch<B> {
    pub(crate) bounds: B,
    fork: Option<Arc<KdFork<B>>>,
}

/// Two branches whose keys are equal before `bit`, and differ there.
#[derive(Clone, Debug, PartialEq)]
struct KdFork<B> {
    bit: u32,
    sides: [KdBranch<B>; 2],
}

fn side(key: &KdKey, bit: u32) -> usize {
    (key[(bit / u64::BITS) as usize] << (bit % u64::BITS) >> 63) as usize
}

fn first_difference(one: &KdKey, other: &KdKey) -> u32 {
    let differs = (0..).zip(one.iter().zip(other)).find(|(_, (one, other))| one != other);
    differs.map_or(SAME, |(index, (one, other))| index * u64::BITS + (one ^ other).leading_zeros())
}

impl<B> Default for KdTree<B> {
    fn default() -> KdTree<B> {
        KdTree(None)
    }
}

impl<B: KdBounds> KdTree<B> {
    /// Returns the branch that contains all items, or `None` if the tree is empty.
    pub(crate) fn root(&self) -> Option<&KdBranch<B>> {
        self.0.as_ref()
    }

    /// Adds an item, or replaces the one with its key.
    pub(crate) fn insert(&mut self, item: B) {
        let Some(root) = &mut self.0 else {
            self.0 = Some(KdBranch { bounds: item, fork: None });
            return;
        };
        let key = item.key();
        let mut nearest = &*root;
        while let Some(fork) = &nearest.fork {
            nearest = &fork.sides[side(&key, fork.bit)];
        }
        let bit = first_difference(&key, &nearest.bounds.key());
        root.insert(item, &key, bit);
    }

    /// Removes the item with this key, which must be in the tree.
    pub(crate) fn remove(&mut self, key: &KdKey) {
        if self.0.as_mut().is_some_and(|root| root.remove(key)) {
            self.0 = None;
        }
    }
}

impl<B: KdBounds> KdBranch<B> {
    /// Returns the two sub-branches, the one with the smaller amounts first, or `None` if the branch is a single item.
    pub(crate) fn sides(&self) -> Option<&[KdBranch<B>; 2]> {
        Some(&self.fork.as_ref()?.sides)
    }

    /// Returns `true` if the branch is a single item.
    pub(crate) fn is_item(&self) -> bool {
        self.fork.is_none()
    }

    fn insert(&mut self, item: B, key: &KdKey, bit: u32) {
        match &mut self.fork {
            Some(fork) if fork.bit < bit => {
                let fork = Arc::make_mut(fork);
                fork.sides[side(key, fork.bit)].insert(item, key, bit);
                self.bounds = fork.bounds();
            }
            _ if bit == SAME => self.bounds = item,
            _ => {
                let old = KdBranch { bounds: self.bounds, fork: self.fork.take() };
                let new = KdBranch { bounds: item, fork: None };
                let fork = KdFork { bit, sides: if side(key, bit) == 0 { [new, old] } else { [old, new] } };
                *self = KdBranch { bounds: fork.bounds(), fork: Some(Arc::new(fork)) };
            }
        }
    }

    /// Removes an item below this branch. Returns whether the branch is that item, which the caller must remove.
    fn remove(&mut self, key: &KdKey) -> bool {
        let Some(fork) = self.fork.as_mut().map(Arc::make_mut) else {
            debug_assert_eq!(self.bounds.key(), *key, "only an item of the tree can be removed");
            return true;
        };
        let at = side(key, fork.bit);
        if fork.sides[at].remove(key) {
            let other = &mut fork.sides[1 - at];
            *self = KdBranch { bounds: other.bounds, fork: other.fork.take() };
        } else {
            self.bounds = fork.bounds();
        }
        false
    }
}

impl<B: KdBounds> KdFork<B> {
    fn bounds(&self) -> B {
        self.sides[0].bounds.join(&self.sides[1].bounds)
    }
}
