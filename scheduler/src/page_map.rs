//! An ordered map whose pages are shared between forks.
//!
//! A fork copies one pointer. While a fork exists, the first write copies the table of pages, which has one pointer for up
//! to 64 entries, and a write copies the page that it changes. Keys that only grow, such as ids, leave full pages behind.

use crate::asset::AssetKey;
use crate::ids::{ClientToken, ControllerId, Fence, NodeId, OfferId, PoolId, RequestKey, RunId, WorkspaceId};
use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::{Arc, Weak};

const PAGE_SIZE: usize = 64;

/// A key of a [`PageMap`].
pub trait Key: Ord + Clone {
    /// Returns the distance of this key from the first key of a page, for keys that are assigned consecutively. The
    /// default is `None`.
    ///
    /// The distance predicts the position in the page, which saves the binary search unless a key in between was
    /// removed.
    fn distance(&self, _first: &Self) -> Option<u64> {
        None
    }
}

impl<A: Ord + Copy, B: Ord + Copy> Key for (A, B) {}
impl Key for AssetKey {}
impl Key for Fence {}
impl Key for OfferId {}
impl Key for RequestKey {}

macro_rules! consecutive_keys {
    ($($name:ident),+) => {
        $(impl Key for $name {
            fn distance(&self, first: &Self) -> Option<u64> {
                u64::from(self.0).checked_sub(first.0.into())
            }
        })+
    };
}

consecutive_keys!(WorkspaceId, PoolId, NodeId, RunId, ClientToken, ControllerId);

/// An ordered map that is cheap to fork. No page is ever empty.
#[derive(Clone, Debug)]
pub struct PageMap<K, V> {
    /// The table of pages. It is `None` until the first insertion, because many maps stay empty.
    table: Option<Arc<PageTable<K, V>>>,
    len: usize,
}

type SharedPage<K, V> = Arc<Vec<(K, V)>>;

#[derive(Clone, Debug)]
struct PageTable<K, V> {
    /// The first key of each page, stored contiguously so that a lookup touches only one page.
    first_keys: Vec<K>,
    pages: Vec<SharedPage<K, V>>,
}

/// Identifies the contents of some pages, without keeping their entries in memory. A write goes through [`Arc::make_mut`], which
/// moves a page that has weak pointers to a new address.
#[derive(Debug)]
pub struct PageVersion<K, V>(Vec<Weak<Vec<(K, V)>>>);

impl<K, V> Default for PageMap<K, V> {
    fn default() -> Self {
        PageMap { table: None, len: 0 }
    }
}

impl<K, V> PageMap<K, V> {
    fn first_keys(&self) -> &[K] {
        self.table.as_ref().map_or(&[], |table| &table.first_keys)
    }

    fn pages(&self) -> &[SharedPage<K, V>] {
        self.table.as_ref().map_or(&[], |table| &table.pages)
    }
}

impl<K: Key, V: Clone> PageMap<K, V> {
    /// Returns the number of entries in the map.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the index of the page that contains `key`, or into which `key` would be inserted.
    fn page_of(&self, key: &K) -> usize {
        self.first_keys().partition_point(|first| *first <= *key).saturating_sub(1)
    }

    fn locate(&self, key: &K) -> Option<(usize, usize)> {
        let page = self.page_of(key);
        let entries = self.pages().get(page)?;
        let distance =
            key.distance(&self.first_keys()[page]).and_then(|distance| usize::try_from(distance).ok());
        let likely = distance.filter(|at| entries.get(*at).is_some_and(|entry| entry.0 == *key));
        // The binary search is only the fallback, because each of its steps may miss the cache.
        let at = likely.or_else(|| entries.binary_search_by(|entry| entry.0.cmp(key)).ok())?;
        Some((page, at))
    }

    /// Returns a reference to the value of `key`, or `None` if the key is absent.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.locate(key).map(|(page, at)| &self.pages()[page][at].1)
    }

    /// Returns `true` if the map contains `key`.
    pub fn contains(&self, key: &K) -> bool {
        self.locate(key).is_some()
    }

    fn table_mut(&mut self) -> &mut PageTable<K, V> {
        let empty = || Arc::new(PageTable { first_keys: Vec::new(), pages: Vec::new() });
        Arc::make_mut(self.table.get_or_insert_with(empty))
    }

    /// Returns a mutable reference to the value of `key`, or `None` if the key is absent. Copies the page if a fork
    /// shares it.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (page, at) = self.locate(key)?;
        Some(&mut Arc::make_mut(&mut self.table_mut().pages[page])[at].1)
    }

    /// Sets the value of `key` and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let index = self.page_of(&key);
        let table = self.table_mut();
        if table.pages.is_empty() {
            table.first_keys.push(key.clone());
            table.pages.push(Arc::new(vec![(key, value)]));
            self.len = 1;
            return None;
        }
        let last_page = index + 1 == table.pages.len();
        let page = Arc::make_mut(&mut table.pages[index]);
        match page.binary_search_by(|entry| entry.0.cmp(&key)) {
            Ok(at) => return Some(std::mem::replace(&mut page[at].1, value)),
            Err(at) if page.len() < PAGE_SIZE => {
                page.insert(at, (key, value));
                table.first_keys[index] = page[0].0.clone();
            }
            Err(at) if at == PAGE_SIZE && last_page => {
                table.first_keys.push(key.clone());
                // More keys are likely to be appended, so allocate the full page at once.
                let mut page = Vec::with_capacity(PAGE_SIZE);
                page.push((key, value));
                table.pages.push(Arc::new(page));
            }
            Err(at) => {
                let mut upper = page.split_off(PAGE_SIZE / 2);
                match at.checked_sub(PAGE_SIZE / 2) {
                    Some(above) => upper.insert(above, (key, value)),
                    None => page.insert(at, (key, value)),
                }
                table.first_keys[index] = page[0].0.clone();
                table.first_keys.insert(index + 1, upper[0].0.clone());
                table.pages.insert(index + 1, Arc::new(upper));
            }
        }
        self.len += 1;
        None
    }

    /// Removes `key` and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (index, at) = self.locate(key)?;
        let table = self.table_mut();
        let page = Arc::make_mut(&mut table.pages[index]);
        let (_, value) = page.remove(at);
        match page.first() {
            Some((first, _)) => table.first_keys[index] = first.clone(),
            None => {
                table.first_keys.remove(index);
                table.pages.remove(index);
            }
        }
        self.len -= 1;
        Some(value)
    }

    /// Removes the entry with the lowest key and returns it.
    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        let key = self.first_keys().first()?.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// Returns the first entry whose key is greater than `key`.
    pub(crate) fn after(&self, key: &K) -> Option<&(K, V)> {
        let mut pages = self.pages().iter().skip(self.page_of(key));
        pages.find_map(|page| page.get(page.partition_point(|(known, _)| known <= key)))
    }

    fn pages_with(&self, keys: &RangeInclusive<K>) -> &[SharedPage<K, V>] {
        self.pages().get(self.page_of(keys.start())..=self.page_of(keys.end())).unwrap_or_default()
    }

    /// Returns the current version of the entries in the range `keys`, for a cache of values that are derived from
    /// them.
    pub fn version(&self, keys: &RangeInclusive<K>) -> PageVersion<K, V> {
        PageVersion(self.pages_with(keys).iter().map(Arc::downgrade).collect())
    }

    /// Returns `true` if the entries in the range `keys` still have `version`. A write to another key on the same pages
    /// also changes the version.
    pub fn has_version(&self, keys: &RangeInclusive<K>, version: &PageVersion<K, V>) -> bool {
        self.pages_with(keys).iter().map(Arc::as_ptr).eq(version.0.iter().map(Weak::as_ptr))
    }

    /// Returns an iterator over all entries in key order. Unlike `iter`, this does not copy the keys.
    pub fn entries(&self) -> impl Iterator<Item = &(K, V)> {
        self.pages().iter().flat_map(|page| page.iter())
    }

    /// Returns an iterator over the entries whose key is at least `first`, in key order.
    pub fn entries_from(&self, first: K) -> impl Iterator<Item = &(K, V)> {
        let pages = self.pages().iter().skip(self.page_of(&first));
        pages.flat_map(|page| page.iter()).skip_while(move |(key, _)| *key < first)
    }
}

impl<K: Key + Copy, V: Clone> PageMap<K, V> {
    /// Returns an iterator over all entries in key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (K, &V)> {
        self.pages().iter().flat_map(|page| page.iter().map(|(key, value)| (*key, value)))
    }

    /// Returns an iterator over the entries with keys in `range`, in key order.
    pub fn range<R: RangeBounds<K>>(&self, range: R) -> impl Iterator<Item = (K, &V)> {
        let start = match range.start_bound() {
            Bound::Included(key) | Bound::Excluded(key) => self.page_of(key),
            Bound::Unbounded => 0,
        };
        let end = range.end_bound().cloned();
        self.pages()[start.min(self.pages().len())..]
            .iter()
            .flat_map(|page| page.iter().map(|(key, value)| (*key, value)))
            .take_while(move |(key, _)| match end {
                Bound::Included(end) => *key <= end,
                Bound::Excluded(end) => *key < end,
                Bound::Unbounded => true,
            })
            .filter(move |(key, _)| range.contains(key))
    }

    /// Returns the number of keys that are less than `key`. It visits each earlier page, but not its entries.
    pub(crate) fn count_before(&self, key: &K) -> usize {
        let (earlier, rest) = self.pages().split_at(self.page_of(key));
        let in_page = rest.first().map_or(0, |page| page.partition_point(|(known, _)| known < key));
        earlier.iter().map(|page| page.len()).sum::<usize>() + in_page
    }

    /// Returns the entry with the highest key that is less than or equal to `key`.
    pub fn at_or_before(&self, key: K) -> Option<(K, &V)> {
        let entries = self.pages().get(self.page_of(&key))?;
        let at = entries.partition_point(|(known, _)| *known <= key).checked_sub(1)?;
        entries.get(at).map(|(key, value)| (*key, value))
    }

    /// Returns the entry with the highest key, or `None` if the map is empty.
    pub fn last(&self) -> Option<(K, &V)> {
        self.pages().last().and_then(|page| page.last()).map(|(key, value)| (*key, value))
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for PageMap<K, V> {
    /// Compares the entries. Page boundaries do not matter.
    fn eq(&self, other: &Self) -> bool {
        let own_entries = self.pages().iter().flat_map(|page| page.iter());
        let other_entries = other.pages().iter().flat_map(|page| page.iter());
        self.len == other.len && own_entries.eq(other_entries)
    }
}

impl<K: Serialize, V: Serialize> Serialize for PageMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut seq = serializer.serialize_seq(Some(self.len))?;
        for entry in self.pages().iter().flat_map(|page| page.iter()) {
            seq.serialize_element(entry)?;
        }
        seq.end()
    }
}

impl<'de, K, V> Deserialize<'de> for PageMap<K, V>
where
    K: Deserialize<'de> + Key,
    V: Deserialize<'de> + Clone,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Entries<K, V>(PhantomData<(K, V)>);
        impl<'de, K, V> Visitor<'de> for Entries<K, V>
        where
            K: Deserialize<'de> + Key,
            V: Deserialize<'de> + Clone,
        {
            type Value = PageMap<K, V>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a sequence of pairs")
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                let mut map = PageMap::default();
                while let Some((key, value)) = seq.next_element::<(K, V)>()? {
                    map.insert(key, value);
                }
                Ok(map)
            }
        }
        deserializer.deserialize_seq(Entries(PhantomData))
    }
}

#[cfg(test)]
mod tests;
