use super::{Key, PageMap};
use proptest::prelude::*;
use std::collections::BTreeMap;

impl Key for u16 {
    fn distance(&self, first: &u16) -> Option<u64> {
        self.checked_sub(*first).map(u64::from)
    }
}

#[derive(Clone, Debug)]
enum MapChange {
    Insert(u16, u32),
    Remove(u16),
    Change(u16),
    Fork,
}

fn steps() -> impl Strategy<Value = Vec<MapChange>> {
    let step = prop_oneof![
        6 => (0..600u16, any::<u32>()).prop_map(|(key, value)| MapChange::Insert(key, value)),
        2 => (0..600u16).prop_map(MapChange::Remove),
        2 => (0..600u16).prop_map(MapChange::Change),
        1 => Just(MapChange::Fork),
    ];
    prop::collection::vec(step, 0..1500)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The map behaves like a `BTreeMap`, and later changes do not reach its forks.
    #[test]
    fn page_map_behaves_like_a_btree_map_and_forks_are_isolated(steps in steps()) {
        let mut map = PageMap::default();
        let mut model = BTreeMap::new();
        let mut forks = Vec::new();
        for step in steps {
            match step {
                MapChange::Insert(key, value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                MapChange::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                MapChange::Change(key) => {
                    if let Some(value) = map.get_mut(&key) {
                        *value ^= 1;
                    }
                    if let Some(value) = model.get_mut(&key) {
                        *value ^= 1;
                    }
                }
                MapChange::Fork => forks.push((map.clone(), model.clone())),
            }
        }
        forks.push((map, model));
        for (map, model) in forks {
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))));
            prop_assert!(map.range(100..300).eq(model.range(100..300).map(|(key, value)| (*key, value))));
            prop_assert!(map.range(..=77).eq(model.range(..=77).map(|(key, value)| (*key, value))));
            for key in (0..600).step_by(7) {
                prop_assert_eq!(map.after(&key).map(|(key, value)| (key, value)), model.range(key + 1..).next());
                prop_assert_eq!(map.count_before(&key), model.range(..key).count());
            }
            prop_assert_eq!(map.clone().pop_first(), model.clone().pop_first());
            let bytes = rmp_serde::to_vec(&map).unwrap();
            prop_assert_eq!(rmp_serde::from_slice::<PageMap<u16, u32>>(&bytes).unwrap(), map);
        }
    }
}

#[test]
fn ascending_inserts_fill_pages_completely() {
    let mut map = PageMap::default();
    for key in 0..6400u16 {
        map.insert(key, ());
    }
    assert_eq!(map.pages().len(), 100);
}

#[test]
fn every_write_changes_the_version_of_its_own_page_only() {
    let writes: [fn(&mut PageMap<u16, u32>); 4] = [
        |map| assert_eq!(map.insert(101, 1), None),
        |map| assert_eq!(map.insert(100, 1), Some(0)),
        |map| assert_eq!(map.remove(&100), Some(0)),
        |map| *map.get_mut(&100).unwrap() = 1,
    ];
    for write in writes {
        for is_forked in [false, true] {
            let mut map = PageMap::default();
            for key in (0..1000).step_by(2) {
                map.insert(key, 0);
            }
            let written = map.version(&(0..=299));
            let untouched = map.version(&(300..=999));
            let fork = is_forked.then(|| map.clone());
            write(&mut map);
            assert!(!map.has_version(&(0..=299), &written));
            assert!(map.has_version(&(300..=999), &untouched));
            assert!(fork.is_none_or(|fork| fork.has_version(&(0..=299), &written)));
        }
    }
}
