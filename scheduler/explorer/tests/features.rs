//! The features from which cases are made. Each changes a draft without regard to the others.
//!
//! A feature draws from two lists of values: those of the scope that is enumerated completely, and further ones that
//! only samples use. A word that does not apply to the finished case, such as a V100 in a VM, has no effect.

use crate::draft::CaseDraft;

pub(crate) type DraftFeature = fn(&mut CaseDraft<'_>);

/// Each feature has a name, and the percentage of samples that have it on average. Those that lead to stops are frequent.
pub(crate) const FEATURES: [(&str, u64, DraftFeature); 50] = [
    ("gang", 30, |draft| draft.mark_run(&["nodes=2"], &["nodes=3", "nodes=2 distinct", "nodes=2 fragile"])),
    ("array", 15, |draft| draft.mark_run(&["count=3"], &["count=2", "count=5 time=600"])),
    ("elastic", 45, |draft| {
        draft.mark_run(&["max-nodes=3"], &["max-nodes=2", "max-nodes=4", "nodes=2 max-nodes=3"])
    }),
    ("protection", 25, |draft| draft.mark_run(&["protected"], &[])),
    ("crossing", 30, |draft| draft.mark_run(&["crosses=yes"], &["crosses=yes", "crosses=no"])),
    ("deferral", 5, |draft| draft.mark_run(&["begin=900"], &["begin=300"])),
    ("long run", 15, |draft| draft.mark_run(&["time=259200"], &[])),
    ("machine choice", 5, |draft| draft.mark_run(&["node=1"], &["distinct"])),
    ("slow stop", 5, |draft| draft.mark_run(&["slow grace=900"], &["slow", "grace=900"])),
    ("failing ranks", 5, |draft| draft.mark_run(&["nodes=2 fragile"], &["fragile"])),
    ("times", 35, add_times),
    ("one user", 15, |draft| draft.mark_all_runs(&["team=a"], &["team=b"])),
    ("priorities", 10, |draft| {
        draft.mark_pool(&["", "order=strict"], &["order=fair", "short-first"]);
        add_priorities(draft);
    }),
    ("preemption", 45, |draft| {
        draft.mark_pool(&["preemption=bands"], &["preemption=bands", "preemption=shares"]);
        add_priorities(draft);
    }),
    ("minimum run time", 5, |draft| draft.mark_pool(&["min-run-time=300"], &[])),
    ("backfill", 10, |draft| draft.mark_pool(&["backfill=none", "backfill=conservative"], &[])),
    ("pool kind", 10, |draft| draft.mark_pool(&["kind=sized", "kind=vms", "kind=scaling"], &[])),
    ("fallback", 10, add_fallback),
    ("models", 5, |draft| {
        draft.mark_node(&["v100s=1"], &["v100s=2", "v100s=4"]);
        draft.mark_run(&["model=a100"], &["model=v100", "one-model", ""]);
    }),
    ("guarantee", 25, |draft| {
        let team = draft.pick(&["a", "b"], &[]);
        let amount = draft.pick(&["2", "4"], &["1", "3", "2 limit=2", "4 limit=4", "2 lends=0", "3 lends=1"]);
        draft.add_early_event(format!("quota team={team} guarantee={amount}"));
    }),
    ("limit", 15, |draft| {
        let more = [
            "quota limit=0",
            "quota team=b limit=0",
            "quota limit=3",
            "each-user gpus=3",
            "each-user runs=1",
            "each-user runs=2",
            "spend-budget",
            "spend-budget team=b",
        ];
        let line = draft.pick(&["quota limit=1", "each-user gpus=2"], &more);
        draft.add_event(line.to_owned());
    }),
    ("model limit", 5, |draft| {
        draft.mark_node(&["v100s=1"], &["v100s=2", "v100s=4"]);
        let limit = draft.pick(&[0, 1], &[2]);
        draft.add_early_event(format!("quota a100s={limit}"));
    }),
    ("booked machine", 15, |draft| {
        let node = draft.pick_node();
        add_booking(draft, &format!("node={node}"));
    }),
    ("booked GPUs", 15, |draft| {
        let count = draft.pick(&[2], &[1, 3, 4]);
        add_booking(draft, &format!("gpus={count}"));
    }),
    ("maintenance", 15, |draft| {
        let (node, window) =
            (draft.pick_node(), draft.pick(&["", "in=900"], &["in=7200 for=3600", "for=600"]));
        draft.add_event(format!("maintain node={node} {window}"));
    }),
    ("GPU outage", 10, |draft| {
        let (verb, node) = (draft.pick(&["drain-gpu"], &["fail-gpu"]), draft.pick_node());
        let device = draft.pick_device(node);
        draft.add_event(format!("{verb} node={node} gpu={device}"));
    }),
    ("drain", 5, |draft| {
        let (verb, node) = (draft.pick(&["vacate"], &["drain"]), draft.pick_node());
        draft.add_event(format!("{verb} node={node}"));
    }),
    ("eviction", 5, |draft| {
        draft.mark_pool(&["kind=vms"], &["kind=scaling"]);
        let node = draft.pick_node();
        draft.add_event(format!("evict node={node}"));
    }),
    ("checkpoints", 10, add_checkpoints),
    ("yield", 15, |draft| {
        draft.mark_pool(&["yield-after=300"], &[]);
        add_checkpoints(draft);
    }),
    ("defragmentation", 10, |draft| {
        draft.mark_pool(&["defragment"], &[]);
        add_checkpoints(draft);
    }),
    ("cancel", 5, |draft| draft.add_event_of_run(|names| format!("cancel {}", names[0]))),
    ("race", 20, |draft| {
        let order = draft.pick(&["newest-first", "together"], &[]);
        draft.add_header(format!("reports order={order}"));
        draft.hurry();
    }),
    ("inert rule", 5, |draft| {
        let rule = draft.pick(&["limit", "booking"], &[]);
        draft.add_header(format!("compare with={rule}"));
    }),
    ("no GPU", 15, |draft| {
        draft.mark_run(
            &["milli=0 cpus=8"],
            &["milli=0", "milli=0 cpus=4", "milli=0 cpus=3", "milli=0 memory=4"],
        )
    }),
    ("CPUs and memory", 10, |draft| {
        draft.mark_run(&["cpus=8"], &["cpus=1", "cpus=6", "memory=6", "memory=8"])
    }),
    ("fractions", 15, |draft| {
        draft.mark_run(
            &["milli=600 count=3"],
            &["milli=600", "milli=500", "milli=300 count=4", "milli=500 cpus=4"],
        )
    }),
    ("divided pool", 15, |draft| {
        let lines = draft.pick(
            &["quota guarantee=2\nquota team=b guarantee=2"],
            &["quota guarantee=1\nquota team=b guarantee=1", "quota guarantee=4", "quota team=b guarantee=3"],
        );
        draft.add_early_event(lines.to_owned());
    }),
    ("children", 15, add_children),
    ("budget", 5, |draft| {
        let line = draft.pick(&["budget hours=1"], &["budget team=b hours=1", "budget hours=4"]);
        draft.add_early_event(line.to_owned());
    }),
    ("retry", 5, |draft| {
        let between = draft.pick(&["", "leave"], &["", "leave team=b"]);
        draft.add_retry(between);
    }),
    ("deadline", 5, |draft| {
        draft.mark_pool(&["kind=vms spot"], &["kind=scaling spot"]);
        draft.mark_run(&["time=600 deadline=1800"], &["time=3600 deadline=7200", "time=300 deadline=300"]);
        let pool = draft.pick(&["kind=scaling access=open", "kind=scaling access=foreign"], &["kind=vms"]);
        let gpus = draft.pick(&[2], &[4, 4]);
        draft.add_pool(pool, gpus);
    }),
    ("deployment", 10, |draft| draft.mark_run(&["service"], &[])),
    ("partitions", 15, add_partitions),
    ("unconfined nodes", 10, |draft| {
        draft
            .mark_each_node(["one-user", "one-user"], &["one-user", "one-user", "one-user", "for-owners", ""])
    }),
    ("whole nodes", 10, |draft| draft.mark_run(&["whole"], &["whole", "whole nodes=2"])),
    ("running limit", 8, |draft| {
        let limit = draft.pick(&[2], &[1, 3, 4]);
        draft.add_early_event(format!("workspace running={limit}"));
    }),
    ("boot time", 8, |draft| {
        draft.mark_pool(&["kind=scaling boot=20"], &["kind=scaling boot=100"]);
        if draft.is_drawn(2) {
            draft.add_pool("kind=scaling boot=40", 2);
        }
    }),
    ("stock-out", 5, |draft| {
        draft.mark_pool(&["kind=scaling"], &["kind=scaling boot=20"]);
        let stock = draft.pick(&[1], &[0, 2]);
        draft.add_early_event(format!("stock vms={stock}"));
    }),
    ("VM quota", 5, add_vm_quota),
];

/// Two scaling pools share a VM family, which has a quota for each tier.
fn add_vm_quota(draft: &mut CaseDraft<'_>) {
    draft.mark_pool(&["kind=scaling family"], &["kind=scaling family", "kind=scaling family spot"]);
    let words = draft
        .pick(&["kind=scaling family"], &["kind=scaling family access=open", "kind=scaling family spot"]);
    let gpus = draft.pick(&[2], &[1, 4]);
    draft.add_pool(words, gpus);
    if draft.is_drawn(2) {
        draft.mark_run(&["pool=2"], &[]);
    }

    let limit = draft.pick(&[2], &[1, 3, 4, 6]);
    draft.add_header(format!("vm-quota gpus={limit}"));
    if draft.is_drawn(2) {
        draft.add_header(format!("vm-quota spot gpus={limit}"));
    }
}

fn add_times(draft: &mut CaseDraft<'_>) {
    let patterns = [["time=600", "time=3600", "time=300"], ["time=600", "time=600", "time=3600"]];
    draft.mark_each_run(&patterns, &["time=50", "time=300", "time=600", "time=3600", "time=3600", ""]);
}

fn add_priorities(draft: &mut CaseDraft<'_>) {
    let patterns = [["priority=low", "priority=low", "priority=high"], ["priority=low", "priority=high", ""]];
    draft.mark_each_run(&patterns, &["priority=low", "", "priority=high"]);
}

fn add_children(draft: &mut CaseDraft<'_>) {
    // A loan can be seen to delay a run only if that run is surely ahead, and its start is known. It must also
    // fit beside the parent's CPUs, or it would wait for the parent.
    if draft.is_drawn(3) {
        draft.mark_all_runs(&["cpus=1 memory=1"], &[]);
        draft.mark_pool(&["order=strict"], &[]);
        add_times(draft);
    }
    draft.add_children();
}

fn add_partitions(draft: &mut CaseDraft<'_>) {
    draft.mark_each_node(["p q", "q"], &["p", "p", "q", "q", "p q", ""]);
    let patterns =
        [["partitions=p", "partitions=pq", "partitions=p"], ["partitions=pq", "", "partitions=pq"]];
    let sampled = ["", "partitions=p", "partitions=q", "partitions=pq", "partitions=qp", "partitions=pqr"];
    draft.mark_each_run(&patterns, &sampled);
}

fn add_fallback(draft: &mut CaseDraft<'_>) {
    draft.mark_pool(&[""], &["", "fallback-after=300"]);
    let kind = draft.pick(&["", "kind=sized"], &["kind=vms", "kind=scaling", "preemption=bands"]);
    let gpus = draft.pick(&[2], &[1, 4]);
    draft.add_pool(kind, gpus);
}

fn add_booking(draft: &mut CaseDraft<'_>, target: &str) {
    let (team, window) =
        (draft.pick(&["a"], &["b"]), draft.pick(&["", "in=900"], &["", "in=300 for=600", "in=7200"]));
    draft.add_event(format!("book team={team} {target} {window}"));
}

/// Runs save once they have had a turn, and time passes again so that the checkpoint is old for later events.
fn add_checkpoints(draft: &mut CaseDraft<'_>) {
    let pause = draft.pick(&["\nwait for=300"], &[""]);
    let list_saves = |names: &[char]| names.iter().map(|name| format!("\nsave {name}")).collect::<String>();
    draft.add_event_of_run(|names| format!("wait for=600{}{pause}", list_saves(names)));
}
