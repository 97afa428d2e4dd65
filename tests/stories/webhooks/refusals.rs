//! What waits when a mail server or a webhook refuses something.

use super::WebhookReceiver;
use super::personal::{MailServer, PASSWORD};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster, TestHome, wait};

#[test]
fn a_wrong_password_is_tried_once_and_a_refused_email_delays_no_other() -> Result<()> {
    let Some(mut mail) =
        MailServer::start("a_wrong_password_is_tried_once_and_a_refused_email_delays_no_other")?
    else {
        return Ok(());
    };
    mail.set_mode("accept")?;
    mail.home.write("given", "wrong")?;
    let settings =
        format!("[notifications]\nallow_domains = ['lab.test']\n{}", mail.format_settings("given"));
    let config = mail.home.write("server.toml", settings)?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    let submit = |user: &str, token: &str, name: &str, command: &str| {
        let line = format!("submit --wait --name {name} --notify-email {user}@lab.test --");
        CommandResult::run(cluster.command().env("TIDEGATE_TOKEN", token).args(line.split(' ')).arg(command))
    };

    let mut token = String::new();
    for user in ["ann", "ben", "cem"] {
        let added =
            cluster.tidegate(["user", "create", user, "--role", "contributor", "-o", "json"])?.succeeded()?;
        serde_json::from_str::<Value>(&added.stdout)?["token"]
            .as_str()
            .unwrap_or_default()
            .clone_into(&mut token);
        submit(user, &token, &format!("of-{user}"), "true")?.succeeded()?;
    }
    let finding = "the email of 3 users fails, with 3 waiting: the mail server did not accept the login";
    wait::until_value(
        finding,
        || Ok(cluster.tidegate(["doctor"])?.stdout),
        |report| report.contains(finding),
    )?;
    assert_eq!(std::fs::read_to_string(mail.home.path().join("logins"))?.lines().count(), 1);

    // One person's change of settings ends the pause for everyone.
    mail.home.write("given", PASSWORD)?;
    let as_last_user = |line: &str| {
        CommandResult::run(cluster.command().env("TIDEGATE_TOKEN", &token).args(line.split(' ')))
    };
    as_last_user("notify set --email cem@lab.test")?.succeeded()?;
    mail.wait_for_subject("run of-ann ")?;

    submit("cem", &token, "spam", "true")?.succeeded()?;
    submit("cem", &token, "later", "true")?.succeeded()?;
    mail.wait_for_subject("run later ")?;
    let is_kept = |shown: &String| {
        shown.contains("2 delivered, 1 waiting, 0 dropped") && shown.contains("looks like spam")
    };
    wait::until_value("the refused message", || Ok(as_last_user("notify show")?.stdout), is_kept).map(drop)
}

#[test]
fn a_json_webhook_gets_new_events_only_by_name_and_obeys_retry_after() -> Result<()> {
    let receiver = WebhookReceiver::start()?;
    let home = TestHome::new()?;
    let config =
        home.write("server.toml", format!("notifications.allow_hosts = ['{}']", receiver.address))?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    let caller = cluster.caller()?;
    let change = json!({"webhook": {"format": "json", "url": format!("http://{}/inbox", receiver.address)}});
    ensure!(caller.send("PUT /api/v1/notifications", change.to_string().as_bytes())?.status == 200);
    let run = |line: &str| cluster.tidegate(line.split(' '));

    for (name, events) in [("quiet", "default,resized"), ("named", "element_failed,failed")] {
        run(&format!("submit --wait --name {name} --notify {events} --array 1-2%1 -- false"))?
            .ended_with(1)?;
        receiver.wait_for(true, "/inbox", &format!("run {name} of admin failed"))?;
    }
    let early: Vec<_> =
        receiver.all().into_iter().filter(|message| message.body.contains("run.element_failed")).collect();
    ensure!(early.len() == 1 && early[0].body.contains("run named "), "{early:?}");

    // Without the header, the first retry would come after a second.
    receiver.set_response("429 Too Many Requests\r\nRetry-After: 3600");
    run("submit --wait --name first -- true")?.succeeded()?;
    receiver.wait_for(false, "/inbox", "run first ")?;
    receiver.set_response("200 OK");
    run("submit --wait --name second -- sleep 3")?.succeeded()?;
    let status = caller.get("/notifications")?.json::<Value>()?["channels"][0].take();
    ensure!(status["waiting"] == 2 && status["failures"] == 1 && status["dropped"] == 0, "{status}");
    run("notify test")?.succeeded().map(drop)
}
