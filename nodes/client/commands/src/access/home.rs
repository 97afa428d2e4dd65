//! `tidegate home` shows, fetches and deletes the lasting files of sessions.

use crate::run::download::download_stored_directory;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use tidegate_api::{HomeEntry, HomeView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::prompt;
use tidegate_console::table::{count, size, table};

#[derive(Debug, Subcommand)]
pub(crate) enum HomeCommand {
    /// Show the size of your home, its limit and its largest entries
    Show(HomeOwner),
    /// List the homes of a workspace
    List,
    /// Download the files of your home
    Download(HomeDownloadArgs),
    /// Remove files or directories from your home
    Remove(HomeRemoveArgs),
    /// Delete your home with all its files
    Delete(HomeDeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct HomeOwner {
    /// Use the home of this user, which needs the role operator
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct HomeDownloadArgs {
    /// Only download this file or directory
    #[arg(value_name = "PATH")]
    path: Option<String>,
    /// Directory to write to
    #[arg(long, value_name = "DIR", default_value = "home")]
    out: PathBuf,
    #[command(flatten)]
    owner: HomeOwner,
}

#[derive(Debug, Args)]
pub(crate) struct HomeRemoveArgs {
    /// Paths in the home
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    #[command(flatten)]
    owner: HomeOwner,
}

#[derive(Debug, Args)]
pub(crate) struct HomeDeleteArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    owner: HomeOwner,
}

impl HomeCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            HomeCommand::Show(HomeOwner { user }) => {
                let home = client.get_home(user)?;
                format.print(&home, render)?;
                for text in &home.notes {
                    note(text);
                }
                Ok(())
            }
            HomeCommand::List => format.print(&client.list_homes()?, |page| {
                let row = |home: &HomeView| {
                    [home.owner.clone(), home.files.to_string(), format_use(home), home.sessions.join(", ")]
                };
                table(["OWNER", "FILES", "SIZE", "SESSIONS"], page.items.iter().map(row))
            }),
            HomeCommand::Download(HomeDownloadArgs { path, out, owner }) => {
                let files =
                    download_stored_directory(client, client.get_home_files(owner.user)?, path, &out)?;
                format.print(&files, |_| out.display().to_string())
            }
            HomeCommand::Remove(HomeRemoveArgs { paths, owner }) => {
                format.delete_each(&paths, Some(client), |path| {
                    client.remove_home_files(owner.user.clone(), path)?;
                    note(format_args!("removed {path}"));
                    Ok(())
                })
            }
            HomeCommand::Delete(delete) => delete.run(format, client),
        }
    }
}

impl HomeDeleteArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let user = self.owner.user;
        if !self.yes {
            let home = client.get_home(user.clone())?;
            let files = count(home.files as usize, "file");
            let question = format!("Delete the home of {} with {files} ({})?", home.owner, size(home.bytes));
            if prompt::confirm(&question)? != Some(true) {
                return Err(CliError::Usage("nothing was deleted; confirm it, or add `--yes`".to_owned()));
            }
        }
        client.delete_home(user)?;
        note("the home is deleted");
        format.print(&serde_json::json!({"deleted": true}), |_| String::new())
    }
}

fn format_use(home: &HomeView) -> String {
    match home.limit_bytes {
        Some(limit) => format!("{} of {}", size(home.bytes), size(limit)),
        None => size(home.bytes),
    }
}

fn render(home: &HomeView) -> String {
    let files = count(home.files as usize, "file");
    let mut lines = vec![format!("home of {}: {files}, {}", home.owner, format_use(home))];
    if let Some(user) = &home.unix_user {
        lines.push(format!("new sessions work in the home directory of the Unix user {user} instead"));
    } else if let Some(session) = &home.begins_with {
        lines.push(format!("no session has used it yet; it will begin with the files of {session}"));
    }
    if !home.sessions.is_empty() {
        lines.push(format!("in use by {}", home.sessions.join(", ")));
    }
    if !home.largest.is_empty() {
        let row = |entry: &HomeEntry| [size(entry.bytes), entry.path.clone()];
        lines.push(format!("\n{}", table(["SIZE", "PATH"], home.largest.iter().map(row))));
    }
    lines.join("\n")
}
