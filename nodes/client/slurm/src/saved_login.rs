//! Lets a batch script use its owner's saved login for what the run's token may not do.

use tidegate_client::{Client, ClientError, ClusterChoice};
use tidegate_console::global_options::find_calling_run;
use tidegate_console::output::note;
use tidegate_types::access::principal::user_of;

/// Returns a client with the saved login, if `client` has the token of a run and the login is that of the run's owner.
pub(crate) fn find_saved_login(client: &Client) -> Option<Client> {
    let name = find_calling_run(client)?;
    let run = client.run(&name, None).ok()?.summary;
    let saved = Client::choose(ClusterChoice::default(), note).ok()?.in_workspace(client.workspace());
    if saved.token() == client.token() {
        return None;
    }
    let probe = saved.clone().without_retries();
    // The owner of a run from a restricted token has a suffix, so it equals no user's name.
    let is_owner = user_of(&probe.whoami().ok()?.name) == run.owner;
    // The login could belong to a namesake on another cluster.
    (is_owner && probe.run(&name, None).ok()?.summary.submitted_at == run.submitted_at).then_some(saved)
}

/// Makes a call, and repeats it with the saved login if the run's token is refused.
pub(crate) fn call_as_owner<T>(
    client: &Client,
    call: &dyn Fn(&Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let result = call(client);
    if matches!(&result, Err(ClientError::Refused(problem)) if problem.status == 401)
        && let Some(saved) = find_saved_login(client)
    {
        return call(&saved);
    }
    result
}
