//! What `sbatch` prints beside the job's ID.

use super::{NAME, SbatchArgs};
use std::io::{IsTerminal, stderr};
use tidegate_api::{RunDetails, RunQuotaView, SuggestionView};
use tidegate_client::Client;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::output::{note, release_notes};
use tidegate_spec::{CommandJob, parse_slurm_options};
use tidegate_types::access::principal::user_of;
use tidegate_types::action::{SUBMIT, quoted};

/// Prints the warnings that were held back until the job's ID was printed.
pub(crate) fn print_held_notes(id: &str) {
    if release_notes() && !stderr().is_terminal() && are_streams_joined() {
        // PSI/J joins both streams, and takes the last word as the ID.
        note(format_args!("sbatch: these notes are about job {id}"));
    }
}

/// Returns `true` if standard output and error lead to the same pipe or file. Windows cannot tell.
fn are_streams_joined() -> bool {
    #[cfg(unix)]
    if let (Ok(out), Ok(err)) = (rustix::fs::fstat(std::io::stdout()), rustix::fs::fstat(stderr())) {
        return (out.st_dev, out.st_ino) == (err.st_dev, err.st_ino);
    }
    false
}

/// Returns `true` for a script that is large enough to be compared with the quotas.
pub(crate) fn may_exceed_quota(job: &CommandJob) -> bool {
    let is_large = job
        .resources
        .as_ref()
        .is_some_and(|all| all.gpus.is_some() || all.memory.is_some() || all.cpus > Some(1));
    job.tidegate.slurm.is_some() && is_large
}

/// Warns if the script that has become the run `name` exceeds a quota all by itself.
pub(crate) fn warn_about_quota(client: &Client, name: &str, job: &CommandJob) {
    if !may_exceed_quota(job) {
        return;
    }
    // The job is accepted, so a failed request must not fail the command.
    let client = client.clone().without_retries();
    let Some(quotas) = client.run_quotas().ok().map(|page| page.items).filter(|all| !all.is_empty()) else {
        return;
    };
    let Ok(run) = client.run(name, None) else { return };
    let own: Vec<&RunQuotaView> = quotas.iter().filter(|quota| counts_run(quota, &run)).collect();
    let instances = f64::from(if run.gang.is_some() { run.summary.count } else { 1 });
    for quota in &own {
        let is_replaced = quota.each_user
            && own.iter().any(|other| {
                other.user.is_some()
                    && (&other.unit, &other.pool, &other.class) == (&quota.unit, &quota.pool, &quota.class)
                    && other.partition == quota.partition
            });
        let (amount, unit) = match quota.unit.as_str() {
            "gpus" => (run.need.gpus, "GPUs"),
            "vcpus" => (f64::from(run.need.vcpu), "CPUs"),
            "memory" => (run.need.memory_mib as f64 / 1024.0, "GiB of memory"),
            _ => continue,
        };
        if let Some(limit) = quota.limit.filter(|limit| !is_replaced && amount * instances > *limit as f64) {
            return note(format_args!(
                "warning: the job needs {} {unit}, but a quota allows {limit}, so it waits until that is raised; see `tidegate explain {name}`",
                amount * instances
            ));
        }
    }
}

fn counts_run(quota: &RunQuotaView, run: &RunDetails) -> bool {
    quota.workspace == run.summary.workspace
        && quota.pool.as_ref().is_none_or(|pool| pool.eq_ignore_ascii_case(&run.summary.pool))
        && quota.user.as_ref().is_none_or(|user| user == user_of(&run.summary.owner))
        && (quota.team.is_none() || quota.team == run.team)
        && (quota.class.is_none() || quota.class == run.settings.class)
        && (quota.partition.is_none() || quota.partition == run.settings.partition)
        && run.settings.class.as_ref().is_none_or(|class| !quota.except_classes.contains(class))
        && run.settings.partition.as_ref().is_none_or(|name| !quota.except_partitions.contains(name))
}

/// If this process is `sbatch`, rewrites the suggested submissions in its options. A change for which it has no option
/// keeps only its sentence.
pub(crate) fn translate_suggestions(suggestions: &mut [SuggestionView]) {
    let args: Vec<_> = SbatchArgs::prepare_args(std::env::args_os()).collect();
    let Some([command, _, words @ ..]) =
        args.get(tidegate_console::global_options::command_position(&args)..)
    else {
        return;
    };
    if command != NAME {
        return;
    }
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    for suggestion in suggestions {
        let commands: Option<Vec<String>> =
            suggestion.commands.iter().map(|line| translate_command(line, &words)).collect();
        suggestion.commands = commands.unwrap_or_default();
    }
}

fn translate_command(line: &str, typed: &[String]) -> Option<String> {
    let Some(changes) = line.strip_prefix(SUBMIT) else { return Some(line.to_owned()) };
    let (_, script) = parse_slurm_options(typed, false).ok()?;
    let mut words = typed[..typed.len() - script.len()].to_vec();
    words.retain(|word| word != "--test-only" && word != "--");
    for change in changes.split_whitespace().filter(|word| *word != "--set") {
        words.push(match change.split_once('=')? {
            ("compute", pool) => format!("--partition={pool}"),
            ("resources.instance_count", nodes) => format!("--nodes={nodes}"),
            ("tidegate.expected_time", time) => {
                let minutes =
                    Some(parse_duration_arg(time).ok()?.as_secs() / 60).filter(|minutes| *minutes > 0)?;
                format!("--time={minutes}")
            }
            _ => return None,
        });
    }
    Some(
        words
            .iter()
            .chain(script)
            .fold("tidegate sbatch".to_owned(), |line, word| format!("{line} {}", quoted(word))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestions_become_options_of_sbatch_before_the_script() {
        let typed = ["--test-only", "-o", "out", "job.sh", "-x"].map(str::to_owned);
        let translate = |change: &str| translate_command(&format!("{SUBMIT} --set {change}"), &typed);
        assert_eq!(
            translate("tidegate.expected_time=50m").unwrap(),
            "tidegate sbatch -o out --time=50 job.sh -x"
        );
        assert_eq!(translate("tidegate.cross_bookings=true"), None);
    }
}
