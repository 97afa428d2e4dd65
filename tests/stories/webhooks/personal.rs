//! Personal notifications, through Debian's aiosmtpd and a webhook receiver on loopback.

use super::{PATH, WebhookReceiver};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use tidegate_tests::{CommandResult, Replicas, TestHome, wait};

const PYTHON: &str = "/usr/bin/python3";
pub(super) const PASSWORD: &str = "mail-Xq7w2";
const CREATE_CERTIFICATE: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
     -subj /CN=mail -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";

pub(super) struct MailServer {
    pub(super) home: TestHome,
    child: Child,
    replies: Lines<BufReader<ChildStdout>>,
    port: String,
}

impl MailServer {
    /// Starts the server. Without aiosmtpd, reports `test` as skipped and returns `None`.
    pub(super) fn start(test: &str) -> Result<Option<MailServer>> {
        if !Command::new(PYTHON).args(["-c", "import aiosmtpd"]).status().is_ok_and(|status| status.success())
        {
            tidegate_skip::report_skipped(test, "python3-aiosmtpd is missing");
            return Ok(None);
        }
        let home = TestHome::new()?;
        home.write("password", format!("{PASSWORD}\n"))?;
        home.write("messages", "")?;
        CommandResult::run(
            Command::new("openssl").args(CREATE_CERTIFICATE.split(' ')).current_dir(home.path()),
        )?
        .succeeded()?;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/mail/server.py");
        let mut child = Command::new(PYTHON)
            .arg(script)
            .arg(home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut replies = BufReader::new(child.stdout.take().context("its output")?).lines();
        let port = replies.next().context("the mail server has ended")??;
        Ok(Some(MailServer { home, child, replies, port }))
    }

    pub(super) fn set_mode(&mut self, mode: &str) -> Result<()> {
        writeln!(self.child.stdin.as_mut().context("its input")?, "{mode}")?;
        self.replies.next().context("the mail server has ended")??;
        Ok(())
    }

    /// Returns the settings with which a controller sends its email here, with the password in `password_file`.
    pub(super) fn format_settings(&self, password_file: &str) -> String {
        let folder = self.home.path().display();
        format!(
            "[notifications.smtp]\nhost = '127.0.0.1'\nport = {}\nfrom = 'Tidegate <tide@lab.test>'\nuser = 'tide'\n\
             password_file = '{folder}/{password_file}'\nca_file = '{folder}/cert.pem'\n",
            self.port
        )
    }

    /// Waits for a message whose subject has `subject`, and returns its text.
    pub(super) fn wait_for_subject(&self, subject: &str) -> Result<String> {
        let mut message = self.wait_until(subject, &|message| message["subject"].contains(subject))?;
        Ok(message.remove("body").context("a body")?.replace("\r\n", "\n"))
    }

    fn wait_for(&self, mode: &str, to: &str) -> Result<BTreeMap<String, String>> {
        let what = format!("a message to {to} in mode {mode}");
        self.wait_until(&what, &|message| message["mode"] == mode && message["recipients"] == to)
    }

    fn wait_until(
        &self,
        what: &str,
        is_wanted: &dyn Fn(&BTreeMap<String, String>) -> bool,
    ) -> Result<BTreeMap<String, String>> {
        wait::until(what, || {
            let text = std::fs::read_to_string(self.home.path().join("messages"))?;
            let mut messages =
                text.lines().filter_map(|line| serde_json::from_str::<BTreeMap<String, String>>(line).ok());
            Ok(messages.find(is_wanted))
        })
    }
}

impl Drop for MailServer {
    fn drop(&mut self) {
        // Waiting closes the server's input, which ends it.
        drop(self.child.wait());
    }
}

fn start_cluster(mail: &MailServer, chat: &WebhookReceiver) -> Result<Replicas> {
    let mut cluster = Replicas::create(3)?;
    cluster.configure(&format!(
        "[notifications]\nallow_domains = ['lab.test']\nallow_hosts = ['{}']\nportal_url = 'https://tide.lab.test'\n{}",
        chat.address,
        mail.format_settings("password")
    ))?;
    cluster.start_all()?;
    let caller = cluster.caller(0);
    chat.store_secrets(&caller, "default")?;
    caller.apply_pool("one", &json!({"size": "Standard_F2s_v2", "max_instances": 1}))?;
    let unlisted = WebhookReceiver::start()?;
    for (change, status) in [
        (json!({"email": "me@other.test"}), 400),
        (json!({"webhook": {"url": format!("http://{}/", unlisted.address)}}), 400),
        (
            json!({"email": "me@lab.test", "webhook": {"format": "slack", "url": format!("http://{}{PATH}", chat.address)}}),
            200,
        ),
    ] {
        let reply = caller.send("PUT /api/v1/notifications", change.to_string().as_bytes())?;
        ensure!(reply.status == status, "{reply:?}");
    }
    Ok(cluster)
}

#[test]
fn an_email_survives_a_failover_and_an_outage_of_the_mail_server() -> Result<()> {
    let Some(mut mail) = MailServer::start("an_email_survives_a_failover_and_an_outage_of_the_mail_server")?
    else {
        return Ok(());
    };
    let chat = WebhookReceiver::start()?;
    mail.set_mode("defer")?;
    let mut cluster = start_cluster(&mail, &chat)?;
    let job = json!({
        "command": "tidegate metric loss 0.25; printf '.\\nBöser <!channel> %s\\n' \"$URL\" >&2; exit 7",
        "compute": "one",
        "environment_variables": {"URL": "${{secrets.url}}"},
        "tidegate": {"notify_email": ["me@lab.test", "friend@lab.test", "me@other.test"]},
    });
    let job = cluster.home().write("job/job.json", job.to_string())?.display().to_string();
    let submitted = cluster.tidegate(0, &["submit", &job, "--name", "train"])?.succeeded()?;
    ensure!(submitted.stderr.contains("me@other.test is not in an allowed domain"), "{submitted}");
    let deferred = mail.wait_for("defer", "me@lab.test")?;
    mail.set_mode("down")?;
    chat.wait_for(true, PATH, "Böser &lt;!channel&gt;")?;

    let leader = cluster.leader()?.at;
    cluster.kill(leader)?;
    let other = (leader + 1) % 3;
    let is_reported = |line: &str| line.contains("the email of admin") && line.contains("refused");
    let examine = || Ok(cluster.tidegate(other, &["doctor"])?.stdout);
    wait::until_value("the doctor's finding", examine, |report| report.lines().any(is_reported))?;
    mail.set_mode("accept")?;
    // A change of settings ends the back-off, which grows long on a slow machine.
    let settings = cluster.tidegate(other, &["notify", "set", "--events", "failed"])?.succeeded()?.stdout;

    let own = mail.wait_for("accept", "me@lab.test")?;
    assert_eq!(own["message-id"], deferred["message-id"]);
    assert_eq!(own["subject"], "[Tidegate] run train of admin failed");
    let copy = mail.wait_for("accept", "friend@lab.test")?;
    for part in ["code 7", "loss = 0.25", "tidegate logs train", "https://tide.lab.test/runs/train"] {
        ensure!(own["body"].contains(part) && copy["body"].contains(part), "{part}: {own:?} {copy:?}");
    }
    ensure!(own["body"].contains("Böser <!channel>") && !copy["body"].contains("Böser"), "{own:?} {copy:?}");
    let visible = [settings, own["body"].clone(), cluster.log(0), cluster.log(1), cluster.log(2)].concat();
    ensure!(!visible.contains(PATH) && !visible.contains(PASSWORD), "{visible}");
    cluster.finish()
}
