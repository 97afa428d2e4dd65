//! Sends one plain-text email.

use super::personal::{PersonalError, PersonalMessage};
use super::settings::{SmtpEncryption, SmtpSettings};
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{Message, SmtpTransport, Transport};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The time that the mail server has for each step of the dialogue.
const TIMEOUT: Duration = Duration::from_secs(20);

fn read_file(key: &'static str, path: &Path) -> Result<String, PersonalError> {
    std::fs::read_to_string(path).map_err(|error| PersonalError::File { key, error })
}

fn build_transport(smtp: &SmtpSettings) -> Result<SmtpTransport, PersonalError> {
    let mut trust = TlsParameters::builder(smtp.host.clone());
    if let Some(path) = &smtp.ca_file {
        trust = trust.add_root_certificate(Certificate::from_pem(read_file("ca_file", path)?.as_bytes())?);
    }
    let (tls, port) = match smtp.tls {
        SmtpEncryption::Starttls => (Tls::Required(trust.build()?), 587),
        SmtpEncryption::Implicit => (Tls::Wrapper(trust.build()?), 465),
        SmtpEncryption::None => (Tls::None, 25),
    };
    let mut builder = SmtpTransport::builder_dangerous(&smtp.host)
        .port(smtp.port.unwrap_or(port))
        .tls(tls)
        .timeout(Some(TIMEOUT));
    if let (Some(user), Some(path)) = (&smtp.user, &smtp.password_file) {
        let password = read_file("password_file", path)?.trim_end_matches(['\r', '\n']).to_owned();
        builder = builder.credentials(Credentials::new(user.clone(), password));
    }
    Ok(builder.build())
}

fn build_email(from: &str, to: &str, message: &PersonalMessage) -> Result<Message, PersonalError> {
    let from: Mailbox = from.parse()?;
    // A mail reader would decode `=?...?=`, so that a user's text could turn into other characters.
    let subject =
        format!("[Tidegate] {:.200}", message.subject).replace(char::is_control, " ").replace("=?", "= ?");
    let automatic =
        HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
    Ok(Message::builder()
        .message_id(Some(format!(
            "<{}@{}>",
            super::format_id(message.number, &message.queued),
            from.email.domain()
        )))
        .date(SystemTime::UNIX_EPOCH + Duration::from_micros(message.queued.happened.0))
        .from(from)
        .to(to.parse()?)
        .subject(subject)
        .raw_header(automatic)
        .header(ContentType::TEXT_PLAIN)
        .body(message.text.clone())?)
}

/// Blocks until the mail server has accepted or refused the message.
pub(super) fn send_email(
    smtp: &SmtpSettings,
    to: &str,
    message: &PersonalMessage,
) -> Result<(), PersonalError> {
    let Err(error) = build_transport(smtp)?.send(&build_email(&smtp.from, to, message)?) else {
        return Ok(());
    };
    let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<std::io::Error>());
    let is_silent =
        error.is_timeout() || cause.is_some_and(|cause| cause.kind() == std::io::ErrorKind::WouldBlock);
    Err(if is_silent { PersonalError::Silent } else { error.into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::command::WebhookEvent;
    use tidegate_scheduler::state::webhooks::WebhookMessage;
    use tidegate_scheduler::time::WallMicros;

    #[test]
    fn a_subject_cannot_add_a_header() {
        let queued =
            WebhookMessage { happened: WallMicros(5), event: WebhookEvent::new("run.failed", &[]).into() };
        let message =
            PersonalMessage { number: 7, queued, subject: "a\r\nBcc: =?x".into(), text: "<b>".into() };
        let email = String::from_utf8(build_email("t@lab.test", "a@lab.test", &message).unwrap().formatted())
            .unwrap();
        assert!(!email.contains("\nBcc") && !email.contains("=?x"), "{email}");
        assert!(email.contains("<msg_5_7@lab.test>") && email.contains("text/plain"), "{email}");
    }
}
