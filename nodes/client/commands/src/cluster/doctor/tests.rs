//! Tests of what `tidegate doctor` prints for each fault.

use super::*;
use serde_json::{Value, json};

/// What is found once `change` has broken something in the answers of three controllers.
fn examine_with(change: impl FnOnce(&mut [Value; 3])) -> String {
    let controllers = [1, 2, 3].map(|id| {
        json!({"id": id, "address": format!("h{id}:8771"), "http": format!("https://h{id}:8770"), "role": "voter", "leader": id == 1, "supports": 3})
    });
    let node = |id: u32| json!({"name": format!("n{id}"), "machine": format!("w{id}"), "workspace": "default", "pool": "lab", "state": "idle", "version": "1.0"});
    let mut all = [1, 2, 3].map(|id| {
        let peers = [1, 2, 3].into_iter().filter(|other| *other != id).collect();
        let own = VitalsView {
            controller: id,
            version: "1.0".into(),
            data: "/data".into(),
            leader: Some(1),
            peers,
            ..VitalsView::default()
        };
        let mut own = json!(own);
        own["controllers"] = json!(controllers);
        own["nodes"] = (1..8).map(node).collect();
        own
    });
    change(&mut all);
    let response = |(id, own): (u64, Value)| match own {
        Value::Null => ControllerResponse::Missing(id, "no answer".into()),
        own => ControllerResponse::Given(serde_json::from_value(own).unwrap()),
    };
    text(&diagnose(&(1..).zip(all).map(response).collect::<Vec<_>>(), MachineGrouping::ByCause))
}

#[test]
fn doctor_reports_each_fault_with_a_remedy() {
    let all = [
        examine_with(|_| ()),
        examine_with(|all| all[1]["https_problem"] = json!("h.pem with h.key: KeyMismatch")),
        examine_with(|all| all[2] = Value::Null),
        examine_with(|all| (all[0]["peers"], all[2]["peers"]) = (json!([2]), json!([2]))),
        examine_with(|all| {
            (all[0]["leader"], all[0]["peers"], all[1], all[2]) =
                (Value::Null, json!([]), Value::Null, Value::Null)
        }),
        examine_with(|all| all[0]["controllers"][2]["role"] = json!("learner")),
        examine_with(|all| (all[0]["clock"], all[0]["nodes"][1]["clock_offset"]) = (json!(90), json!(-600))),
        examine_with(|all| (all[1]["version"], all[0]["nodes"][0]["version"]) = (json!("0.9"), json!("0.8"))),
        examine_with(|all| {
            (all[1]["https_certificate_expires"], all[0]["nodes"][0]["certificate_expires"]) =
                (json!(-1), json!(7200))
        }),
        examine_with(|all| {
            all[0]["nodes"][2]["disk"] = json!({"free_bytes": 4u64 << 30, "total_bytes": 100u64 << 30})
        }),
        examine_with(|all| {
            (0..7).for_each(|at| all[0]["nodes"][at]["unlimited"] = json!("no limit is enforced (none)"))
        }),
    ];
    insta::assert_snapshot!(all.join("\n"));
}
