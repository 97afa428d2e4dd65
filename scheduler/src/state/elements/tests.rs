use super::{ElementState, Elements, Tries};
use crate::event::Ending;
use crate::ids::Fence;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum ElementChange {
    PlaceNext,
    Place(u32),
    End(usize, Ending),
    Requeue(usize),
    Cancel(Option<u32>),
    Retry(Option<u32>),
}

fn step() -> impl Strategy<Value = ElementChange> {
    let ending = prop_oneof![Just(Ending::Completed), Just(Ending::Failed), Just(Ending::Canceled)];
    prop_oneof![
        8 => Just(ElementChange::PlaceNext),
        1 => (0..12u32).prop_map(ElementChange::Place),
        8 => (any::<usize>(), ending).prop_map(|(which, ending)| ElementChange::End(which, ending)),
        2 => any::<usize>().prop_map(ElementChange::Requeue),
        1 => prop::option::of(0..12u32).prop_map(ElementChange::Cancel),
        1 => prop::option::of(0..12u32).prop_map(ElementChange::Retry),
    ]
}

fn pick(elements: &Elements, which: usize) -> Option<u32> {
    let placed: Vec<u32> = elements.placed().map(|(element, _)| element).collect();
    (!placed.is_empty()).then(|| placed[which % placed.len()])
}

proptest! {
    /// After any changes the compact form equals a plain list of states.
    #[test]
    fn compact_element_states_match_a_plain_list(count in 1..12u32, steps in prop::collection::vec(step(), 0..80)) {
        let mut elements = Elements::new(count);
        let mut model: Vec<ElementState> = vec![ElementState::Waiting(Tries::default()); count as usize];
        for (n, step) in steps.into_iter().enumerate() {
            let fence = Fence(n as u64);
            let waiting = |model: &[ElementState], element: u32| matches!(model.get(element as usize), Some(ElementState::Waiting(_)));
            match step {
                ElementChange::PlaceNext => {
                    let next = elements.next_waiting();
                    prop_assert_eq!(next.is_some(), (0..count).any(|element| waiting(&model, element)));
                    if let Some(element) = next {
                        prop_assert!(elements.place(element, fence).is_some());
                        model[element as usize] = ElementState::Placed(fence);
                    }
                }
                ElementChange::Place(element) => {
                    let placed = elements.place(element, fence).is_some();
                    prop_assert_eq!(placed, waiting(&model, element));
                    if placed {
                        model[element as usize] = ElementState::Placed(fence);
                    }
                }
                ElementChange::End(which, ending) => if let Some(element) = pick(&elements, which) {
                    elements.end(element, ending);
                    model[element as usize] = ElementState::Ended(ending);
                },
                ElementChange::Requeue(which) => if let Some(element) = pick(&elements, which) {
                    let tries = Tries { user: 1, ..Tries::default() };
                    elements.requeue(element, tries);
                    model[element as usize] = ElementState::Waiting(tries);
                },
                ElementChange::Cancel(only) => {
                    let ranges = elements.cancel_waiting(only);
                    let cancelled: u32 = ranges.iter().map(|(from, to)| to - from).sum();
                    let waits = |element: &u32| only.is_none_or(|only| only == *element) && waiting(&model, *element);
                    prop_assert_eq!(cancelled, (0..count).filter(waits).count() as u32);
                    for element in 0..count {
                        if only.is_none_or(|only| only == element) && waiting(&model, element) {
                            model[element as usize] = ElementState::Ended(Ending::Canceled);
                        }
                    }
                }
                ElementChange::Retry(only) => {
                    let touched = elements.retry(only);
                    let mut expected = 0;
                    for element in 0..count {
                        let state = &mut model[element as usize];
                        let again = matches!(state, ElementState::Ended(Ending::Failed | Ending::Canceled));
                        if only.is_none_or(|only| only == element) && again {
                            *state = ElementState::Waiting(Tries::default());
                            expected += 1;
                        }
                    }
                    prop_assert_eq!(touched, expected);
                }
            }
            for element in 0..count {
                prop_assert_eq!(elements.state(element), Some(model[element as usize]), "element {}", element);
            }
            let counts = elements.counts();
            let ended = |ending| model.iter().filter(|state| **state == ElementState::Ended(ending)).count() as u32;
            prop_assert_eq!(counts.completed, ended(Ending::Completed));
            prop_assert_eq!(counts.failed, ended(Ending::Failed));
            prop_assert_eq!(counts.canceled, ended(Ending::Canceled));
            prop_assert_eq!(counts.waiting, (0..count).filter(|&element| waiting(&model, element)).count() as u32);
            prop_assert_eq!(elements.waiting().count() as u32, counts.waiting);
        }
    }
}

#[test]
fn a_million_elements_use_no_per_element_memory() {
    let mut elements = Elements::new(1_000_000);
    assert!(elements.place(0, Fence(1)).is_some());
    elements.end(0, Ending::Completed);
    elements.cancel_waiting(None);
    assert_eq!(elements.counts().canceled, 999_999);
    assert!(elements.ended.0.len() <= 1);
    assert_eq!(elements.retry(None), 999_999);
    assert!(elements.returned.is_empty());
}
