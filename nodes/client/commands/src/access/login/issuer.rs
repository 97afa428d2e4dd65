//! Signs a person in at the cluster's issuer. Only the browser and the controllers talk to the issuer.

use super::redirect::RedirectListener;
use crate::access::ui;
use anyhow::Context as _;
use std::thread::sleep;
use std::time::Duration;
use tidegate_api::{IssuerView, SignInBegin, SignInFinish, SignInView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::note;

/// The default pause between two polls, in seconds, and the amount by which it grows when the issuer requests slower
/// polling.
const POLL_SECONDS: u64 = 5;

pub(super) fn in_browser(client: &Client, issuer: &IssuerView) -> Result<String, CliError> {
    let listener = RedirectListener::bind(issuer.login_port)?;
    let port = listener.port;
    let sign_in = client
        .begin_sign_in(&SignInBegin { origin: Some(format!("http://localhost:{port}")), session: false })?;
    let advice = match ui::browser().map(|browser| ui::open(&browser, &sign_in.url)) {
        Some(Ok(())) => "If no browser appears, open this link".to_owned(),
        Some(Err(error)) => format!("The browser does not start ({error:#}); open this link"),
        None => format!(
            "On another machine, first run `ssh -L {port}:127.0.0.1:{port} THIS_MACHINE`. Open this link"
        ),
    };
    note(format_args!("sign in with {}. {advice}:\n  {}", issuer.label, sign_in.url));
    let visit = listener.wait(sign_in.state.unwrap_or_default())?;
    let finished = client.finish_sign_in(&SignInFinish { flow: sign_in.flow, query: visit.query.clone() });
    visit.respond(&match &finished {
        Ok(_) => "You are signed in to Tidegate, and can close this tab.".to_owned(),
        Err(error) => format!("You are not signed in to Tidegate: {error}"),
    });
    Ok(announce(finished?.signed_in.context("the issuer has not confirmed the sign-in; try again")?))
}

pub(super) fn with_code(client: &Client, issuer: &IssuerView) -> Result<String, CliError> {
    let sign_in = client.begin_sign_in(&SignInBegin { origin: None, session: false })?;
    let code = sign_in.user_code.unwrap_or_default();
    note(format_args!(
        "to sign in with {}, open this page on any device:\n  {}\nand enter the code {code}",
        issuer.label, sign_in.url
    ));
    let poll = SignInFinish { flow: sign_in.flow, query: String::new() };
    let mut pause = sign_in.interval_s.unwrap_or(POLL_SECONDS).max(1);
    // The loop needs no timeout, because the server rejects the poll once the code has expired.
    loop {
        sleep(Duration::from_secs(pause));
        let progress = client.finish_sign_in(&poll)?;
        if let Some(signed_in) = progress.signed_in {
            return Ok(announce(signed_in));
        }
        if progress.slow_down {
            pause += POLL_SECONDS;
        }
    }
}

/// Prints who has signed in and until when, and returns the token.
fn announce(SignInView { user, token, renewable, ends_at }: SignInView) -> String {
    let ends = format!("{:.16} UTC", ends_at.0.replace('T', " "));
    if renewable {
        note(format_args!("signed in as {user}; the cluster renews this sign-in until {ends}"));
    } else {
        note(format_args!(
            "signed in as {user} until {ends}; the issuer gave no refresh token, so this sign-in is not renewed"
        ));
    }
    token
}
