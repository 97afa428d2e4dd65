//! What the files of a cluster become. The dump and the table of QOS were written by Slurm 22.05.

use serde_json::json;

use super::SlurmPolicy;

fn read_example() -> [(&'static str, &'static str); 4] {
    ["slurm.conf", "gres.conf", "accounts.cfg", "qos.txt"].map(|name| {
        let path = format!("{}/../../../examples/slurm/cluster/{name}", env!("CARGO_MANIFEST_DIR"));
        (name, &*std::fs::read_to_string(path).unwrap().leak())
    })
}

/// Converts files, and checks that the result applies.
fn convert(files: &[(&str, &str)]) -> SlurmPolicy {
    let policy = SlurmPolicy::from_texts(files);
    policy.check().unwrap();
    policy
}

#[track_caller]
fn assert_keys(policy: &SlurmPolicy, expected: &[(&str, serde_json::Value)]) {
    for (pointer, value) in expected {
        assert_eq!(policy.keys.pointer(pointer), Some(value), "{pointer} in {:#}", policy.keys);
    }
}

#[test]
fn a_cluster_becomes_a_policy_with_its_limits() {
    let SlurmPolicy { keys, machines, .. } = convert(&read_example());
    for (pointer, value) in [
        ("/pools/main/tidegate/slurm", json!({"cluster_name": "lab"})),
        ("/pools/main/tidegate/shared_directories", json!(["/home"])),
        ("/pools/main/tidegate/default_class", json!("normal")),
        ("/pools/main/tidegate/partitions/short/limits/time", json!("2h")),
        ("/pools/main/tidegate/classes/debug/limits", json!({"time": "30m", "priority": 62})),
        ("/pools/main/tidegate/classes/debug/users", json!(["ann"])),
        ("/pools/main/tidegate/classes/scavenger/defaults/priority", json!(25)),
        ("/pools/main/tidegate/partitions/cpu/limits/time", json!("72h")),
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

/// Emptying a line must change the result, or what is listed as lost.
#[test]
fn no_line_is_dropped_in_silence() {
    let whole = SlurmPolicy::from_texts(&read_example());
    let is_setting = |line: &str| !line.starts_with("Parent") && !line.starts_with("User - 'root'");
    for (at, (_, text)) in read_example().into_iter().enumerate() {
        for (index, line) in text.lines().enumerate().filter(|(_, line)| is_setting(line)) {
            let mut rest: Vec<&str> = text.lines().collect();
            rest[index] = "";
            let rest = rest.join("\n");
            let mut files = read_example();
            files[at].1 = &rest;
            let SlurmPolicy { keys, machines, losses, .. } = SlurmPolicy::from_texts(&files);
            assert!(keys != whole.keys || machines != whole.machines || losses != whole.losses, "{line}");
        }
    }
}

#[test]
fn losses_are_listed_by_consequence_and_passwords_are_not() {
    let text = "AccountingStoragePass=secret Waittime=0 PriorityType=priority/basic\nPartitionName=a Default=YES \\\n MaxTime=soon # late\n\
                Include more.conf\nJobRequeue=0\nProlog=/p\nSelectType=select/cons_tres\n";
    let expected = [
        "Changes of access:",
        "f:4: `Include more.conf`: whatever it defines is missing, unless you also name its files",
        "Changes of limits:",
        "f:2: `MaxTime=soon`: this limit no longer holds",
        "Changes of preemption:",
        "f:5: `JobRequeue=0`: a job that is preempted or loses its machine starts again, unless it has --no-requeue",
        "Other settings:",
        "f:6: `Prolog=/p` is not carried over",
        "Without an effect on jobs: AccountingStoragePass, Waittime",
    ];
    assert_eq!(convert(&[("f", text)]).losses, expected);
}

#[test]
fn an_included_file_and_a_repeated_qos_are_no_losses() {
    let main = "SelectType=select/cons_tres\nPriorityType=priority/basic\nAccountingStorageEnforce=all\n\
                PartitionName=DEFAULT MaxTime=60\nInclude /etc/slurm/more.conf\n";
    let dump = "QOS - 'normal':MaxWallDurationPerJob=30\nCluster - 'lab':QOS='normal'\n";
    let more = "NodeName=n1\nPartitionName=a Nodes=n1 Default=YES\n";
    let policy = convert(&[
        ("d/more.conf", more),
        ("main", main),
        ("dump", dump),
        ("qos", "Name|MaxWall\nnormal|00:30:00\n"),
    ]);
    assert_eq!(policy.losses, [""; 0]);
    assert_keys(&policy, &[("/pools/a/tidegate/partitions/a/limits/time", json!("1h"))]);
}

#[test]
fn overlapping_partitions_keep_their_machines_access_and_tiers() {
    let text = "PreemptType=preempt/partition_prio\nNodeName=n[1-3]\nPartitionName=std.q Nodes=ALL Default=YES DefaultTime=4:00:00\n\
                PartitionName=own Nodes=n[2-3] PriorityTier=9 AllowAccounts=nlp AllowGroups=staff\nPartitionName=safe Nodes=n3 PreemptMode=OFF\n";
    let dump = "Cluster - 'lab'\nParent - 'root'\nAccount - 'nlp'\nParent - 'nlp'\nUser - 'admin':DefaultAccount='nlp'\n";
    let own = json!({"machines": "n[2-3]", "allow_teams": ["nlp"], "allow_users": ["admin-slurm", "ben"], "priority": 75});
    assert_keys(
        &convert(&[("conf", text), ("dump", dump), ("groups", "staff:x:50:ben,admin\n")]),
        &[
            ("/pools/std-q/tidegate/default_partition", json!("std.q")),
            (
                "/pools/std-q/tidegate/partitions/std.q",
                json!({"defaults": {"time": "4h"}, "limits": {"preemptible": true}}),
            ),
            ("/pools/std-q/tidegate/partitions/own", own),
            ("/pools/std-q/tidegate/partitions/safe/defaults", json!({"preemptible": false})),
            ("/users/admin-slurm/unix_user", json!("admin")),
        ],
    );
}

/// Slurm 22.05 gives a job of `small` two hours with the QOS `short`, and ten with `over`.
#[test]
fn limits_keep_the_precedence_that_they_have_in_slurm() {
    let text = "NodeName=n1\nPartitionName=main Nodes=n1 Default=YES\nPartitionName=small Nodes=n1 MaxTime=1-0 QOS=part\n";
    let dump = "Cluster - 'lab':QOS='normal,over,short'\nParent - 'root'\nAccount - 'course':DefaultQOS='short':QOS='short':MaxWallDurationPerJob=300\n\
                Parent - 'course'\nUser - 'ann':MaxJobs=1\n";
    let qos = "Name|Flags|MaxWall|MaxJobsPU\nnormal|||\nshort||01:00:00|5\npart||02:00:00|3\nover|OverPartQOS|10:00:00|9\n";
    let policy = convert(&[("conf", text), ("dump", dump), ("qos", qos)]);
    let course = json!({"default_class": "short", "allow_classes": ["short"], "limits": {"time": "5h"}});
    assert_keys(
        &policy,
        &[
            (
                "/pools/main/tidegate/partitions/small/class_limits",
                json!({"over": {"time": "10h"}, "short": {"time": "2h"}}),
            ),
            ("/pools/main/tidegate/team_rules/course", course),
        ],
    );
    for quota in [
        json!({"unit": "runs", "user": "ann", "limit": 1, "except_classes": ["over", "part", "short"], "except_partitions": ["small"]}),
        json!({"unit": "runs", "each_user": true, "class": "short", "limit": 5, "except_partitions": ["small"]}),
        json!({"unit": "runs", "each_user": true, "class": "over", "limit": 9}),
        json!({"unit": "runs", "each_user": true, "partition": "small", "limit": 3, "except_classes": ["over"]}),
    ] {
        assert!(policy.keys["quotas"].as_array().unwrap().contains(&quota), "{quota}");
    }
}

#[test]
fn a_limit_that_kept_plain_jobs_from_starting_is_listed() {
    let dump = "Cluster - 'lab':MaxWallDurationPerJob=1440\n";
    for (times, is_listed) in
        [("MaxTime=60", true), ("MaxTime=2-0", false), ("MaxTime=60 DefaultTime=20", false)]
    {
        let policy = convert(&[("conf", &format!("PartitionName=a Default=YES {times}\n")), ("dump", dump)]);
        assert_eq!(policy.losses.iter().any(|line| line.contains("a longer MaxWall")), is_listed, "{times}");
    }
}

#[test]
fn a_machine_keeps_its_type_its_features_and_its_choice_of_gpus() {
    let text = "NodeName=n[1-2] Gres=gpu:volta:2 Feature=gpu\nPartitionName=a Nodes=ALL\n";
    let policy = convert(&[("conf", text), ("gres", "NodeName=n2 Name=gpu File=/dev/nvidia[2-3]\n")]);
    let lines = Vec::from_iter(policy.machines.iter().map(|line| line.replace('\'', "")));
    let join = "tidegate worker join TOKEN --label feature.gpu=gpu --label gres=volta";
    assert_eq!(
        lines,
        [
            format!("n1 in pool a: CUDA_VISIBLE_DEVICES=0,1 {join}"),
            format!("n2 in pool a: CUDA_VISIBLE_DEVICES=2,3 {join}")
        ]
    );
}

#[test]
fn a_machine_offers_only_the_gpus_of_its_line_in_slurm_conf() {
    let gres = "Name=gpu Type=a File=/dev/nvidia[0-3]\nName=gpu Type=b File=/dev/nvidia[4-9]\n";
    for (line, devices) in
        [("Gres=gpu:b:2", "4,5"), ("Gres=gpu:a:1,gpu:b:1", "0,4"), ("Gres=gpu", "0"), ("CPUs=8", "")]
    {
        let policy =
            convert(&[("conf", &format!("NodeName=n {line}\nPartitionName=a Nodes=n\n")), ("gres", gres)]);
        assert!(
            policy.machines[0].contains(&format!("CUDA_VISIBLE_DEVICES={devices} ")),
            "{:?}",
            policy.machines
        );
    }
}

#[test]
fn memory_that_slurm_did_not_count_is_listed_and_has_no_default() {
    for (parameters, is_counted) in [("CR_Core", false), ("CR_Core_Memory", true)] {
        let text = format!(
            "SelectTypeParameters={parameters}\nDefMemPerCPU=100\nNodeName=n\nPartitionName=a Nodes=n\n"
        );
        let policy = convert(&[("conf", &text)]);
        assert_eq!(policy.losses.iter().any(|line| line.contains("fewer jobs may fit")), !is_counted);
        assert_eq!(policy.keys.to_string().contains("memory_per_cpu"), is_counted);
    }
}

#[test]
fn extreme_values_and_too_many_qos_still_give_a_policy_that_applies() {
    let text = "ClusterName=a/b\nNodeName=n1\nPartitionName=serverless Nodes=n1 MaxNodes=0 MaxTime=9999-0 DefaultTime=10000-0 DefMemPerCPU=9 \
                MaxMemPerCPU=5 AllowQos=q99,a/b AllowAccounts=x/y\nPartitionName=a.b\nPartitionName=A-b MaxTime=0:20\nPartitionName=_x\n";
    let qos = String::from_iter((0..100).map(|number| format!("q{number}|gres/gpu=4294967295\n")));
    let policy = convert(&[("conf", text), ("qos", &format!("Name|GrpTRES\n{qos}"))]);
    assert_eq!(policy.keys["pools"].as_object().unwrap().len(), 1);
    assert!(policy.losses.iter().any(|line| line.contains("more than 64 QOS")), "{:?}", policy.losses);
}

#[test]
fn a_setting_can_have_spaces_around_its_equals_sign() {
    let plain =
        convert(&[("conf", "NodeName=a\nPartitionName=p Nodes=a MaxTime=60 AllowAccounts=bio MaxNodes=2\n")]);
    let spaced = convert(&[(
        "conf",
        "NodeName=a\nPartitionName=p Nodes=a MaxTime= 60 AllowAccounts =bio MaxNodes  =  2\n",
    )]);
    assert_keys(&plain, &[("/pools/p/tidegate/partitions/p/allow_teams", json!(["bio"]))]);
    assert_eq!(spaced.keys, plain.keys);
    assert!(plain.losses.iter().any(|line| line.contains("no SelectType")), "{:?}", plain.losses);
}

#[test]
fn a_site_is_one_pool_in_which_each_group_of_partitions_keeps_its_tiers_and_its_reservation() {
    let text = "PreemptType=preempt/partition_prio\nPreemptMode=REQUEUE\nNodeName=old,new\nPartitionName=v100 Nodes=old Default=YES\n\
                PartitionName=owner Nodes=old PriorityTier=10\nPartitionName=a100 Nodes=new PriorityTier=20\n\
                PartitionName=boss Nodes=new PriorityTier=30\nPartitionName=empty\n";
    let policy = convert(&[("conf", text)]);
    assert_eq!(Vec::from_iter(policy.keys["pools"].as_object().unwrap().keys()), ["v100"]);
    assert_keys(
        &policy,
        &[
            ("/pools/v100/tidegate/backfill", json!("conservative")),
            (
                "/pools/v100/tidegate/partitions/a100",
                json!({"machines": "new", "limits": {"preemptible": true}}),
            ),
            ("/pools/v100/tidegate/partitions/owner", json!({"machines": "old", "priority": 75})),
            ("/pools/v100/tidegate/partitions/boss/priority", json!(75)),
            ("/pools/v100/tidegate/partitions/empty/allow_users", json!([])),
        ],
    );
    assert!(policy.machines.iter().all(|line| line.contains(" in pool v100: ")), "{:?}", policy.machines);
}

#[test]
fn a_preempted_job_keeps_its_grace_time_and_is_still_cancelled() {
    let text = "PreemptType=preempt/partition_prio\nPreemptMode=CANCEL\nKillWait=60\nNodeName=a\n\
                PartitionName=guest Nodes=a Default=YES GraceTime=120\nPartitionName=again Nodes=a PreemptMode=REQUEUE\n\
                PartitionName=owner Nodes=a PriorityTier=10 GraceTime=5\n";
    let policy = convert(&[("conf", text)]);
    assert_keys(
        &policy,
        &[
            ("/pools/guest/tidegate/defaults", json!({"grace_period": "60s"})),
            (
                "/pools/guest/tidegate/partitions/guest/defaults",
                json!({"grace_period": "180s", "on_preemption": "fail"}),
            ),
            ("/pools/guest/tidegate/partitions/again", json!({"limits": {"preemptible": true}})),
            ("/pools/guest/tidegate/partitions/owner", json!({"priority": 75})),
        ],
    );
    assert!(!policy.losses.iter().any(|line| line == "Changes of preemption:"), "{:?}", policy.losses);

    let conf = "PreemptType=preempt/qos\nPreemptMode=REQUEUE\nPartitionName=a Default=YES\n";
    let qos = "Name|GraceTime|Preempt|PreemptMode\nnormal|00:00:00|low|cluster\nlow|00:05:00||cancel\n";
    let low = json!({"grace_period": "330s", "on_preemption": "fail", "priority": 25});
    assert_keys(
        &convert(&[("conf", conf), ("qos", qos)]),
        &[("/pools/a/tidegate/classes/low/defaults", low)],
    );
}

#[test]
fn the_operator_chooses_what_replaces_suspension() {
    let text = "PreemptType=preempt/partition_prio\nPreemptMode=SUSPEND,GANG\nNodeName=a\nPartitionName=guest Nodes=a\n";
    convert(&[("conf", text)]);

    let with_owner = format!("{text}PartitionName=owner Nodes=a PriorityTier=2\n");
    let error = SlurmPolicy::from_texts(&[("conf", &with_owner)]).check().unwrap_err().to_string();
    assert!(error.contains("jobs of guest") && error.contains("REQUEUE"), "{error}");
}
