//! Translates what happens to a preempted job: how long it may save, and whether it starts again.

use serde_json::{Value, json};

use super::entries::{SiteEntry, SiteFiles};
use super::losses::Consequence;
use crate::import::slurm::SlurmOption;

/// The seconds between SIGTERM and SIGKILL if `KillWait` is absent. Tidegate's default is the same.
const DEFAULT_KILL_WAIT: u64 = 30;
/// The longest grace period that a job can have, in seconds.
const MAX_GRACE: u64 = 24 * 3600;

/// Returns the seconds of `key`, which is a number in `slurm.conf` and a time in the table of QOS.
fn take_seconds(entry: &SiteEntry, key: &str) -> Option<u64> {
    let parse = |text: &str| {
        text.parse()
            .ok()
            .or_else(|| SlurmOption { name: "time", value: text.to_owned() }.parse_seconds().ok())
    };
    entry.take(key, parse).map(|seconds| seconds.min(MAX_GRACE))
}

fn take_kill_wait(site: &SiteFiles) -> u64 {
    take_seconds(&site.general, "killwait").unwrap_or(DEFAULT_KILL_WAIT)
}

/// Returns the entry whose `PreemptMode` holds for the jobs of `victim`.
pub(super) fn find_mode_source<'a>(site: &'a SiteFiles, victim: &'a SiteEntry) -> &'a SiteEntry {
    let has_own_mode = victim.peek("preemptmode").is_some_and(|mode| !mode.eq_ignore_ascii_case("cluster"));
    if has_own_mode { victim } else { &site.general }
}

/// Gives a pool the time that Slurm leaves every job after SIGTERM.
pub(super) fn add_kill_wait(site: &SiteFiles, pool: &mut Value) {
    let seconds = take_kill_wait(site);
    if seconds != DEFAULT_KILL_WAIT {
        pool["defaults"]["grace_period"] = json!(format!("{seconds}s"));
    }
}

/// Adds the terms on which the jobs of `victim` are preempted to the `keys` of its partition or class.
pub(super) fn add_terms(site: &SiteFiles, victim: &SiteEntry, keys: &mut Value) {
    // Slurm sends SIGTERM when the grace time begins, and SIGKILL when `KillWait` has passed after its end.
    if let Some(seconds) = take_seconds(victim, "gracetime").filter(|seconds| *seconds > 0) {
        let total = (seconds + take_kill_wait(site)).min(MAX_GRACE);
        keys["defaults"]["grace_period"] = json!(format!("{total}s"));
    }

    let source = find_mode_source(site, victim);
    if source.has_word("preemptmode", "cancel") {
        keys["defaults"]["on_preemption"] = json!("fail");
    }
    if source.has_word("preemptmode", "suspend") {
        site.suspended.borrow_mut().insert(victim.name.clone());
    } else if source.has_word("preemptmode", "gang") || source.has_word("preemptmode", "within") {
        let text = "no job is time-sliced, or preempted by one of its own QOS";
        source.remark("preemptmode", Consequence::Preemption, text);
    }
}
