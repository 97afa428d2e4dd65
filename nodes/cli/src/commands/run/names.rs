//! Finds the run that a short name stands for: `last`, or the beginning of a name.

use crate::error::CliError;
use crate::output::note;
use crate::prompt;
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;

/// Stands for the user's newest run, unless a run has this name.
const LAST: &str = "last";
const PAGE: usize = 1000;
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameUse {
    Read,
    /// A script must not change another run than the one that it names, so a person must confirm the name.
    Change,
}

/// Replaces a short name by the whole one. Any other name stays, and the command reports what is wrong with it.
pub(crate) fn resolve_name(client: &Client, name: &mut String, purpose: NameUse) -> Result<(), CliError> {
    let exact = client.clone().without_retries().notifying(drop).run_status(name);
    if name.is_empty()
        || !matches!(exact, Err(ClientError::Refused(problem)) if problem.word() == "unknown-run")
    {
        return Ok(());
    }
    match (&candidates(client, name)?[..], purpose) {
        ([], _) => {}
        ([whole], NameUse::Read) => {
            note(format_args!("`{name}` is run {whole}"));
            name.clone_from(whole);
        }
        ([whole], NameUse::Change) => match prompt::confirm(&format!("`{name}` is run {whole}. Go on?"))? {
            Some(true) => name.clone_from(whole),
            Some(false) => return Err(CliError::Usage("nothing was changed".to_owned())),
            None => note(format_args!("without a terminal this command needs the whole name: {whole}")),
        },
        (several, _) => {
            note(format_args!("several runs begin with `{name}`, such as {}", several.join(", ")))
        }
    }
    Ok(())
}

/// The newest runs that a short name may stand for.
fn candidates(client: &Client, short: &str) -> Result<Vec<String>, CliError> {
    // A list covers all workspaces unless one is named, and a name only one.
    let client = client.in_workspace(client.workspace().or_else(|| Some(DEFAULT_WORKSPACE.to_owned())));
    if short == LAST {
        let own = client.runs(&RunSelection { mine: true, ..RunSelection::default() }, 1, None)?;
        return Ok(own.items.into_iter().map(|run| run.name).collect());
    }
    let containing = RunSelection { text: Some(short.to_owned()), ..RunSelection::default() };
    let (mut found, mut cursor) = (Vec::new(), None);
    loop {
        let page = client.runs(&containing, PAGE, cursor)?;
        found.extend(page.items.into_iter().map(|run| run.name).filter(|name| name.starts_with(short)));
        cursor = page.next_cursor;
        if cursor.is_none() || found.len() > 1 {
            found.truncate(MAX_NAMED);
            return Ok(found);
        }
    }
}
