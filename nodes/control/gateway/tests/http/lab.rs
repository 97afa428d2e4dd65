//! Pools that people share: their defaults, limits and classes, teams, and quota on what runs hold.

mod partitions;

use crate::harness::TestGateway;
use crate::users::{create, send};
use serde_json::{Value, json};

/// Returns a pool of four-GPU nodes that never gets one, so that runs stay queued.
fn build_pool(tidegate: Value) -> Value {
    json!({"type": "amlcompute", "size": "Standard_NC96ads_A100_v4", "max_instances": 0, "tidegate": tidegate})
}

/// Starts a server whose default pool has rules, and returns the token of the contributor `ann`.
fn start_lab() -> (TestGateway, String) {
    let server = TestGateway::start();
    let rules = json!({
        "defaults": {"time": "1h", "priority": 40, "cpus_per_gpu": 8, "memory_per_gpu": "32Gi"},
        "limits": {"time": "2d", "priority": "medium", "on_idle_gpus": {"after": "2h"}},
        "classes": {"debug": {"defaults": {"priority": 75}, "limits": {"time": "30m"}}, "plain": null},
    });
    let made = server.put("/pools/default", &build_pool(rules));
    assert_eq!(made.status, 200, "{made:?}");
    let token = create(&server, "ann", "contributor", &["default"]);
    (server, token)
}

fn submit(server: &TestGateway, token: &str, name: &str, job: Value) -> (u16, String) {
    send(server, token, "POST", "/runs", &json!({"name": name, "job": job}))
}

#[test]
fn a_run_gets_defaults_for_settings_that_its_job_omits() {
    let (server, ann) = start_lab();
    let show = |name: &str, job: Value| {
        let (status, text) = submit(&server, &ann, name, job);
        assert_eq!(status, 201, "{text}");
        server.get(&format!("/runs/{name}")).json()
    };
    let silent = show("silent", json!({"command": "true", "resources": {"gpus": 2}}));
    let expected = json!({"time": "1h00m", "priority": "40", "cpus": "16", "memory": "64Gi", "on_idle_gpus": "fail after 2h00m"});
    assert_eq!(silent["defaults"], expected);
    assert_eq!(
        server.get("/runs/silent/job").json()["job"].get("limits"),
        None,
        "a copy states no time either"
    );

    let own = json!({"priority": 50, "on_idle_gpus": {"after": "1h"}});
    let resources = json!({"gpus": 2, "cpus": 2, "memory": "1Gi"});
    let stated = show(
        "stated",
        json!({"command": "true", "resources": resources, "limits": {"timeout": 60}, "tidegate": own}),
    );
    assert_eq!(
        (stated.get("defaults"), &stated["priority"], stated.get("timeout")),
        (None, &json!(50), None)
    );

    let script = json!({"command": "true", "resources": {"gpus": 1, "cpus": 1}, "tidegate": {"slurm": {}}});
    assert_eq!(show("script", script)["need"]["vcpu"], 8);

    let debug = show("debug", json!({"command": "true", "tidegate": {"class": "debug"}}));
    assert_eq!(
        [&debug["class"], &debug["priority"], &debug["timeout"]],
        [&json!("debug"), &json!(75), &json!(1800)]
    );
    assert_eq!(debug["job"].get("tidegate"), None, "nodes of earlier releases would refuse the key");
    assert_eq!(server.get("/runs/debug/job").json()["job"]["tidegate"]["class"], "debug");
}

#[test]
fn jobs_and_pipeline_steps_that_exceed_a_limit_are_refused_at_submission() {
    let (server, ann) = start_lab();
    let long = json!({"command": "true", "limits": {"timeout": "3d"}});
    let hour = json!({"command": "true", "limits": {"timeout": "1h"}});
    let cases = [
        (long.clone(), "at most 2d"),
        (json!({"command": "exec tidegate inside serve -- true"}), "asks for no time limit"),
        (json!({"jobs": {"first": hour, "second": long}}), "at most 2d"),
        (json!({"jobs": {"only": hour}, "tidegate": {"priority": 90}}), "priority of at most 50"),
        (json!({"jobs": {"only": hour}, "tidegate": {"class": "debug"}}), "at most 30m"),
        (json!({"jobs": {"only": hour}, "tidegate": {"class": "debgu"}}), "has no class debgu"),
    ];
    for (job, reason) in cases {
        let (status, text) = submit(&server, &ann, "refused", job);
        assert!(status == 422 && text.contains(reason), "{reason}: {text}");
    }
    let of_operator = server.post("/runs", &json!({"name": "exempt", "job": {"jobs": {"only": long}}}));
    assert_eq!(of_operator.status, 201, "{of_operator:?}");
}

#[test]
fn pool_rules_and_queue_order_survive_reapplying_the_pool() {
    let (server, _) = start_lab();
    let before = server.get("/pools/default").json();
    assert_eq!(before["order"], "people");
    let view: tidegate_api::PoolView = serde_json::from_value(before.clone()).unwrap();
    assert_eq!(server.put("/pools/default", &view.file()).json(), before);

    let invalid = json!({"headroom": 1, "defaults": {"time": "2h"}, "limits": {"time": "1h"}});
    assert_eq!(server.put("/pools/default", &build_pool(invalid)).problem(), "bad-pool");
    assert_eq!(server.get("/pools/default").json(), before);

    for (stated, after_removal) in [("people", "people"), ("fair", "fair"), ("strict", "fair")] {
        assert_eq!(
            server.put("/pools/default", &build_pool(json!({"order": stated}))).json()["order"],
            stated
        );
        assert_eq!(server.put("/pools/default", &build_pool(json!({}))).json()["order"], after_removal);
    }
}

#[test]
fn runs_of_a_team_member_count_against_the_teams_quota() {
    let (server, ann) = start_lab();
    let ben = create(&server, "ben", "contributor", &["default"]);
    assert_eq!(
        server.put("/teams/nlp", &json!({"add": ["ann"], "closed": true})).json()["members"],
        json!(["ann"])
    );
    assert!(send(&server, &ann, "GET", "/whoami", &Value::Null).1.contains(r#""teams":{"default":["nlp"]}"#));
    assert_eq!(
        submit(&server, &ben, "guest", json!({"command": "true", "tidegate": {"team": "nlp"}})).0,
        403
    );

    assert_eq!(
        server.put("/run-quotas", &json!({"unit": "queued", "each_user": true, "limit": 1})).status,
        200
    );
    assert_eq!(submit(&server, &ann, "first", json!({"command": "true"})).0, 201);
    let (status, text) = submit(&server, &ann, "second", json!({"command": "true"}));
    assert!(status == 422 && text.contains("queued runs of user ann"), "{text}");

    let team = server.get("/shares").json()["items"][0]["teams"][0].clone();
    let person = &team["people"][0];
    assert_eq!(
        [&team["team"], &person["user"], &person["share"]["queued"]],
        [&json!("nlp"), &json!("ann"), &json!(1)]
    );
    assert_eq!(person["share"]["quotas"][0]["limit"], 1);
    assert!(server.get("/audit").text.contains("team.set"));
    assert_eq!([server.delete("/teams/nlp").status, server.delete("/teams/nlp").status], [204, 404]);
}

#[test]
fn runs_without_a_team_are_shown_once_under_the_team_of_their_pool() {
    let server = TestGateway::start();
    server.put("/pools/default", &build_pool(json!({"team": "nlp"})));
    assert_eq!(server.post("/runs", &json!({"name": "r", "job": {"command": "true"}})).status, 201);
    let teams = server.get("/shares").json()["items"][0]["teams"].clone();
    assert_eq!((teams.as_array().unwrap().len(), &teams[0]["team"]), (1, &json!("nlp")), "{teams}");
    assert_eq!(teams[0]["share"]["fair_share"]["entitled"], 1.0);
}

#[test]
fn setting_an_ineffective_quota_returns_a_warning() {
    let server = TestGateway::start();
    let mut pool = build_pool(json!({"team": "nlp", "order": "fair"}));
    pool["max_instances"] = 2.into();
    assert_eq!(server.put("/pools/lab", &pool).status, 200);
    for (quota, expected) in [
        (json!({"unit": "gpus:a100", "limit": 8}), ""),
        (json!({"unit": "gpus:H100", "limit": 8}), "have no H100 GPUs"),
        (json!({"unit": "gpus", "pool": "lba", "limit": 8}), "has no pool lba"),
        (json!({"unit": "runs", "class": "debug", "limit": 8}), "have no class debug"),
        (json!({"unit": "runs", "user": "ann", "limit": 8}), "there is no user ann"),
        (json!({"unit": "gpus", "user": "admin", "allowance": {"weight": 2}}), "`order: people`"),
        (json!({"unit": "gpus", "team": "nlp", "allowance": {"nominal": 9}}), "add up to 9 GPUs, but only 8"),
        (json!({"unit": "gpus", "limit": 6}), "do not lend"),
    ] {
        let set = server.put("/run-quotas", &quota);
        let warnings = set.json().get("warnings").map(Value::to_string).unwrap_or_default();
        assert!(set.status == 200 && warnings.contains(expected), "{quota}: {set:?}");
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{quota}: {set:?}");
    }
}

#[test]
fn the_quota_of_a_static_pool_is_listed_with_the_vm_quotas() {
    let server = TestGateway::start();
    server.put("/pools/lab", &json!({"type": "amlcompute", "tidegate": {"provider": "static"}}));
    let quota =
        json!({"family": "lab", "region": "machines", "workspace": "default", "team": "nlp", "limit": 16});
    let set = server.put("/quotas", &quota).json();
    assert_eq!((&set["limit"], set.get("ignored"), set.get("warnings")), (&json!(16), None, None), "{set}");
    assert_eq!(server.get("/quotas").json()["items"], json!([set]));
    assert_eq!(server.get("/run-quotas").json()["items"], json!([]));
}

#[test]
fn a_time_that_the_pool_would_shorten_is_refused_except_in_a_stored_schedule() {
    let server = TestGateway::start();
    assert_eq!(server.put("/pools/default", &build_pool(json!({}))).status, 200);
    let ann = create(&server, "ann", "contributor", &["default"]);
    let slow_stop = json!({"command": "true", "tidegate": {"grace_period": "1d"}});
    let trigger = json!({"type": "cron", "expression": "0 0 1 1 *"});
    let schedule = json!({"definition": {"trigger": trigger, "create_job": slow_stop}});
    assert_eq!(send(&server, &ann, "PUT", "/schedules/yearly", &schedule).0, 201);
    assert_eq!(server.put("/pools/default", &build_pool(json!({"limits": {"time": "2d"}}))).status, 200);

    let slow_start = json!({"command": "true", "tidegate": {"prepare": "true", "prepare_timeout": "30d"}});
    for (job, expected) in
        [(slow_stop, "grace period of at most 15m"), (slow_start, "stops `prepare` after 2d")]
    {
        let (status, text) = submit(&server, &ann, "slow", job);
        assert!(status >= 400 && text.contains(expected), "{text}");
    }
    let (status, text) = send(&server, &ann, "POST", "/schedules/yearly/trigger", &json!({}));
    assert_eq!(status, 200, "{text}");
}

#[test]
fn a_submission_warns_of_its_budget() {
    let (server, ann) = start_lab();
    let quota =
        json!({"unit": "gpus", "each_user": true, "allowance": {"budget": {"hours": 3, "period": "month"}}});
    assert_eq!(server.put("/run-quotas", &quota).status, 200);
    let (_, text) = submit(&server, &ann, "greedy", json!({"command": "true", "resources": {"gpus": 4}}));
    assert!(text.contains("may use 4.0 hours of the budget"), "{text}");
    let (status, text) =
        submit(&server, &ann, "modest", json!({"command": "true", "resources": {"gpus": 3}}));
    assert!(status == 201 && !text.contains("budget"), "{text}");
}

#[test]
fn a_submission_warns_if_one_run_exceeds_a_limit() {
    let (server, ann) = start_lab();
    let quota = json!({"unit": "gpus", "each_user": true, "limit": 2});
    assert_eq!(server.put("/run-quotas", &quota).status, 200);
    for (name, gpus, is_warned) in [("small", 2, false), ("large", 3, true)] {
        let (status, text) =
            submit(&server, &ann, name, json!({"command": "true", "resources": {"gpus": gpus}}));
        assert_eq!((status, text.contains("by itself")), (201, is_warned), "{text}");
    }
}

#[test]
fn a_chosen_default_team_outlasts_new_memberships() {
    let (server, ann) = start_lab();
    let join =
        |team: &str| server.put(&format!("/teams/{team}"), &json!({"add": ["ann"]})).json().to_string();
    let choose = |team: &str| send(&server, &ann, "POST", &format!("/teams/{team}/default"), &json!({})).0;
    join("nlp");
    assert!(join("ml101").contains("`tidegate team set nlp --default-for ann`"));
    assert_eq!([choose("vision"), choose("nlp")], [400, 200]);
    assert!(!join("algebra").contains("--default-for"));
    assert_eq!(submit(&server, &ann, "research", json!({"command": "true"})).0, 201);
    assert_eq!(server.get("/runs/research").json()["team"], "nlp");
}
