//! Resolves a short name to a run. A short name is `last`, a prefix of a run's name, or the name of an MLflow run.

use crate::array_index::resolve_element;
use crate::checkpoint::split_save;
use crate::error::CliError;
use crate::output::note;
use crate::prompt;
use tidegate_api::TrackedRun;
use tidegate_client::{Client, ClientError, RunSelection, TrackedSelection};
use tidegate_store::tracking::job_of_run_id;
use tidegate_types::ids::DEFAULT_WORKSPACE;

/// The short name of the user's newest run, unless a run has exactly this name.
const LAST: &str = "last";
const PAGE: usize = 1000;
const MAX_NAMED: usize = 5;
/// The number of leading characters of a run's ID that tables show.
pub const SHORT_ID: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameUse {
    Read,
    /// The command changes the run. A script must not change any run but the one that it names, so a user must confirm
    /// the resolved name.
    Change,
}

/// Replaces a short `name` with the run's full name. Any other name is left unchanged, so that the command reports what
/// is wrong with it.
pub fn resolve_name(client: &Client, name: &mut String, purpose: NameUse) -> Result<(), CliError> {
    resolve(client, name, purpose, false)
}

/// Resolves `name` like [`resolve_name`], for commands that also accept tracked runs. `NAME[INDEX]` and the name of an
/// MLflow run are replaced with the tracked run's ID.
pub fn resolve_tracked_name(client: &Client, name: &mut String, purpose: NameUse) -> Result<(), CliError> {
    let element = name.strip_suffix(']').and_then(|rest| rest.split_once('['));
    let Some((mut job, index)) = element.and_then(|(job, index)| Some((job.to_owned(), index.parse().ok()?)))
    else {
        return resolve(client, name, purpose, true);
    };
    resolve_name(client, &mut job, purpose)?;
    let element = resolve_element(client, &job, Some(index))?.unwrap_or(index);
    // Fetch the element only for the server's error, which says how many elements there are.
    client.run(&job, Some(element))?;
    if let Some(run) = client.tracked_runs_named(&[&format!("{job}[{element}]")])?.pop() {
        *name = run.id;
    }
    Ok(())
}

/// Resolves `name` like [`resolve_tracked_name`], and returns the number of the save if it is `RUN@N`. An MLflow run may
/// have such a name itself.
pub fn resolve_name_with_save(client: &Client, name: &mut String) -> Result<Option<u32>, CliError> {
    resolve_tracked_name(client, name, NameUse::Read)?;
    let (run, Some(save)) = split_save(name)? else { return Ok(None) };
    *name = run.to_owned();
    resolve_tracked_name(client, name, NameUse::Read)?;
    Ok(Some(save))
}

/// Returns the name of the user's newest run, if any. Instances of endpoints are skipped, because they are started
/// automatically.
fn find_newest_own(client: &Client) -> Result<Option<String>, CliError> {
    let own = RunSelection { mine: true, ..RunSelection::default() };
    let mut cursor = None;
    loop {
        let mut page = client.runs(&own, 1, cursor)?;
        let Some(run) = page.items.pop() else { return Ok(None) };
        if !client.run(&run.name, None)?.tags.contains_key(tidegate_api::DEPLOYMENT_TAG) {
            return Ok(Some(run.name));
        }
        let Some(next) = page.next_cursor else { return Ok(None) };
        cursor = Some(next);
    }
}

fn resolve(
    client: &Client,
    name: &mut String,
    purpose: NameUse,
    takes_tracked: bool,
) -> Result<(), CliError> {
    let exact = client.clone().without_retries().notifying(drop).run_status(name);
    if name.is_empty() || !exact.is_err_and(|error| is_unknown_run(&error)) {
        return Ok(());
    }
    let mut found = if takes_tracked && name != LAST {
        find_tracked_candidates(client, name, purpose)?
    } else {
        Vec::new()
    };
    let is_tracked = !found.is_empty();
    if !is_tracked {
        found = find_candidates(client, name)?;
    }
    // A script that asks for `seed-1` must not get `seed-10`.
    let is_prefix = !is_tracked && name != LAST && found.iter().any(|whole| whole.starts_with(name.as_str()));
    let needs_consent = purpose == NameUse::Change || (is_prefix && !prompt::is_typed());

    // An ambiguous job name needs only a note, because the command then fails with an unknown run. For tracked runs,
    // fail here.
    let unclear = |text: String| {
        if is_tracked {
            return Err(CliError::Usage(text));
        }
        note(text);
        Ok(())
    };
    match &found[..] {
        [whole] if whole == name => {}
        [] => {}
        [whole] if !needs_consent => {
            note(format_args!("`{name}` is run {whole}"));
            name.clone_from(whole);
        }
        [whole] => match prompt::confirm(&format!("`{name}` is run {whole}. Go on?"))? {
            Some(true) => name.clone_from(whole),
            Some(false) => return Err(CliError::Usage("nothing was changed".to_owned())),
            None => unclear(format!(
                "without a terminal, `{name}` is not taken for another run, such as {whole}"
            ))?,
        },
        several => unclear(format!("several runs begin with `{name}`, such as {}", several.join(", ")))?,
    }
    Ok(())
}

/// Returns the IDs of up to `MAX_NAMED` tracked runs whose name is `short` or whose ID begins with `short`. A job's own
/// tracked run matches only by name and only for `NameUse::Read`, since it may be changed only through the job's name.
fn find_tracked_candidates(client: &Client, short: &str, purpose: NameUse) -> Result<Vec<String>, CliError> {
    let mut filter = format!("run_name = '{}'", short.replace('\'', "''"));
    if short.len() >= SHORT_ID && short.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        filter += &format!(" OR run_id LIKE '{short}%'");
    }
    let which = TrackedSelection { filter: Some(filter), ..TrackedSelection::default() };
    match client.tracked_runs(&which, PAGE, None) {
        Ok(page) => Ok(page
            .items
            .into_iter()
            .filter(|run| !is_own(run) || (run.name == short && purpose == NameUse::Read))
            .map(|run| run.id)
            .take(MAX_NAMED)
            .collect()),
        // A run's token may not search tracked runs.
        Err(ClientError::Refused(problem)) if problem.status < 500 => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Returns a client whose lists cover only the workspace in which `client` looks up names. By default, lists cover all
/// workspaces unless one is named.
pub fn in_one_workspace(client: &Client) -> Client {
    client.in_workspace(client.workspace().or_else(|| Some(DEFAULT_WORKSPACE.to_owned())))
}

/// Returns the names of the newest runs that `short` may refer to.
fn find_candidates(client: &Client, short: &str) -> Result<Vec<String>, CliError> {
    let client = in_one_workspace(client);
    if short == LAST {
        return Ok(find_newest_own(&client)?.into_iter().collect());
    }
    let containing = RunSelection { text: Some(short.to_owned()), ..RunSelection::default() };
    let mut found = Vec::new();
    let mut cursor = None;
    // Also match display names: a Slurm job's name is a number, and its `--job-name` is the display name.
    let mut displayed = None;
    loop {
        let page = client.runs(&containing, PAGE, cursor)?;
        let newest = page.items.iter().find(|run| run.display_name.as_deref() == Some(short));
        displayed = displayed.or(newest.map(|run| run.name.clone()));
        found.extend(page.items.into_iter().map(|run| run.name).filter(|name| name.starts_with(short)));
        cursor = page.next_cursor;
        if cursor.is_none() || found.len() > 1 {
            found.truncate(MAX_NAMED);
            return Ok(if found.is_empty() { Vec::from_iter(displayed) } else { found });
        }
    }
}

/// Returns `true` if `run` is the tracked run of a job or element itself, and not an additional run that a script has
/// started.
pub fn is_own(run: &TrackedRun) -> bool {
    run.job.is_some() && job_of_run_id(&run.id).is_some()
}

pub fn is_unknown_run(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(problem) if problem.word() == "unknown-run")
}
