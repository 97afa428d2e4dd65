//! Content is readable only through a workspace that has it.

use crate::cluster::{GatewayCluster, wait_for};
use crate::harness::{TestGateway, job};
use crate::users::create;
use serde_json::{Value, json};
use std::io::Write;
use tidegate_store::{Digest, FolderTree, TreeEntry, TreeKind};

/// A user at one controller.
#[derive(Clone, Copy)]
struct ContentUser<'a>(&'a TestGateway, &'a str);

impl ContentUser<'_> {
    fn send(self, request: &str, body: &str) -> (u16, String) {
        let ContentUser(server, token) = self;
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.1\nHost: {}\nAuthorization: Bearer {token}\nContent-Length: {length}",
            server.address
        );
        server.raw_with_body(&head, body)
    }

    fn upload(self, content: &str, query: &str) -> u16 {
        self.send(&format!("PUT /api/v1/blobs/{}{query}", Digest::of(content.as_bytes())), content).0
    }

    /// Whether the content is there for this user. All routes must agree.
    fn reads(self, content: &str) -> bool {
        let digest = Digest::of(content.as_bytes()).to_string();
        let [get, head] =
            ["GET", "HEAD"].map(|method| self.send(&format!("{method} /api/v1/blobs/{digest}"), "").0);
        assert!(get == head && [200, 404].contains(&get), "{get} {head}");
        let (_, missing) = self.send("POST /api/v1/blobs:missing", &json!({"digests": [digest]}).to_string());
        assert!(get == 200 || missing.contains(&digest), "{missing}");
        let (_, batch) = self.send("POST /api/v1/blobs:read", &json!({"digests": [digest]}).to_string());
        assert!(get == 200 || !batch.contains(&digest), "{batch}");
        get == 200
    }

    fn submit(self, workspace: &str, key: &str, value: Value) -> (u16, String) {
        let mut job = job();
        job[key] = value;
        self.send("POST /api/v1/runs", &json!({"workspace": workspace, "job": job}).to_string())
    }
}

/// Makes a pool in the workspaces `a` and `b`. Returns the tokens of ann and abe, who work in `a`, and of bob in `b`.
fn with_pools(server: &TestGateway) -> [String; 3] {
    for workspace in ["a", "b"] {
        // A machine that joins later may be able to build an image.
        let pool = json!({"type": "amlcompute", "tidegate": {"provider": "static"}});
        let made = server.put(&format!("/pools/default?workspace={workspace}"), &pool);
        assert!(made.status < 300, "{made:?}");
    }
    [("ann", "a"), ("abe", "a"), ("bob", "b")]
        .map(|(name, workspace)| create(server, name, "contributor", &[workspace]))
}

fn input(content: &str) -> Value {
    json!({"data": {"path": format!("blob:{}", Digest::of(content.as_bytes()))}})
}

#[test]
fn an_upload_is_private_to_its_user_until_a_run_references_it() {
    let cluster = GatewayCluster::start();
    let tokens = with_pools(cluster.server(cluster.leader()));
    let at = |id| [0, 1, 2].map(|user| ContentUser(cluster.server(id), &tokens[user]));
    let [ann, ..] = at(1);
    let [ann_elsewhere, ..] = at(2);
    let [_, abe, bob] = at(3);
    assert_eq!(ann.upload("data", ""), 201);
    assert!(ann_elsewhere.reads("data") && !abe.reads("data") && !bob.reads("data"));
    let (status, response) = ann_elsewhere.submit("a", "inputs", input("data"));
    // The status is 200 if the leader changed meanwhile, because the resent command then finds the existing run.
    assert!(matches!(status, 200 | 201), "{response}");
    assert!(abe.reads("data") && !bob.reads("data"));
    assert_eq!((ann.upload("shared", "?workspace=a"), ann.upload("shared", "?workspace=b")), (201, 403));
    assert!(abe.reads("shared") && !bob.reads("shared"));
    assert_eq!(bob.upload("data", ""), 201);
    assert!(bob.reads("data"), "the bytes are the proof");
}

#[test]
fn knowing_a_digest_gives_no_access_to_content_of_another_workspace() {
    let server = TestGateway::start();
    let tokens = with_pools(&server);
    let [ann, abe, bob] = [0, 1, 2].map(|user| ContentUser(&server, &tokens[user]));
    let digest = Digest::of(b"data");
    let file = TreeEntry { path: "f".into(), kind: TreeKind::File { digest, size: 4, executable: false } };
    let tree =
        server.controller().blobs().local().put(FolderTree::new(vec![file]).unwrap().encode()).unwrap();
    let bytes = server.get(&format!("/blobs/{tree}")).bytes;
    assert_eq!(server.put_bytes(&format!("/blobs/{tree}?workspace=b"), &bytes).status, 201);
    assert_eq!(ann.upload("data", ""), 201);
    let build = json!({"build": {"path": format!("tree:{tree}")}});
    for (key, value) in
        [("inputs", input("data")), ("code", json!(format!("tree:{tree}"))), ("environment", build.clone())]
    {
        let (status, response) = bob.submit("b", key, value);
        assert!(status == 400 && response.contains(&format!("blob {digest} is not stored")), "{response}");
    }
    let definition = json!({"definition": build});
    assert_eq!(bob.send("PUT /api/v1/environments/e?workspace=b", &definition.to_string()).0, 400);
    assert_eq!(bob.submit("b", "description", json!(format!("blob:{digest}"))).0, 201);
    assert!(!bob.reads("data") && !abe.reads("data"));
    assert_eq!(server.put("/environments/built?workspace=a", &definition).status, 201);
    assert!(abe.reads("data") && !bob.reads("data"), "an environment names it");
}

#[test]
fn a_batch_has_only_what_its_caller_may_read() {
    let server = TestGateway::start();
    let tokens = with_pools(&server);
    let reader = create(&server, "rea", "reader", &["a"]);
    let [ann, bob, rea] = [&tokens[0], &tokens[2], &reader].map(|token| ContentUser(&server, token));
    let contents = ["of ann alone", "of workspace a", "of workspace b", "not stored"];
    assert_eq!(ann.upload(contents[0], ""), 201);
    assert_eq!(ann.upload(contents[1], "?workspace=a"), 201);
    assert_eq!(bob.upload(contents[2], "?workspace=b"), 201);

    let wanted = json!({"digests": contents.map(|content| Digest::of(content.as_bytes()).to_string())});
    let read = |user: ContentUser<'_>| {
        let (status, batch) = user.send("POST /api/v1/blobs:read", &wanted.to_string());
        assert_eq!(status, 200, "{batch}");
        contents.map(|content| batch.contains(content))
    };
    assert_eq!(read(ann), [true, true, false, false]);
    assert_eq!(read(rea), [false, true, false, false]);
    assert_eq!(read(bob), [false, false, true, false]);
}

#[test]
fn a_dry_run_checks_content_as_a_submission_does() {
    let server = TestGateway::start();
    let tokens = with_pools(&server);
    let [ann, _, bob] = [0, 1, 2].map(|user| ContentUser(&server, &tokens[user]));
    let dry_run = |user: ContentUser<'_>, workspace: &str, key: &str, value: Value| {
        let request = json!({"name": "r", "workspace": workspace, "job": {"command": "true", key: value}});
        user.send("POST /api/v1/runs:dry-run", &request.to_string())
    };
    let missing =
        format!("would be refused now. job.inputs.data.path: blob {} is not stored", Digest::of(b"data"));
    let warns = |user, workspace| {
        let (status, response) = dry_run(user, workspace, "inputs", input("data"));
        assert_eq!(status, 200, "{response}");
        response.contains(&missing)
    };
    assert!(warns(ann, "a"));
    assert_eq!(ann.upload("data", ""), 201);
    assert!(!warns(ann, "a"));
    assert!(warns(bob, "b"), "the content of others looks as if it were not stored");
    let file_as_folder = json!(format!("tree:{}", Digest::of(b"data")));
    let (status, response) = dry_run(ann, "a", "code", file_as_folder.clone());
    assert!(status == 422 && response.contains("not-a-tree"), "{response}");
    assert_eq!(ann.submit("a", "code", file_as_folder).0, 422);
}

#[test]
fn passwords_in_urls_are_hidden_and_secrets_are_checked() {
    let server = TestGateway::with_pool();
    let environment = |password: &str| {
        let index = format!("--extra-index-url http://ann:{password}@index/simple");
        json!({"conda_file": {"dependencies": [{"pip": [index, "rich"]}]}})
    };
    let submit = |name: &str, password| {
        server.post(
            "/runs",
            &json!({"name": name, "job": {"command": "true", "environment": environment(password)}}),
        )
    };
    assert_eq!(submit("r", "hunter2").status, 201);
    let added = server.put("/environments/e", &json!({"definition": environment("hunter2")}));
    for response in [server.get("/runs/r"), added, server.get("/environments/e/versions/1")] {
        let text = response.json().to_string();
        assert!(text.contains("ann:****@index") && !text.contains("hunter2"), "{text}");
    }
    assert_eq!(submit("copy", "****").problem(), "hidden-password");
    assert!(submit("s", "${{secrets.index}}").json()["detail"].as_str().unwrap().contains("index"));
}

#[test]
fn an_interrupted_upload_can_be_resumed_only_by_its_user() {
    let server = TestGateway::start();
    let [ann, _, bob] = with_pools(&server);
    let content = "weights ".repeat(32_769);
    let path = format!("/api/v1/blobs/{}", Digest::of(content.as_bytes()));
    let head = |token: &str, offset: &str, length: usize| {
        let host = server.address;
        format!(
            "PUT {path} HTTP/1.1\nHost: {host}\nAuthorization: Bearer {token}\nUpload-Offset: {offset}\nContent-Length: {length}"
        )
    };
    let offset = |token: &str| ContentUser(&server, token).send(&format!("POST {path}/upload"), "").1;
    let mut broken = server.begin(&head(&ann, "0", content.len()));
    broken.write_all(&content.as_bytes()[..262_144]).unwrap();
    wait_for("the first bytes", || offset(&ann).contains(r#""offset":262144"#).then_some(()));
    drop(broken);
    assert!(offset(&bob).contains(r#""offset":0"#));

    let rest = |token: &str, offset: &str| server.raw_with_body(&head(token, offset, 8), "weights ").0;
    assert_eq!([rest(&bob, "262144"), rest(&ann, "-1"), rest(&ann, &u64::MAX.to_string())], [409, 400, 413]);
    assert_eq!(rest(&ann, "262144"), 201);
    assert!(ContentUser(&server, &ann).reads(&content) && !ContentUser(&server, &bob).reads(&content));
}
