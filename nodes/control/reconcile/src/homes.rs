//! Keeps the homes of sessions: the files that last from one session of a person to the next.
//!
//! A session works on a copy, which its agent stores as the run's checkpoint. An attempt *checks out* the home when it
//! starts. What it has changed since is merged whenever the home is read, and the leader stores the result once the attempt
//! has ended. So the home never depends on a run that may expire.

mod code;
mod notices;
mod stored;

pub use code::create_code;

use crate::error::{ReconcileFault, ReconcileResult, internal, invalid, not_found};
use crate::runs::checkpoints::RunCheckpoints;
use crate::runs::{history, sessions};
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::{ReconcileRounds, Reconciliation};
use crate::{assets, rights};
use notices::HomeNotice;
use std::collections::BTreeMap;
use std::time::Duration;
use stored::{Home, OpenCheckout, StoredHome, list_stored};
use tidegate_admission::{CommandRequest, may_read_private};
use tidegate_api::{BlockageSubject, HomeCheckout, HomeEntry, HomeView, OutputView, format_size};
use tidegate_scheduler::access::{Requester, SERVER_USER, principal};
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_spec::{CommandJob, JobProgram};
use tidegate_store::{FileTimes, FolderTree};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LISTED_ENTRIES: usize = 10;
/// A session that was accepted still starts, as after a preemption, until the home is this many times as large as its limit.
const RESTART_FACTOR: u64 = 2;

/// Describes the home of `owner`, with what its running sessions have stored.
pub async fn show(app: &Services, user: &str, workspace: &str, owner: &str) -> ReconcileResult<HomeView> {
    require_access(app, user, workspace, owner)?;
    let mut home = Home::load(app, workspace, owner).await?;
    let begins_with = home.begin_with_last_session(app, None).await?;
    let mut view = describe(app, workspace, owner, &home.stored);
    if home.is_stored() {
        view.notes.extend(home.find_lost(app).await?.1.map(|notice| notice.to_string()));
    }
    Ok(HomeView { begins_with, largest: list_largest(&home), ..view })
}

/// Lists the homes in `workspace` that `user` may read, as they were last stored.
pub async fn list(app: &Services, user: &str, workspace: &str) -> ReconcileResult<Vec<HomeView>> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let users = app.controller.users();
    let mut views = Vec::new();
    for (_, owner, stored) in list_stored(&assets, workspace) {
        if may_read_private(&users, user, workspace, owner) {
            views.push(describe(app, workspace, owner, &stored?));
        }
    }
    Ok(views)
}

/// Stores the files of a home as a tree that `user` can fetch.
pub async fn export(app: &Services, user: &str, workspace: &str, owner: &str) -> ReconcileResult<OutputView> {
    require_access(app, user, workspace, owner)?;
    let home = Home::load(app, workspace, owner).await?;
    home.require_stored()?;
    let files =
        RunCheckpoints::from_private(home.files.to_snapshot(), user).store_latest(app, workspace).await?;
    let files = files.ok_or_else(|| not_found(format!("the home of {owner} is empty")))?;
    Ok(OutputView { name: "home".to_owned(), ..files })
}

/// Returns the files of a home with the times at which they were written, including what running sessions have stored.
pub async fn load_files(
    app: &Services,
    user: &str,
    workspace: &str,
    owner: &str,
) -> ReconcileResult<(FolderTree, FileTimes)> {
    require_access(app, user, workspace, owner)?;
    let home = Home::load(app, workspace, owner).await?;
    home.require_stored()?;
    home.files.to_snapshot().directory_tree().map_err(internal)
}

/// Removes one file or directory from a home.
pub async fn remove_path(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    owner: &str,
    path: &str,
) -> ReconcileResult<()> {
    require_access(app, &caller.user, workspace, owner)?;
    let path = path.trim_start_matches("./").trim_end_matches('/');
    loop {
        let mut home = Home::load(app, workspace, owner).await?;
        home.require_stored()?;
        if !home.files.remove(path) {
            return Err(not_found(format!("the home of {owner} has nothing at `{path:.300}`")));
        }
        if home.store(app, Some(caller.clone())).await? {
            return Ok(());
        }
    }
}

/// Deletes a home with all its files. Fails while a session works in it, unless its owner has been deleted.
pub async fn delete(app: &Services, caller: &Requester, workspace: &str, owner: &str) -> ReconcileResult<()> {
    require_access(app, &caller.user, workspace, owner)?;
    app.catch_up().await?;
    let state = app.read(|core| core.state().fork()).await?;
    let found = list_stored(state.assets(), workspace).find(|(_, other, _)| *other == owner);
    let (key, _, stored) = found.ok_or_else(|| stored::no_home(workspace, owner))?;
    let checkouts = stored?.checkouts;
    let running = checkouts.iter().find(|checkout| state.attempt(checkout.fence).is_some());
    let name = principal::user_of(owner);
    if let Some(OpenCheckout { session, .. }) = running
        && (name == SERVER_USER || state.users().get(name).is_some())
    {
        return Err(invalid(format!("session {session} works in this home; stop it first")));
    }
    let command = assets::command(key, AssetChange::Delete { version: None });
    app.controller.execute_on_leader(None, command.requested_by(Some(caller.clone()))).await?;
    Ok(())
}

/// Gives the attempt whose token `caller` has used the files of its owner's home. A repeated call returns the same files.
pub async fn check_out(app: &Services, caller: &Requester) -> ReconcileResult<HomeCheckout> {
    let not_a_session = || invalid("only the node of a session with `tidegate.home` checks out a home");
    let fence = rights::attempt_of(caller).ok_or_else(not_a_session)?;
    let run = sessions::find_calling_run(app, fence).await?;
    let (_, body) = history::run(app, run.id).await?;
    let job = CommandJob::from_json_bytes(&body).map_err(internal)?;
    if !job.uses_home() || run.max_count() > 1 {
        return Err(not_a_session());
    }
    if find_unix_user(app, &run.owner).is_some() {
        return Ok(HomeCheckout::default());
    }

    let limit_bytes = app.controller.settings().home_limit();
    loop {
        let mut home = Home::load(app, &run.workspace, &run.owner).await?;
        // The checkout of an ended attempt is closed at once, so opening it again would never end.
        sessions::find_calling_run(app, fence).await?;
        if let Some(open) = home.stored.checkouts.iter().find(|open| open.fence == fence) {
            let notes = notices::list_for_log(&home.stored, open, limit_bytes);
            return Ok(HomeCheckout { tree: Some(open.base.to_string()), limit_bytes, notes });
        }
        if home.is_stored() {
            check_size(&home.stored, limit_bytes, RESTART_FACTOR)?;
        }
        home.begin_with_last_session(app, Some(caller)).await?;
        home.open_checkout(app, &run, fence).await?;
        // The core takes the owner of a new asset from its author. Later changes would only flood the audit log.
        let author = Requester { user: run.owner.clone(), from: format!("session {}", run.name) };
        let author = (!home.is_stored()).then_some(author);
        home.store(app, author).await?;
    }
}

/// Refuses a session that cannot use the home. Returns a warning if the job is no session, and removes the key then.
pub(crate) async fn check_submission(
    app: &Services,
    user: &str,
    request: &mut CommandRequest,
) -> ReconcileResult<Vec<String>> {
    let job = &mut request.job;
    if !job.program.is_session() {
        job.tidegate.home = None;
        let command = JobProgram::SESSION_COMMAND;
        return Ok(vec![format!("the run does not get your home, because its command is not `{command}`")]);
    }
    if let Some(what) = job.find_home_conflict(request.count) {
        return Err(
            invalid(format!("a session that works in your home cannot {what}")).at("job.tidegate.home")
        );
    }

    let workspace = request.workspace.clone();
    let name = request.name.clone();
    let is_repeated = app.read(move |core| core.state().find_run(&workspace, &name).is_some()).await?;
    if is_repeated || find_unix_user(app, user).is_some() {
        return Ok(Vec::new());
    }
    let limit = app.controller.settings().home_limit();
    let home = Home::load(app, &request.workspace, user).await?;
    check_size(&home.stored, limit, 1)?;
    Ok(Vec::from_iter(notices::warn_of_size(home.stored.bytes, limit)))
}

/// Stores the changes of the ended attempts of the run `name` in their home, so that the run can be deleted.
pub async fn settle_run(app: &Services, workspace: &str, name: &str) -> ReconcileResult<()> {
    let assets = app.read(|core| core.state().assets().clone()).await?;
    for (_, owner, stored) in list_stored(&assets, workspace) {
        if stored?.checkouts.iter().any(|checkout| checkout.session == name) {
            settle(app, workspace, owner).await?;
        }
    }
    Ok(())
}

/// Runs the loop that stores the changes of ended sessions, on the leader, until the future is dropped.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reading = Reconciliation::new(monitor, None);
    let mut rounds = ReconcileRounds::new(monitor);
    loop {
        for (subject, owner) in reading.attempt(Box::pin(list_unsettled(app))).await.unwrap_or_default() {
            rounds.attempt(Some(subject.clone()), Box::pin(settle(app, &subject.workspace, &owner))).await;
        }
        rounds.end_round();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lists the homes that are checked out by an attempt that has ended, each with its owner.
async fn list_unsettled(app: &Services) -> ReconcileResult<Vec<(BlockageSubject, String)>> {
    let state = app.read(|core| core.state().fork()).await?;
    let mut unsettled = Vec::new();
    for workspace in state.workspaces() {
        for (key, owner, stored) in list_stored(state.assets(), &workspace.name) {
            if stored?.checkouts.iter().any(|checkout| state.attempt(checkout.fence).is_none()) {
                unsettled.push((BlockageSubject::asset(&key), owner.to_owned()));
            }
        }
    }
    Ok(unsettled)
}

async fn settle(app: &Services, workspace: &str, owner: &str) -> ReconcileResult<()> {
    loop {
        let home = Home::load(app, workspace, owner).await?;
        if !home.is_stored() || home.store(app, None).await? {
            return Ok(());
        }
    }
}

fn require_access(app: &Services, user: &str, workspace: &str, owner: &str) -> ReconcileResult<()> {
    if may_read_private(&app.controller.users(), user, workspace, owner) {
        return Ok(());
    }
    Err(ReconcileFault::PrivateFiles { what: "this home".to_owned(), owner: format!("{owner:.300}") }.into())
}

/// Returns the Unix user in whose home directory the sessions of `owner` work, if they do.
pub(crate) fn find_unix_user(app: &Services, owner: &str) -> Option<String> {
    if !app.controller.settings().uses_unix_homes() {
        return None;
    }
    app.controller.users().unix_user(principal::user_of(owner)).map(str::to_owned)
}

/// Fails if a home is more than `factor` times as large as its `limit`.
fn check_size(stored: &StoredHome, limit: Option<u64>, factor: u64) -> ReconcileResult<()> {
    match limit {
        Some(limit) if stored.bytes > limit.saturating_mul(factor) => Err(ReconcileFault::HomeFull {
            excess: format_size(stored.bytes - limit),
            limit: format_size(limit),
        }
        .into()),
        _ => Ok(()),
    }
}

fn describe(app: &Services, workspace: &str, owner: &str, stored: &StoredHome) -> HomeView {
    let limit_bytes = app.controller.settings().home_limit();
    let mut notes = Vec::from_iter(notices::warn_of_size(stored.bytes, limit_bytes));
    let of_sessions = stored.checkouts.iter().flat_map(|checkout| &checkout.notices);
    // Lost files may have been stored again since, so `show` looks for them itself.
    let lasting =
        of_sessions.chain(&stored.notices).filter(|notice| !matches!(notice, HomeNotice::LostFiles { .. }));
    notes.extend(lasting.map(ToString::to_string));
    HomeView {
        owner: owner.to_owned(),
        workspace: workspace.to_owned(),
        files: stored.files,
        bytes: stored.bytes,
        limit_bytes,
        unix_user: find_unix_user(app, owner),
        sessions: stored.checkouts.iter().map(|checkout| checkout.session.clone()).collect(),
        notes,
        ..HomeView::default()
    }
}

fn list_largest(home: &Home) -> Vec<HomeEntry> {
    let mut sizes = BTreeMap::<&str, u64>::new();
    for (path, size) in home.files.list_sizes() {
        let top = path.split_inclusive('/').next().unwrap_or(path);
        *sizes.entry(top).or_default() += size;
    }
    let mut entries: Vec<HomeEntry> =
        sizes.into_iter().map(|(path, bytes)| HomeEntry { path: path.to_owned(), bytes }).collect();
    entries.compact_sort_by_key(|entry| std::cmp::Reverse(entry.bytes));
    entries.truncate(LISTED_ENTRIES);
    entries
}
