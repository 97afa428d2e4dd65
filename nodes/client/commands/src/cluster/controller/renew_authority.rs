//! `tidegate controller renew-authority` replaces the key of the cluster's CA.

use clap::Args;
use std::thread;
use std::time::{Duration, Instant};
use tidegate_api::{AuthorityView, MemberView, RenewalView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{pairs, span};

/// The timeout for connected members to receive their new certificates.
const CONNECTED_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct ControllerRenewAuthorityArgs {
    /// Finish the current rotation without waiting for offline members
    #[arg(long)]
    now: bool,
}

impl ControllerRenewAuthorityArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let ca = if self.now {
            let away = wait_for_connected(client)?;
            if !away.is_empty() {
                note(format_args!("these must join again: {away}"));
            }
            client.end_ca_renewal()?
        } else {
            client.renew_ca()?
        };
        format.print(&ca, page)
    }
}

/// Waits up to `CONNECTED_TIMEOUT` until all connected members have new certificates. Returns a formatted list of the
/// members that still have none.
fn wait_for_connected(client: &Client) -> Result<String, CliError> {
    let since = Instant::now();
    loop {
        let status = client.status()?;
        let renewal = status.authority.and_then(|authority| authority.renewal);
        let renewal = renewal.ok_or_else(|| {
            let how = "`tidegate controller renew-authority` begins one";
            CliError::Usage(format!("--now: no renewal of the authority is in progress; {how}"))
        })?;
        let is_over = since.elapsed() >= CONNECTED_TIMEOUT;
        if is_over || !renewal.missing.iter().any(|member| member.connected) {
            return Ok(format_missing(&renewal));
        }
        thread::sleep(POLL);
    }
}

fn page(authority: &AuthorityView) -> String {
    pairs([
        ("authority", Some(authority.fingerprint.clone())),
        ("former", authority.renewal.as_ref().map(describe)),
    ])
}

/// Describes a CA renewal: how long the previous CA remains trusted, and which members have no new certificates yet.
pub(crate) fn describe(renewal: &RenewalView) -> String {
    let missing = match renewal.missing_count {
        0 => "all members have new certificates".to_owned(),
        _ => format!("without new certificates: {}", format_missing(renewal)),
    };
    let until = match renewal.ends_in_s {
        0 => "until no member is missing".to_owned(),
        left => format!("for {}", span(left as f64)),
    };
    format!("trusted {until}, or until `tidegate controller renew-authority --now`; {missing}")
}

fn format_missing(renewal: &RenewalView) -> String {
    let name = |member: &MemberView| {
        let away = if member.connected { "" } else { ", away" };
        match &member.machine {
            Some(machine) => format!("{machine} ({}{away})", member.name),
            None if away.is_empty() => member.name.clone(),
            None => format!("{} (away)", member.name),
        }
    };
    let mut names: Vec<String> = renewal.missing.iter().map(name).collect();
    let more = renewal.missing_count.saturating_sub(names.len() as u64);
    names.extend((more > 0).then(|| format!("and {more} more")));
    names.join(", ")
}
