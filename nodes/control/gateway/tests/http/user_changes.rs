//! Changes by and of users: where a role holds, keys and tokens, and what needs a role for the cluster.

use crate::cluster::{GatewayCluster, wait_for};
use crate::harness::{TOKEN, TestGateway, job};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};

/// Sends requests with a user's token.
pub(crate) struct UserClient<'a> {
    server: &'a TestGateway,
    pub(crate) token: String,
}

impl<'a> UserClient<'a> {
    pub(crate) fn admin(server: &'a TestGateway) -> UserClient<'a> {
        UserClient { server, token: TOKEN.to_owned() }
    }

    pub(crate) fn new(server: &'a TestGateway, name: &str, role: &str, workspace: &str) -> UserClient<'a> {
        let made = server.post("/users", &json!({"name": name, "role": role, "workspaces": [workspace]}));
        UserClient::of(server, &made.json())
    }

    pub(crate) fn of(server: &'a TestGateway, made: &Value) -> UserClient<'a> {
        UserClient { server, token: made["token"].as_str().unwrap_or_else(|| panic!("{made}")).to_owned() }
    }

    /// `line` is a method and a path.
    pub(crate) fn send(&self, line: &str, body: &Value) -> (u16, Value) {
        self.send_as(&format!("{:x}", rand::random::<u128>()), line, body)
    }

    pub(crate) fn send_as(&self, key: &str, line: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let head = format!(
            "{} HTTP/1.1\nHost: {}\nAuthorization: Bearer {}\nIdempotency-Key: {key}\nContent-Length: {}",
            line.replacen(' ', " /api/v1", 1),
            self.server.address,
            self.token,
            body.len()
        );
        let (status, text) = self.server.raw_with_body(&head, &body);
        let (_, body) = text.split_once("\r\n\r\n").unwrap();
        (status, if body.is_empty() { Value::Null } else { serde_json::from_str(body).unwrap() })
    }

    pub(crate) fn get(&self, path: &str) -> (u16, Value) {
        self.send(&format!("GET {path}"), &Value::Null)
    }
}

#[test]
fn a_role_is_granted_in_the_workspace_that_the_request_names() {
    let server = TestGateway::start();
    let made = server.post("/users?workspace=vision", &json!({"name": "ann", "role": "owner"})).json();
    let granted = server.put("/users/ann/role?workspace=audio", &json!({"role": "reader"})).json();
    assert_eq!((&made["cluster"], &made["workspaces"]), (&Value::Null, &json!({"vision": "owner"})));
    assert_eq!(granted["cluster"], Value::Null);
    assert_eq!(granted["workspaces"], json!({"audio": "reader", "vision": "owner"}));
}

#[test]
fn a_new_user_gets_one_workspace_and_changes_without_a_scope_reach_that_role() {
    let server = TestGateway::start();
    let ann =
        UserClient::of(&server, &server.post("/users", &json!({"name": "ann", "role": "owner"})).json());
    assert_eq!(["/runs", "/runs?workspace=vision"].map(|path| ann.get(path).0), [200, 403]);

    let roles = |change: Value| {
        let user = server.put("/users/ann/role", &change).json();
        json!([user["cluster"], user["workspaces"]])
    };
    assert_eq!(roles(json!({"role": "reader"})), json!([null, {"default": "reader"}]));
    assert_eq!(roles(json!({"role": null})), json!([null, {}]));
    assert_eq!(roles(json!({"role": "reader", "all_workspaces": true})), json!(["reader", {}]));
    assert_eq!(ann.get("/runs?workspace=vision").0, 200);
}

#[test]
fn tokens_lapse_unless_they_never_expire() {
    let server = TestGateway::start();
    for (name, never_expires) in [("ann", false), ("ben", true)] {
        let user = json!({"name": name, "role": "reader", "never_expires": never_expires});
        assert_eq!(server.post("/users", &user).status, 201);
        let path = format!("/users/{name}/tokens");
        assert_eq!(server.post(&path, &json!({"name": "ci", "never_expires": never_expires})).status, 201);
        let tokens = server.get(&path).json();
        assert_eq!(
            [0, 1].map(|at| tokens["items"][at]["lapses_at"].is_null()),
            [never_expires; 2],
            "{tokens}"
        );
    }
}

#[test]
fn user_changes_with_an_empty_body_or_a_zero_value_are_refused() {
    let server = TestGateway::start();
    assert_eq!(server.post("/users", &json!({"name": "ann", "role": "reader"})).status, 201);
    for (path, key) in [("role", "role"), ("limit", "requests_per_second"), ("unix-user", "unix_user")] {
        let refused = server.put(&format!("/users/ann/{path}"), &json!({}));
        assert!(refused.status == 400 && refused.text.contains(key), "{refused:?}");
        assert_eq!(server.put(&format!("/users/ann/{path}"), &json!({key: null})).status, 200);
    }
    assert_eq!(server.put("/users/ann/limit", &json!({"requests_per_second": 0})).status, 400);
    for zero in ["requests_per_second", "ttl_s"] {
        assert_eq!(server.post("/users", &json!({"name": "ben", "role": "reader", zero: 0})).status, 400);
    }
}

#[test]
fn idempotency_keys_are_scoped_per_user() {
    let server = TestGateway::with_pool();
    let names = ["ann", "ben"].map(|name| {
        let user = UserClient::new(&server, name, "contributor", "default");
        assert_eq!(user.send_as("1", &format!("PUT /secrets/{name}"), &json!({"value": "x"})).0, 204);
        let submit = || user.send_as("2", "POST /runs", &json!({"job": job()}));
        let first = submit();
        let again = submit();
        assert_eq!((first.0, again.0), (201, 200), "{first:?}");
        first.1["name"].clone()
    });
    assert_ne!(names[0], names[1]);
}

#[test]
fn a_repeated_request_gets_the_same_token_from_every_controller() {
    let cluster = GatewayCluster::start();
    let other = TestGateway::start();
    let leader = cluster.leader();
    let first = UserClient::admin(cluster.followers(leader)[0]);
    let user = json!({"name": "ann", "role": "reader", "ttl_s": 3600});
    for (key, line, body) in [
        ("1", "POST /users", user),
        ("2", "POST /users/ann/token", Value::Null),
        ("3", "POST /tokens", json!({"for": "worker", "pool": "lab", "servers": ["https://tide.example:1"]})),
    ] {
        let made = wait_for("the cluster has its newest version", || {
            Some(first.send_as(key, line, &body)).filter(|(status, _)| *status != 409)
        });
        assert_eq!(made.0, 201, "{made:?}");
        for id in 1..=3 {
            assert_eq!(UserClient::admin(cluster.server(id)).send_as(key, line, &body), made);
        }
        let elsewhere = UserClient::admin(&other).send_as(key, line, &body);
        assert!(
            elsewhere.0 == 201 && elsewhere.1["token"] != made.1["token"],
            "the key alone gives no token"
        );
    }
    assert_eq!(first.get("/tokens").1["items"].as_array().unwrap().len(), 1);
    assert_eq!(first.send_as("1", "POST /users", &json!({"name": "ben", "role": "reader"})).0, 422);
}

#[test]
fn a_token_expires_and_its_user_cannot_extend_it() {
    let server = TestGateway::start();
    let made = server.post("/users", &json!({"name": "ann", "role": "reader", "ttl_s": 3600})).json();
    let ann = UserClient::of(&server, &made);
    assert!(made["expires_at"].is_string(), "{made}");
    assert_eq!(ann.get("/whoami").1["expires_at"], made["expires_at"]);
    assert_eq!(server.get("/users").json()["items"][1]["expires_at"], made["expires_at"]);
    let renewed = ann.send("POST /users/ann/token", &json!({})).1;
    assert_eq!(renewed["expires_at"], made["expires_at"]);
    let renewed = server.post("/users/ann/token", &json!({})).json();
    assert_eq!(renewed["expires_at"], made["expires_at"]);
    let ann = UserClient::of(&server, &renewed);
    for longer in [json!({"never_expires": true}), json!({"ttl_s": 7200})] {
        let (status, refused) = ann.send("POST /users/ann/token", &longer);
        assert!(status == 403 && refused.to_string().contains("--expires"), "{refused}");
    }
    let ann = UserClient::of(&server, &ann.send("POST /users/ann/token", &json!({"ttl_s": 1})).1);
    let (_, refused) = wait_for("the token expires", || Some(ann.get("/whoami")).filter(|got| got.0 == 401));
    assert!(refused.to_string().contains("expired at"), "{refused}");
    assert_eq!(server.post("/users/ann/token", &json!({})).status, 400);
    let ann =
        UserClient::of(&server, &server.post("/users/ann/token", &json!({"never_expires": true})).json());
    let (status, shown) = ann.get("/whoami");
    assert_eq!((status, &shown["expires_at"]), (200, &Value::Null));
}

#[test]
fn an_operator_lists_the_join_tokens_of_its_workspace() {
    let server = TestGateway::start();
    assert_eq!(server.post("/tokens", &json!({"for": "controller"})).status, 201);
    assert_eq!(server.post("/tokens", &json!({"for": "worker", "pool": "theirs"})).status, 201);
    let ann = UserClient::new(&server, "ann", "operator", "lab");
    let (_, made) = ann.send("POST /tokens?workspace=lab", &json!({"for": "worker", "pool": "hers"}));
    for path in ["/tokens", "/tokens?workspace=lab"] {
        assert_eq!(ann.get(path).1["items"], json!([made["view"]]));
    }
    assert_eq!(ann.get("/tokens?workspace=default").0, 403);
    assert_eq!(server.get("/tokens").json()["items"].as_array().unwrap().len(), 3);
}

#[test]
fn pool_settings_that_run_code_as_the_agent_need_a_cluster_role() {
    let server = TestGateway::start();
    let admin = UserClient::admin(&server);
    let ann = UserClient::new(&server, "ann", "owner", "default");
    let apply = |user: &UserClient<'_>, more: Value| {
        let mut own = json!({"provider": "static", "cpus": 1, "memory": "1Gi"});
        own.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        user.send("PUT /pools/lab", &json!({"type": "amlcompute", "tidegate": own}))
    };
    let (status, refused) = apply(&ann, json!({"setup": "make"}));
    assert!(status == 403 && refused.to_string().contains("whole cluster"), "{refused}");
    server.configure("preparation.containers", json!(false));
    assert_eq!(apply(&ann, json!({"containers": true})).0, 403);
    let local = json!({"type": "amlcompute", "max_instances": 0, "tidegate": {"containers": true}});
    assert_eq!(ann.send("PUT /pools/local", &local).0, 403);
    assert_eq!(apply(&admin, json!({"setup": "make", "containers": true})).0, 200);
    let (status, changed) = apply(&ann, json!({"setup": "make", "containers": true, "preemption": "bands"}));
    assert_eq!((status, &changed["tidegate"]["setup"]), (200, &json!("make")));
    assert_eq!(apply(&ann, json!({"setup": "make install"})).0, 403);
}

#[test]
fn a_user_of_one_workspace_sees_no_other_and_is_pointed_to_their_own() {
    let server = TestGateway::with_pool();
    assert_eq!(server.put("/workspaces/lab", &json!({"max_open": 5})).status, 200);
    let ann = UserClient::new(&server, "ann", "contributor", "lab");
    assert_eq!(
        ann.get("/workspaces").1["items"],
        json!([{"name": "lab", "running": 0, "open": 0, "max_open": 5}])
    );
    let (status, refused) = ann.get("/runs/any");
    assert!(status == 403 && refused["hint"].as_str().unwrap().contains("`--workspace lab`"), "{refused}");
}

#[test]
fn a_contributor_may_dry_run_a_pool_only_if_it_is_unchanged() {
    let server = TestGateway::start();
    let pool = |max: u32| json!({"type": "amlcompute", "max_instances": max});
    assert_eq!(server.put("/pools/lab", &pool(1)).status, 200);
    let ann = UserClient::new(&server, "ann", "contributor", "default");
    assert_eq!(ann.send("POST /pools/lab/dry-run", &pool(1)).1["effect"], "unchanged");
    assert_eq!(ann.send("POST /pools/lab/dry-run", &pool(2)).0, 403);
}

#[test]
fn an_event_stream_ends_with_the_reason_when_its_token_is_replaced() {
    let server = TestGateway::with_pool();
    assert_eq!(server.post("/runs", &json!({"name": "waits", "job": job()})).status, 201);
    let ann = UserClient::new(&server, "ann", "reader", "default");
    let mut events = BufReader::new(server.begin(&format!(
        "GET /api/v1/runs/waits/logs?follow=true HTTP/1.1\nHost: {}\nAuthorization: Bearer {}\nAccept: text/event-stream",
        server.address, ann.token
    )));
    let mut text = String::new();
    events.read_line(&mut text).unwrap();
    assert!(text.contains("200"), "{text}");
    assert_eq!(server.post("/users/ann/token", &json!({})).status, 201);
    events.read_to_string(&mut text).unwrap();
    assert!(text.contains("event: problem") && text.contains("was replaced"), "{text}");
}
