//! The bounds of jobs and teams on the VMs of serverless runs.

use crate::harness::{HttpReply, TestGateway};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_scheduler::Core;
use tidegate_scheduler::job::JobSettings;

const SMALL: &str = "Standard_D2s_v5";
const LARGE: &str = "Standard_D8s_v5";

/// Submits a held job with these `tidegate` keys, and `more` keys at its top.
fn submit(server: &TestGateway, name: &str, mut keys: Value, mut more: Value) -> HttpReply {
    keys["hold"] = true.into();
    (more["command"], more["tidegate"]) = ("true".into(), keys);
    server.post("/runs", &json!({"name": name, "job": more}))
}

fn assert_says(reply: &HttpReply, status: u16, text: &str) {
    assert!(reply.status == status && reply.text.contains(text), "{reply:?}");
}

/// Returns the settings that the core has of a run, and its offers as `SIZE TIER`.
fn load_offers(server: &TestGateway, name: &'static str) -> (JobSettings, BTreeSet<String>) {
    let read = move |core: &Core| {
        let state = core.state();
        let (id, _) = state.find_run("default", name).unwrap();
        let offers = state.list_offers(id).iter().map(|offer| state.offer(*offer).unwrap());
        let offers = offers.map(|offer| format!("{} {}", offer.size.name, offer.tier)).collect();
        (state.settings(id).cloned().unwrap_or_default(), offers)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(server.controller().read(read)).unwrap()
}

#[test]
fn the_keys_reach_the_core_and_a_copy_but_not_the_stored_job() {
    let server = TestGateway::with_pool();
    let spot = json!({"queue_settings": {"job_tier": "spot"}});
    let keys =
        json!({"dedicated_after": "600s", "max_price": 0.5, "vm_sizes": [SMALL, LARGE], "resumes": true});
    assert_says(&submit(&server, "a", keys.clone(), spot.clone()), 201, "");

    let (settings, offers) = load_offers(&server, "a");
    let both_tiers =
        [SMALL, LARGE].map(|size| ["dedicated", "low_priority"].map(|tier| format!("{size} {tier}")));
    assert_eq!(offers, both_tiers.into_iter().flatten().collect());
    assert_eq!((settings.price_bound.max, settings.price_bound.is_stated), (Some(500_000), true));
    assert_eq!(settings.min_agent_protocol, 0);

    let run = server.get("/runs/a").json();
    let shown = ["max_price", "dedicated_after_seconds", "resumes"].map(|key| run[key].clone());
    assert_eq!(json!(shown), json!([0.5, 600, true]));
    assert_eq!(run["job"].get("tidegate"), None, "an agent of the last release knows none of them");
    assert_eq!(server.get("/runs/a/job").json()["job"]["tidegate"], keys);
    assert_says(&submit(&server, "a", json!({}), spot), 200, "");
}

#[test]
fn restart_arguments_imply_that_a_run_resumes() {
    let server = TestGateway::with_pool();
    assert_says(&submit(&server, "told", json!({"on_resume": "--resume"}), json!({})), 201, "");
    assert_says(
        &submit(&server, "stays", json!({"on_resume": "--resume", "resumes": false}), json!({})),
        201,
        "",
    );
    assert_eq!(["told", "stays"].map(|name| load_offers(&server, name).0.resumes), [Some(true), Some(false)]);
}

#[test]
fn a_bound_that_cannot_work_is_refused() {
    let server = TestGateway::with_pool();
    let named = json!({"resources": {"instance_type": SMALL}});
    for (keys, more, text) in [
        (json!({"max_price": 1}), json!({"compute": "default"}), "a run in a named pool"),
        (json!({"vm_sizes": [SMALL]}), json!({"compute": "default"}), "a run in a named pool"),
        (json!({"vm_sizes": [LARGE]}), named.clone(), "together with `resources.instance_type`"),
        (json!({"vm_sizes": [SMALL, "Standard_D2s_v55"]}), json!({}), "Standard_D2s_v55"),
        (json!({"max_price": 0.05}), named, "Standard_D2s_v5, costs $0.096"),
    ] {
        let reply = submit(&server, "x", keys, more);
        assert!(reply.status >= 400 && reply.text.contains(text), "{reply:?}");
    }
}

#[test]
fn a_run_that_counts_on_dedicated_vms_and_gets_none_is_warned() {
    let server = TestGateway::with_pool();
    let spot = json!({"queue_settings": {"job_tier": "spot"}, "resources": {"instance_type": SMALL}});
    let warning = "can find no dedicated VM";
    assert_says(
        &submit(&server, "poor", json!({"dedicated_after": 1, "max_price": 0.09}), spot.clone()),
        201,
        warning,
    );
    assert!(!submit(&server, "rich", json!({"dedicated_after": 1}), spot).text.contains(warning));

    let pool = |tier| json!({"size": "Standard_D64s_v5", "tier": tier, "max_instances": 0});
    let in_pool = |name| submit(&server, name, json!({"dedicated_after": "1m"}), json!({"compute": "cheap"}));
    assert_says(&server.put("/pools/cheap", &pool("low_priority")), 200, "");
    assert_says(&in_pool("alone"), 201, warning);
    assert_says(&server.put("/pools/dear", &pool("dedicated")), 200, "");
    assert!(!in_pool("backed").text.contains(warning));
}

#[test]
fn a_team_bounds_its_runs_by_every_way_in() {
    let server = TestGateway::with_pool();
    let (serverless, large) =
        (json!({"compute": "serverless"}), json!({"resources": {"instance_type": LARGE}}));
    assert_says(&submit(&server, "earlier", json!({}), large.clone()), 201, "");
    let owner = server.get("/runs/earlier").json()["owner"].clone();
    let bounds = json!({"add": [owner], "max_price": 0.25, "vm_sizes": ["Standard_D4s_v5", SMALL]});
    assert_eq!(server.put("/teams/nlp", &bounds).json()["max_price"], 0.25);

    assert_says(&submit(&server, "plain", json!({}), serverless.clone()), 201, "");
    let (settings, offers) = load_offers(&server, "plain");
    assert_eq!((settings.price_bound.max, settings.price_bound.is_stated), (Some(250_000), false));
    assert_eq!(offers, BTreeSet::from(["Standard_D4s_v5 dedicated".to_owned()]));
    assert_says(
        &submit(&server, "greedy", json!({"max_price": 9}), serverless),
        201,
        "team nlp may cost at most $0.25",
    );
    assert_eq!(server.get("/runs/greedy").json()["max_price"], 0.25);

    let pool = format!("serverless-{LARGE}");
    let step = json!({"command": "true", "resources": {"instance_type": LARGE}});
    let pipeline = |team| json!({"job": {"jobs": {"step": step}, "tidegate": {"team": team, "hold": true}}});
    for reply in [
        submit(&server, "x", json!({}), large),
        submit(&server, "x", json!({}), json!({"compute": pool})),
        server.post("/runs", &pipeline("nlp")),
        server.post("/runs/plain/set", &json!({"pool": pool})),
        server.post("/runs/earlier/set", &json!({"team": "nlp"})),
    ] {
        assert!(reply.status >= 400 && reply.text.contains("team nlp"), "{reply:?}");
    }
    assert_says(&server.post("/runs", &pipeline("other")), 201, "");

    let team = server.put("/teams/nlp", &json!({"max_price": 0, "vm_sizes": []})).json();
    assert_eq!((team.get("max_price"), team.get("vm_sizes")), (None, None));
    assert_says(&server.post("/runs/earlier/set", &json!({"team": "nlp"})), 204, "");
    assert_says(&server.put("/teams/nlp", &json!({"max_price": -1})), 400, "max_price");
}
