//! A reconciler panics. The server has no switch for that, so it runs in this process, with a logger that panics inside a chosen
//! span.

use crate::harness::{BINARY, StoryHome};
use serde_json::Value;
use std::fmt::Debug;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use tidegate_server::{RunningServer, StandaloneOptions};
use tidegate_tests::wait::DEADLINE;
use tracing::field::Field;
use tracing::span::{Attributes, Id};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

const PIPELINE: &str = "type: pipeline\njobs:\n  only:\n    command: 'true'\n";

/// While it is armed, it panics when work begins in a span with this `name`.
#[derive(Clone)]
struct PanickingLogger {
    name: &'static str,
    is_armed: Arc<AtomicBool>,
}

struct ChosenSpan;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for PanickingLogger {
    fn on_new_span(&self, fields: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        fields.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "name" && format!("{value:?}").trim_matches('"') == self.name {
                context.span(id).unwrap().extensions_mut().insert(ChosenSpan);
            }
        });
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let is_chosen =
            context.event_span(event).is_some_and(|span| span.extensions().get::<ChosenSpan>().is_some());
        // Do not panic again on the event that reports the panic, which has a `reason` field.
        let is_report = event.metadata().fields().field("reason").is_some();
        if is_chosen && !is_report && self.is_armed.load(Ordering::SeqCst) {
            panic!("a planted bug");
        }
    }
}

struct BuggyServer {
    home: StoryHome,
    url: String,
    token: String,
    logger: PanickingLogger,
}

impl BuggyServer {
    fn with_bug_in(name: &'static str, story: fn(&BuggyServer)) {
        let home = StoryHome::new();
        home.write("job/pipeline.yml", PIPELINE);
        let options =
            StandaloneOptions { program: BINARY.into(), ..StandaloneOptions::new(home.path().join("data")) };
        let logger = PanickingLogger { name, is_armed: Arc::new(true.into()) };
        // Register a second subscriber. With only one, `tracing` caches the interest of the first thread that reaches a
        // callsite for all threads.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _on_this_thread =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(logger.clone()));
        actix_rt::System::new().block_on(async {
            let (running, _pools) = RunningServer::standalone(options, drop).await.unwrap();
            let server = Arc::new(BuggyServer {
                home,
                url: running.url.clone(),
                token: running.token.clone(),
                logger,
            });
            let shared = server.clone();
            let outcome = tokio::task::spawn_blocking(move || {
                shared.log_in();
                story(&shared);
            })
            .await;
            running.drain(true).await;
            running.stop().await.unwrap();
            outcome.unwrap();
        });
    }

    fn log_in(&self) {
        let token = File::open(self.home.write("token", &self.token)).unwrap();
        let login = self.home.command(&format!("login {}", self.url)).stdin(token).output().unwrap();
        assert!(login.status.success(), "{login:?}");
    }

    fn remove_bug(&self) {
        self.logger.is_armed.store(false, Ordering::SeqCst);
    }

    /// Waits until `doctor` has exactly one finding about reconcilers and it contains `text`. Returns that finding.
    fn wait_for_finding(&self, text: &str) -> Value {
        let started_at = Instant::now();
        loop {
            let report = self.home.run("doctor -o json").json();
            let items = report["items"].as_array().unwrap().iter();
            let found: Vec<&Value> = items.filter(|item| item["check"] == "reconcilers").collect();
            if let [only] = found[..]
                && only["text"].as_str().unwrap().contains(text)
            {
                return only.clone();
            }
            assert!(started_at.elapsed() < DEADLINE, "`doctor` does not say {text:?}: {report}");
        }
    }

    fn metric(&self, name: &str, reconciler: &str) -> u64 {
        let address = self.url.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).unwrap();
        let headers = format!("Host: {address}\r\nAuthorization: Bearer {}\r\nConnection: close", self.token);
        write!(stream, "GET /metrics HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        let series = format!("tidegate_reconciler_{name}{{reconciler=\"{reconciler}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&series)).expect(&text).parse().unwrap()
    }

    fn wait_until_completed(&self, run: &str) {
        self.home.until(&format!("run show {run} -o json"), |run| run["state"] == "Completed");
    }
}

#[test]
fn panicking_reconciler_is_reported_and_restarted_while_others_continue() {
    BuggyServer::with_bug_in("pipelines", |server| {
        let home = &server.home;
        let down = server.wait_for_finding("the `pipelines` reconciler is down");
        assert_eq!(down["result"], "failed");
        assert!(down["text"].as_str().unwrap().ends_with("it panicked: a planted bug"), "{down}");
        home.run("submit job/pipeline.yml --name waits").ok();

        // Two other reconcilers must still check and publish this output.
        home.write(
            "job/data.yml",
            "command: touch ${{outputs.out}}/file\noutputs:\n  out: {type: uri_folder, name: made}\n",
        );
        home.run("submit job/data.yml --name publishes").ok();
        server.wait_until_completed("publishes");
        home.run("data show made").ok();
        assert_eq!(home.run("run show waits -o json").json()["state"], "Queued");

        server.remove_bug();
        server.wait_until_completed("waits");
        assert_eq!(server.wait_for_finding("the `pipelines` reconciler runs after")["result"], "warning");
        assert_eq!(server.metric("up", "pipelines"), 1);
        assert!(server.metric("failures_total", "pipelines") > 0);
        assert_eq!(server.metric("failures_total", "publishing"), 0);
    });
}

#[test]
fn pipeline_that_panics_the_reconciler_does_not_block_others() {
    BuggyServer::with_bug_in("poisonous", |server| {
        server.home.run("submit job/pipeline.yml --name poisonous").ok();
        assert_eq!(
            server.wait_for_finding("it panicked on run poisonous: a planted bug")["result"],
            "warning"
        );
        server.home.run("submit job/pipeline.yml --name healthy").ok();
        server.wait_until_completed("healthy");
        server.remove_bug();
        server.wait_until_completed("poisonous");
    });
}
