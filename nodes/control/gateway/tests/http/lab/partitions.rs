//! Partitions in pool files and jobs.

use super::submit;
use crate::harness::TestGateway;
use crate::users::create;
use serde_json::{Value, json};

fn put_pool(server: &TestGateway, name: &str, mut keys: Value) -> Value {
    keys["provider"] = json!("static");
    let made = server.put(&format!("/pools/{name}"), &json!({"type": "amlcompute", "tidegate": keys}));
    assert_eq!(made.status, 200, "{made:?}");
    assert_eq!(made.json()["tidegate"], keys);
    made.json()
}

#[test]
fn partitions_and_rules_of_teams_round_trip_and_are_validated() {
    let server = TestGateway::start();
    let own = json!({
        "machines": "gpu[1-2]", "priority": 75, "limits": {"time": 60},
        "defaults": {"grace_period": 120, "on_preemption": "fail"}, "class_limits": {"long": {"time": 600}},
        "allow_teams": ["nlp"], "allow_users": [], "allow_classes": ["long"],
    });
    let rules = json!({"default_class": "long", "users": {"ann": {"allow_partitions": ["own"], "limits": {"gpus": 1}}}});
    let keys =
        json!({"classes": {"long": {}}, "partitions": {"all": {}, "own": own}, "team_rules": {"nlp": rules}});
    let made = put_pool(&server, "lab", keys);
    let view: tidegate_api::PoolView = serde_json::from_value(made.clone()).unwrap();
    assert_eq!(server.put("/pools/lab", &view.file()).json(), made);
    assert_eq!(
        view.warnings,
        [
            "`allow_teams` of partition own has nlp, which is no team",
            "`team_rules` has nlp, which is no team"
        ]
    );

    let wrong = json!({"type": "amlcompute", "tidegate": {"provider": "static", "default_partition": "new"}});
    let refused = server.put("/pools/lab", &wrong);
    assert!(refused.status / 100 == 4 && refused.text.contains("no partition new"), "{refused:?}");
}

#[test]
fn a_job_goes_to_the_pool_of_the_first_partition_that_admits_it() {
    let server = TestGateway::start();
    put_pool(&server, "first", json!({"partitions": {"short": {"limits": {"time": 60}}}}));
    put_pool(&server, "second", json!({"partitions": {"std.q": {"machines": "gpu1"}}}));
    let ann = create(&server, "ann", "contributor", &["default"]);
    let place = |name: &str, mut job: Value| {
        job["command"] = json!("true");
        let (status, text) = submit(&server, &ann, name, job);
        assert_eq!(status, 201, "{text}");
        let run = server.get(&format!("/runs/{name}")).json();
        json!([run["pool"], run["partition"], run["machines"]])
    };

    let both = json!({"partitions": ["short", "std.q"]});
    assert_eq!(place("quick", json!({"tidegate": both})), json!(["first", "short", null]));
    assert_eq!(
        place("slow", json!({"tidegate": both, "limits": {"timeout": 61}})),
        json!(["second", "std.q", null])
    );
    assert_eq!(place("by-name", json!({"compute": "std.q"})), json!(["second", "std.q", null]));
    assert_eq!(server.get("/runs/slow/job").json()["job"]["tidegate"], json!({"partitions": ["std.q"]}));

    let (_, text) = submit(&server, &ann, "either", json!({"command": "true", "tidegate": both}));
    assert!(text.contains("it waits only in pool first, and not in pool second"), "{text}");

    let both = json!({"command": "true", "compute": "short", "tidegate": {"partitions": ["std.q"]}});
    assert_eq!(submit(&server, &ann, "both", both).0 / 100, 4);

    let (status, text) = submit(&server, &ann, "none", json!({"command": "true"}));
    assert!(status / 100 == 4 && text.contains("no default partition; name one of short"), "{text}");
}
