//! What the files of a cluster become. The dump and the table of QOS were written by Slurm 22.05.

use serde_json::json;

use super::SlurmPolicy;
use crate::reader::source::SourceText;

fn read_example() -> [(&'static str, &'static str); 4] {
    ["slurm.conf", "gres.conf", "accounts.cfg", "qos.txt"].map(|name| {
        let path = format!("{}/../../examples/slurm/cluster/{name}", env!("CARGO_MANIFEST_DIR"));
        (name, &*std::fs::read_to_string(path).unwrap().leak())
    })
}

#[test]
fn a_cluster_becomes_a_policy_with_its_limits() {
    let SlurmPolicy { keys, machines, .. } = SlurmPolicy::from_texts(&read_example());
    crate::policy::read_policy(&SourceText::new("policy.yml", keys.to_string())).unwrap();
    for (pointer, value) in [
        ("/pools/main/tidegate/slurm", json!({"defaults": 2, "cluster_name": "lab"})),
        ("/pools/main/tidegate/default_class", json!("normal")),
        ("/pools/main/tidegate/classes/short/limits/time", json!("2h")),
        ("/pools/main/tidegate/classes/debug/limits", json!({"time": "30m", "priority": 62})),
        ("/pools/main/tidegate/classes/debug/users", json!(["ann"])),
        ("/pools/main/tidegate/classes/scavenger/defaults/priority", json!(25)),
        ("/pools/cpu/tidegate/limits/time", json!("72h")),
        ("/teams/nlp", json!({"members": ["ann"], "closed": true, "default_for": ["ann"]})),
    ] {
        assert_eq!(keys.pointer(pointer), Some(&value), "{pointer}");
    }
    for quota in [
        json!({"unit": "gpus", "team": "vision", "limit": 6}),
        json!({"unit": "gpus", "class": "debug", "each_user": true, "limit": 2}),
        json!({"unit": "gpus", "team": "seg", "weight": 3, "budget": "1000/month"}),
        json!({"unit": "gpus:a100", "team": "seg", "limit": 2}),
        json!({"unit": "memory", "team": "seg", "limit": 10}),
        json!({"unit": "runs", "user": "ben", "limit": 4}),
    ] {
        assert!(keys["quotas"].as_array().unwrap().contains(&quota), "{quota}");
    }
    assert!(
        machines[0].starts_with("gpu[1-2] in pool main: ") && machines[0].contains("gres=a100"),
        "{machines:?}"
    );
}

/// Removing a line must change the result, unless the line is listed as lost.
#[test]
fn no_line_is_dropped_in_silence() {
    let whole = SlurmPolicy::from_texts(&read_example());
    for (at, (name, text)) in read_example().into_iter().enumerate() {
        for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with("Parent")) {
            let rest: Vec<&str> = text.lines().take(index).chain(text.lines().skip(index + 1)).collect();
            let rest = rest.join("\n");
            let mut files = read_example();
            files[at].1 = &rest;
            let without = SlurmPolicy::from_texts(&files);
            let is_listed =
                whole.losses.iter().any(|loss| loss.starts_with(&format!("{name}:{}: ", index + 1)));
            assert!(is_listed || without.keys != whole.keys || without.machines != whole.machines, "{line}");
        }
    }
}

#[test]
fn invalid_values_are_listed_and_passwords_are_not() {
    let text = "AccountingStoragePass=secret\nPartitionName=a \\\n MaxTime=soon # late\nInclude more.conf\n";
    let expected = [
        "f:1: `AccountingStoragePass` only concerns Slurm's daemons",
        "f:2: `MaxTime=soon` is not carried over",
        "f:4: `Include more.conf` is not followed; name that file too",
    ];
    assert_eq!(SlurmPolicy::from_texts(&[("f", text)]).losses, expected);
}
