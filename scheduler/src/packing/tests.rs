use super::*;
use crate::ids::NodeId;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn shape(gpu: GpuNeed, cpu: u64) -> TaskShape {
    TaskShape { cpu, memory_mib: 0, gpu, models: GpuModels::ANY }
}

fn make_capacity(free: &[u16], cpu: u64) -> FreeCapacity {
    FreeCapacity {
        cpu,
        memory_mib: 0,
        gpus: Gpus::new(free).expect("the test uses valid GPU amounts"),
        model: None,
    }
}

/// Of ten tasks five need one GPU and 4 CPU, three half a GPU and 2 CPU, and two need two GPUs and 8 CPU.
fn mix() -> TaskMix {
    TaskMix::of([
        (shape(GpuNeed::Whole(1), 4), 5),
        (shape(GpuNeed::Share(500), 2), 3),
        (shape(GpuNeed::Whole(2), 8), 2),
    ])
}

#[test]
fn gpu_fragmentation_matches_the_worked_example() {
    let rule = FragmentationAware::new(mix());
    let node = make_capacity(&[1000, 500], 8);
    let half = shape(GpuNeed::Share(500), 2);
    // The unit is thousandths of a GPU, summed over ten tasks, so 5500 means 0.55 GPUs.
    assert_eq!((rule.mix().fragments(&node), rule.mix().weight()), (5500, 10));

    let on = |device| node.minus(&half, Devices::one(device).expect("a device")).expect("it fits");
    assert_eq!(rule.mix().fragments(&on(1)), 2000, "0.20 once the half GPU is taken");
    assert_eq!(rule.count(&node) - rule.count(&on(1)), 3500, "0.35 less");
    assert_eq!(rule.mix().fragments(&on(0)), 7000, "0.70 once the whole one is shared");
    assert_eq!(rule.count(&node) - rule.count(&on(0)), -1500, "0.15 more");

    let rated = rule.rate(&node, rule.count(&node), &half).expect("it fits");
    assert_eq!(rated.devices.iter().collect::<Vec<_>>(), [1]);
    assert_eq!(rated.rating.gain, 4, "350 thousandths in steps of 80");
}

#[test]
fn free_gpus_that_a_task_cannot_use_are_fragments() {
    let alone = |task: TaskShape, node: &FreeCapacity| TaskMix::of([(task, 1)]).fragments(node);
    let node =
        FreeCapacity { memory_mib: 64, model: GpuModel::new(3), ..make_capacity(&[1000, 300, 600], 8) };
    assert_eq!(alone(shape(GpuNeed::Whole(1), 8), &node), 900, "the shared GPUs");
    assert_eq!(alone(shape(GpuNeed::Whole(1), 9), &node), 1900, "all: there is too little CPU");
    assert_eq!(alone(shape(GpuNeed::Whole(2), 1), &node), 1900, "all: there are too few");
    assert_eq!(alone(shape(GpuNeed::Share(600), 1), &node), 300, "the one with less");
    assert_eq!(alone(shape(GpuNeed::None, 1), &node), 1900, "a task without GPUs uses none");
    let much = TaskShape { memory_mib: 65, ..shape(GpuNeed::Share(600), 1) };
    assert_eq!(alone(much, &node), 1900, "all: there is too little memory");
    let other = TaskShape { models: GpuModels::only(GpuModel::new(4)), ..shape(GpuNeed::Share(600), 1) };
    assert_eq!(alone(other, &node), 1900, "all: it is another model");
    let this = TaskShape { models: GpuModels::only([3, 4].into_iter().filter_map(GpuModel::new)), ..other };
    assert_eq!(alone(this, &node), 300);
}

#[test]
fn the_typical_mix_keeps_the_most_frequent_95_percent_of_tasks() {
    let counts = [(4, 3), (1, 90), (2, 4), (3, 3)].map(|(cpu, count)| (shape(GpuNeed::Whole(1), cpu), count));
    let kept = [(1, 90), (2, 4), (3, 3)].map(|(cpu, count)| (shape(GpuNeed::Whole(1), cpu), count));
    assert_eq!(
        TaskMix::typical(counts),
        TaskMix::of(kept),
        "94 are too few; of the equal ones the smaller is taken"
    );
    assert_eq!(TaskMix::typical([]).weight(), 0);
    assert_eq!(TaskMix::typical([]).fragments(&make_capacity(&[1000], 1)), 0);
}

#[test]
fn a_mix_of_very_many_tasks_keeps_its_proportions() {
    let mix = TaskMix::of([(shape(GpuNeed::Whole(1), 1), u64::MAX), (shape(GpuNeed::Whole(2), 1), u64::MAX)]);
    let node = make_capacity(&[1000; Gpus::COUNT], 0);
    assert_eq!(mix.fragments(&node), 16_000 * mix.weight() as i64);
    let node = make_capacity(&[1000], 1);
    assert_eq!(mix.fragments(&node), 500 * mix.weight() as i64, "one half of the tasks can use none");
}

#[test]
fn gpu_counts_above_the_limit_are_refused() {
    assert!(Gpus::idle(Gpus::COUNT).is_some() && Gpus::idle(Gpus::COUNT + 1).is_none());
    assert!(Gpus::new(&[1001]).is_none() && Gpus::new(&[0; Gpus::COUNT + 1]).is_none());
    assert!(GpuModel::new(GpuModel::COUNT).is_none() && Devices::one(Gpus::COUNT).is_none());
    let node = make_capacity(&[1000], 4);
    assert!(node.minus(&shape(GpuNeed::Whole(1), 1), Devices::one(1).expect("a device")).is_none());
    assert!(node.minus(&shape(GpuNeed::Whole(1), 1), Devices::default()).is_none());
    assert!(node.plus(&shape(GpuNeed::Share(1), 1), Devices::one(0).expect("a device")).is_none());
}

#[test]
fn a_task_without_gpus_avoids_nodes_with_gpus() {
    let mut capacities = CapacityIndex::new(FragmentationAware::new(mix()));
    capacities.put(NodeId(1), make_capacity(&[1000, 1000], 8));
    capacities.put(NodeId(2), make_capacity(&[], 8));
    capacities.put(NodeId(3), make_capacity(&[], 6));
    let task = shape(GpuNeed::None, 6);
    let mut order = Vec::new();
    while let Some(choice) = capacities.best(&task, &BTreeSet::new()) {
        capacities.take(choice.node, &task, choice.devices).expect("it fits");
        order.push(choice.node.0);
    }
    assert_eq!(order, [3, 2, 1], "the fullest of those without GPUs first");
}

#[test]
fn without_typical_tasks_the_fullest_node_is_chosen() {
    let mut capacities = CapacityIndex::new(FragmentationAware::new(TaskMix::typical([])));
    capacities.put(NodeId(1), make_capacity(&[1000, 1000], 8));
    capacities.put(NodeId(2), make_capacity(&[700, 400, 600], 9));
    capacities.put(NodeId(3), make_capacity(&[700, 400, 600], 8));
    let best = capacities.best(&shape(GpuNeed::Share(500), 1), &BTreeSet::new()).expect("there is room");
    assert_eq!((best.node, best.devices.iter().collect::<Vec<_>>()), (NodeId(3), vec![2]));
}

#[test]
fn task_shapes_beyond_the_cache_size_are_still_placed() {
    let mut capacities = CapacityIndex::new(FragmentationAware::new(TaskMix::typical([])));
    for node in 0..4 {
        capacities.put(NodeId(node), make_capacity(&[1000], 1000 + 100 * node));
    }
    for round in 0..2 {
        for cpu in 0..300 {
            let best = capacities.best(&shape(GpuNeed::Share(1), 4 * cpu + round), &BTreeSet::new());
            let fits = (0..4).find(|node| 4 * cpu + round <= 1000 + 100 * node);
            assert_eq!(best.map(|best| best.node.0), fits, "{cpu}");
        }
    }
}

fn any_shape() -> impl Strategy<Value = TaskShape> {
    let gpu = prop_oneof![
        Just(GpuNeed::None),
        (1u16..=3).prop_map(|part| GpuNeed::Share(part * 250)),
        (1u8..=3).prop_map(GpuNeed::Whole),
    ];
    let models = prop_oneof![Just(GpuModels::ANY), Just(GpuModels::only(GpuModel::new(1)))];
    (gpu, 0u64..4, 0u64..4, models).prop_map(|(gpu, cpu, memory_mib, models)| TaskShape {
        cpu,
        memory_mib,
        gpu,
        models,
    })
}

fn any_capacity() -> impl Strategy<Value = FreeCapacity> {
    let gpus = prop::collection::vec((0u16..=4).prop_map(|part| part * 250), 0..4);
    (0u64..9, 0u64..9, gpus, 0usize..3).prop_map(|(cpu, memory_mib, free, model)| FreeCapacity {
        cpu,
        memory_mib,
        gpus: Gpus::new(&free).expect("the test uses valid GPU amounts"),
        model: GpuModel::new(model),
    })
}

/// The definition, literally: the fragments for one task, times the number of such tasks.
fn fragments_by_definition(counts: &[(TaskShape, u64)], free: &FreeCapacity) -> i64 {
    let lost = |shape: &TaskShape| -> u64 {
        let (count, each) = shape.gpu.parts();
        let usable = free.fits(shape) && count > 0;
        let lost = |free: &&u16| !usable || **free < each;
        free.gpus.free().iter().filter(lost).map(|free| u64::from(*free)).sum()
    };
    counts.iter().map(|(shape, count)| lost(shape) * count).sum::<u64>() as i64
}

proptest! {
    #[test]
    fn gpu_fragmentation_matches_a_naive_computation(
        counts in prop::collection::vec((any_shape(), 1u64..9), 0..9),
        free in any_capacity(),
    ) {
        prop_assert_eq!(TaskMix::of(counts.clone()).fragments(&free), fragments_by_definition(&counts, &free));
    }

    /// Tasks come and go; each gets the node that a full scan finds.
    #[test]
    fn the_index_finds_the_same_node_as_a_full_scan(
        counts in prop::collection::vec((any_shape(), 1u64..9), 1..6),
        nodes in prop::collection::vec(any_capacity(), 1..12),
        tasks in prop::collection::vec((0usize..6, 0usize..40, 0u64..12), 1..60),
    ) {
        let rule = FragmentationAware::new(TaskMix::of(counts.clone()));
        let mut capacities = CapacityIndex::new(rule.clone());
        for (n, free) in nodes.iter().enumerate() {
            capacities.put(NodeId(n as u64), *free);
        }
        let mut placed: Vec<(NodeChoice, TaskShape)> = Vec::new();
        for (task, ends, silent) in tasks {
            if ends < placed.len() {
                let (choice, shape) = placed.swap_remove(ends);
                prop_assert!(capacities.give_back(choice.node, &shape, choice.devices).is_some());
            }
            let shape = counts[task % counts.len()].0;
            let without = BTreeSet::from([NodeId(silent)]);
            let every = capacities.iter().filter(|(node, _)| !without.contains(node));
            let rated = every.filter_map(|(node, free)| Some((rule.rate(free, rule.count(free), &shape)?, node)));
            let best = rated.max_by_key(|(rated, node)| (rated.rating, std::cmp::Reverse(*node)));
            let expected = best.map(|(rated, node)| NodeChoice { node, devices: rated.devices, rating: rated.rating });
            let found = capacities.best(&shape, &without);
            prop_assert_eq!(found, expected);
            if let Some(choice) = found {
                prop_assert!(capacities.take(choice.node, &shape, choice.devices).is_some());
                placed.push((choice, shape));
            }
        }
        for (choice, shape) in placed {
            prop_assert!(capacities.give_back(choice.node, &shape, choice.devices).is_some());
        }
        prop_assert_eq!(capacities.iter().map(|(_, free)| *free).collect::<Vec<_>>(), nodes);
    }
}
