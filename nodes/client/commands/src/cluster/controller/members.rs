//! `tidegate controller add`, `remove`, `list` and `lead` manage the cluster's membership and leadership.

use anyhow::Context as _;
use clap::Args;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use tidegate_api::{ControllerRole, ControllerView, Invite};
use tidegate_client::{Client, new_key};
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::private_file::{reserve_private, write_private};
use tidegate_console::prompt;
use tidegate_console::table::table;
use tidegate_types::access::SERVER_USER;
use tidegate_types::replica::Missing;

#[derive(Debug, Args)]
pub(crate) struct ControllerAddArgs {
    /// Add a learner, which replicates the data but never votes
    #[arg(long)]
    learner: bool,
    /// Replace this controller; its data directory must never be used again
    #[arg(long, value_name = "ID", value_parser = parse_controller_id)]
    replaces: Option<u64>,
    /// File to write the join bundle to; it must not exist
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ControllerRemoveArgs {
    /// Number of the controller, as in `tidegate controller list`
    #[arg(value_parser = parse_controller_id)]
    id: u64,
}

#[derive(Debug, Args)]
pub(crate) struct ControllerLeadArgs {
    /// Number of the controller, as in `tidegate controller list`
    #[arg(value_parser = parse_controller_id)]
    id: u64,
}

/// A join bundle as the server has issued it. Only the new controller reads its other keys.
#[derive(Serialize, Deserialize)]
struct IssuedBundle {
    id: u64,
    #[serde(flatten)]
    others: toml::Table,
}

#[derive(Serialize)]
struct InvitedController {
    id: u64,
    bundle: PathBuf,
}

impl ControllerAddArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let path = self.out;
        // Only the server's token may be saved beside the bundle. The new controller adopts that token as the server's,
        // so a user's token would outlive its user.
        let has_server_token = client.whoami()?.name == SERVER_USER;
        // Create the file first: if that fails, no controller is added to the cluster.
        let file = reserve_private(&path)?;
        let wanted = Invite { voter: !self.learner, replaces: self.replaces };
        let bundle: IssuedBundle = client.add_controller(&new_key(), &wanted)?;
        let lost = || {
            let id = bundle.id;
            format!(
                "controller c{id} was added, but its bundle could not be written: run `tidegate controller remove \
                 c{id}` and try again"
            )
        };
        file.write(toml::to_string(&bundle).with_context(lost)?.as_bytes()).with_context(lost)?;
        let token_path = tidegate_api::token_path(&path);
        match client.token().filter(|_| has_server_token) {
            Some(token) => write_private(&token_path, format!("{token}\n").as_bytes())?,
            None => note(format_args!(
                "the new controller needs the server's token, not yours: copy the file `token` from the data directory of \
                 another controller to {}",
                token_path.display()
            )),
        }
        note(format_args!(
            "controller c{} is let in; on its machine: tidegate controller run --config controller.toml --join {}",
            bundle.id,
            path.display()
        ));
        format.print(&InvitedController { id: bundle.id, bundle: path }, |added| {
            added.bundle.display().to_string()
        })
    }
}

/// The result of a request to remove a controller.
#[derive(Serialize)]
struct RemovedController {
    id: u64,
    removing: bool,
    /// The ID of the removed controller, in the list format that all delete commands print.
    deleted: [String; 1],
}

/// The result of a request to change the leader.
#[derive(Serialize)]
struct NewLeader {
    id: u64,
    leader: bool,
}

impl ControllerRemoveArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut others = client.controllers()?.items;
        if let Some(old) = find_stranded(&others, self.id) {
            note(format_args!(
                "warning: c{old}, which c{} was to replace, will be removed too, unless it first gets another successor",
                self.id
            ));
            if prompt::confirm("A removal cannot be undone. Go on?")? == Some(false) {
                return Err(CliError::Usage("nothing was changed".to_owned()));
            }
        }
        others.retain(|other| other.id != self.id);
        client.remove_controller(self.id)?;
        warn_of_two(&others);
        note(format_args!(
            "controller c{} is being removed; its process will end by itself once the others have all files and history. \
             Keep its directory until then: `tidegate controller list` says what the removal waits for",
            self.id
        ));
        format
            .print(&RemovedController { id: self.id, removing: true, deleted: [self.id.to_string()] }, |_| {
                String::new()
            })
    }
}

/// Returns the ID of the controller that is waiting to be replaced by controller `id` and has no other successor, if
/// any.
fn find_stranded(all: &[ControllerView], id: u64) -> Option<u64> {
    let stays = |controller: &&ControllerView| controller.role != ControllerRole::Leaving;
    let old = all.iter().filter(stays).find(|controller| controller.id == id)?.replaces?;
    let successors = all.iter().filter(stays).filter(|controller| controller.replaces == Some(old));
    (successors.count() == 1 && all.iter().any(|controller| controller.id == old)).then_some(old)
}

impl ControllerLeadArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        client.transfer_leadership(self.id)?;
        note(format_args!("controller c{} is now the leader", self.id));
        format.print(&NewLeader { id: self.id, leader: true }, |_| String::new())
    }
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page = client.controllers()?;
    warn_of_two(&page.items);
    format.print(&page, |page| {
        let headings = ["NAME", "ROLE", "STATE", "BEHIND", "ADDRESS", "HTTP", "MISSING"];
        let table = table(headings, page.items.iter().map(row));
        [table].into_iter().chain(remarks(&page.items)).collect::<Vec<_>>().join("\n")
    })
}

/// Prints a warning if the cluster has exactly two voting or joining controllers, which makes it more likely to stop
/// than a cluster with a single controller.
pub fn warn_of_two(controllers: &[ControllerView]) {
    let votes = |controller: &&ControllerView| {
        matches!(controller.role, ControllerRole::Voter | ControllerRole::Joining)
    };
    if controllers.iter().filter(votes).count() == 2 {
        note(
            "warning: with two controllers, the loss of either stops the cluster; add a third with `tidegate token create --for \
             controller --install`",
        );
    }
}

/// Returns the remarks for the list of controllers: which run an older release, what membership changes are waiting
/// for, and which files cannot be copied.
fn remarks(controllers: &[ControllerView]) -> Vec<String> {
    let mut lines = Vec::new();
    let newest = controllers.iter().map(|controller| controller.supports).max().unwrap_or(0);
    for ControllerView { id, role, waiting, missing, supports, .. } in controllers {
        lines.extend(
            (1..newest).contains(supports).then(|| format!("Controller c{id} runs an older release")),
        );
        let delayed = if *role == ControllerRole::Leaving { "is not removed" } else { "does not vote" };
        lines.extend(waiting.iter().map(|why| format!("Controller c{id} {delayed} yet: {why}")));
        let error = missing.iter().flat_map(|missing| &missing.error);
        lines.extend(error.map(|why| format!("Files cannot be copied to c{id}: {why}")));
    }
    let lost =
        controllers.iter().filter_map(|controller| Some(controller.missing.as_ref()?.lost_files)).max();
    lines.extend(lost.filter(|lost| *lost > 0).map(|lost| {
        format!("Files that runs refer to, and that no connected controller has: {lost}. No removal waits for them")
    }));
    lines
}

fn format_missing(controller: &ControllerView) -> String {
    let Some(missing) = &controller.missing else { return "-".to_owned() };
    let what = match (missing.files, missing.history) {
        (0, false) => "nothing".to_owned(),
        (files, history) => Missing { files, history, error: None }.to_string(),
    };
    match missing.age_seconds {
        Some(age) => format!("{what}, as of {} ago", tidegate_console::table::span(age as f64)),
        None => what,
    }
}

fn row(controller: &ControllerView) -> [String; 7] {
    let state = match (controller.leader, controller.heard) {
        (true, _) => "leads",
        (false, Some(false)) => "silent",
        (false, Some(true)) => "follows",
        (false, None) => "unknown",
    };
    // Scripts count columns, so the role must be a single word again once the replacement is done.
    let role = match controller.replaces.filter(|_| controller.role == ControllerRole::Joining) {
        Some(old) => format!("{} for c{old}", controller.role),
        None => controller.role.to_string(),
    };
    let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    [
        format!("c{}", controller.id),
        role,
        state.to_owned(),
        controller.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
        or_dash(&controller.address),
        or_dash(&controller.http),
        format_missing(controller),
    ]
}

/// Parses a controller's number, with or without the `c` that lists show.
pub fn parse_controller_id(text: &str) -> Result<u64, InvalidArgument> {
    let digits = text.strip_prefix('c').unwrap_or(text);
    digits.parse().map_err(|_| InvalidArgument::Expected("a controller's number, such as 2 or c2"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn controller_ids_are_parsed() {
        assert_eq!([parse_controller_id("3"), parse_controller_id("c12")], [Ok(3), Ok(12)]);
        assert!(
            parse_controller_id("c").is_err()
                && parse_controller_id("-1").is_err()
                && parse_controller_id("first").is_err()
        );
    }

    #[test]
    fn controller_list_rows_are_rendered() {
        let views = json!([
            {"id": 1, "address": "10.0.0.1:1", "http": "http://h:1", "role": "voter", "leader": true, "lag": 0, "heard": true,
             "missing": {"files": 0, "history": false, "lost_files": 3}},
            {"id": 2, "address": "", "http": "", "role": "leaving", "leader": false, "lag": 9, "heard": false,
             "waiting": "c4 lacks history"},
            {"id": 4, "address": "10.0.0.4:1", "http": "", "role": "joining", "leader": false, "replaces": 2,
             "missing": {"files": 2, "history": true, "lost_files": 3, "error": "the disk is full"}},
        ]);
        let views: Vec<ControllerView> = serde_json::from_value(views).unwrap();
        let rows: Vec<String> = views.iter().map(|view| row(view).join(" ")).collect();
        assert_eq!(
            rows,
            [
                "c1 voter leads 0 10.0.0.1:1 http://h:1 nothing",
                "c2 leaving silent 9 - - -",
                "c4 joining for c2 unknown - 10.0.0.4:1 - 2 files and history"
            ]
        );
        assert_eq!(
            remarks(&views),
            [
                "Controller c2 is not removed yet: c4 lacks history",
                "Files cannot be copied to c4: the disk is full",
                "Files that runs refer to, and that no connected controller has: 3. No removal waits for them"
            ]
        );
    }
}
