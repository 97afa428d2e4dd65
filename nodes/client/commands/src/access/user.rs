//! `tidegate user` creates users, gives them roles, and makes their tokens.

mod leaving;
mod left_sessions;
mod tokens;

use clap::{Args, Subcommand, ValueEnum};
use tidegate_api::{
    RequestLimit, RoleName, RolePut, RunState, UnixUserPut, UserCreate, UserToken, UserTokenCreate, UserView,
};
use tidegate_client::{Client, RunSelection};
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_types::access::{AccessRole, MAX_UNUSED_DAYS, principal};

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user: a person or a program
    Create(UserCreateArgs),
    /// List users with their roles
    List,
    /// Show the roles and teams of a user
    Show {
        /// Name of the user
        name: String,
    },
    /// Show who you are logged in as
    Whoami,
    /// Grant a role to a user, replacing the previous one
    Grant(UserGrantArgs),
    /// Revoke a user's role
    Revoke(UserRevokeArgs),
    /// Replace a user's default token
    Token(UserTokenArgs),
    /// Create, list and revoke named tokens
    #[command(subcommand)]
    Tokens(tokens::UserTokensCommand),
    /// Set a user's rate limit
    Limit(UserLimitArgs),
    /// Set the Unix account for a user's runs
    Map(UserMapArgs),
    /// Delete users, and list or remove what they leave behind
    Delete(UserDeleteArgs),
}

/// A role, as it is spelled on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleArg {
    Reader,
    Contributor,
    Operator,
    Owner,
}

impl From<RoleArg> for RoleName {
    fn from(role: RoleArg) -> RoleName {
        match role {
            RoleArg::Reader => RoleName::Reader,
            RoleArg::Contributor => RoleName::Contributor,
            RoleArg::Operator => RoleName::Operator,
            RoleArg::Owner => RoleName::Owner,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct UserCreateArgs {
    /// Name of the user
    name: String,
    /// Role of the user
    #[arg(long, value_enum, default_value_t = RoleArg::Contributor)]
    role: RoleArg,
    /// Workspace that the role applies to; can be repeated [default: the current workspace]
    #[arg(long = "for-workspace", value_name = "WORKSPACE")]
    workspaces: Vec<String>,
    /// The role applies to all workspaces and to the cluster itself
    #[arg(long, conflicts_with = "workspaces")]
    all_workspaces: bool,
    /// Rate limit for the user
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    requests_per_second: Option<u32>,
    /// Unix account for the user's runs [default: an id that needs no account if the agent is root, otherwise the agent's]
    #[arg(long, value_name = "NAME")]
    unix_user: Option<String>,
    /// How long the token is valid, such as `90d` or `never` [default: until it is not used for 90 days]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<UserTokenCreate>,
}

#[derive(Debug, Args)]
struct RoleScopeArgs {
    /// Workspace that the role applies to [default: `--workspace`; or else `default`, for a user with a role there and none
    /// for the cluster; or else the whole cluster]
    #[arg(long = "for-workspace", value_name = "WORKSPACE")]
    workspace: Option<String>,
    /// The role applies to all workspaces and to the cluster itself
    #[arg(long, conflicts_with = "workspace")]
    all_workspaces: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UserGrantArgs {
    /// Name of the user
    name: String,
    /// Role of the user
    #[arg(value_enum)]
    role: RoleArg,
    #[command(flatten)]
    scope: RoleScopeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UserRevokeArgs {
    /// Name of the user
    name: String,
    #[command(flatten)]
    scope: RoleScopeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UserTokenArgs {
    /// Name of the user
    name: String,
    /// How long the token is valid, such as `90d` or `never` [default: as long as the previous token]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<UserTokenCreate>,
}

fn parse_lifetime(text: &str) -> Result<UserTokenCreate, &'static str> {
    let ttl_s = (text != "never").then(|| parse_duration_arg(text)).transpose()?.map(|time| time.as_secs());
    Ok(UserTokenCreate { ttl_s, never_expires: ttl_s.is_none() })
}

#[derive(Debug, Args)]
pub(crate) struct UserLimitArgs {
    /// Name of the user
    name: String,
    /// Requests per second, or `none`
    #[arg(value_name = "N|none", value_parser = read_limit)]
    limit: RequestLimit,
}

#[derive(Debug, Args)]
pub(crate) struct UserMapArgs {
    /// Name of the user
    name: String,
    /// Unix account on the nodes, or `none`
    #[arg(value_name = "UNIX_USER|none")]
    unix_user: String,
}

#[derive(Debug, Args)]
pub(crate) struct UserDeleteArgs {
    /// Names of the users; the cluster's first token belongs to `admin`
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Also cancel their unfinished runs, and delete their bookings, schedules, quotas and homes
    #[arg(long)]
    purge: bool,
}

impl UserCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            UserCommand::Create(create) => create.run(format, client),
            UserCommand::List => {
                let page = client.users()?;
                format.print(&page, |page| table(COLUMNS, page.items.iter().map(row)))
            }
            UserCommand::Show { name } => {
                format.print(&find_user(client, &name)?, |user| table(COLUMNS, [row(user)]))
            }
            UserCommand::Whoami => {
                let user = client.whoami()?;
                let expiry = user.expires_at.as_ref().map(|at| format!("; the token expires at {}", at.0));
                let expiry = expiry.unwrap_or_default();
                format.print(&user, |user| format!("{}: {}{expiry}", user.name, roles(user)))
            }
            UserCommand::Grant(UserGrantArgs { name, role, scope }) => {
                set_role(format, client, &name, Some(role.into()), scope)
            }
            UserCommand::Revoke(UserRevokeArgs { name, scope }) => {
                set_role(format, client, &name, None, scope)
            }
            UserCommand::Token(token) => token.run(format, client),
            UserCommand::Tokens(command) => command.run(format, client),
            UserCommand::Limit(UserLimitArgs { name, limit }) => {
                let user = client.set_request_limit(&name, &limit)?;
                format.print(&user, |user| table(COLUMNS, [row(user)]))
            }
            UserCommand::Map(UserMapArgs { name, unix_user }) => {
                let wanted = UnixUserPut { unix_user: (unix_user != "none").then_some(unix_user) };
                let user = client.set_unix_user(&name, &wanted)?;
                format.print(&user, |user| table(COLUMNS, [row(user)]))
            }
            UserCommand::Delete(UserDeleteArgs { names, purge }) => {
                let delete = if purge { leaving::purge_user } else { leaving::delete_user };
                format.delete_each(&names, Some(client), |name| delete(client, name))
            }
        }
    }
}

impl UserCreateArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let UserTokenCreate { ttl_s, never_expires } = self.expires.unwrap_or_default();
        let made = client.create_user(&UserCreate {
            name: self.name,
            role: self.role.into(),
            workspaces: self.workspaces,
            requests_per_second: self.requests_per_second,
            unix_user: self.unix_user,
            ttl_s,
            never_expires,
            all_workspaces: self.all_workspaces,
        })?;

        let place = match made.cluster {
            Some(_) => "all workspaces and for the cluster itself".to_owned(),
            None => Vec::from_iter(made.workspaces.keys().cloned()).join(", "),
        };
        note(format_args!(
            "user {} is {} in {place}",
            made.name,
            AccessRole::from(RoleName::from(self.role))
        ));
        if !never_expires && ttl_s.is_none() {
            note(format_args!("the token lapses if it is not used for {MAX_UNUSED_DAYS} days"));
        }
        print_token(format, client, &made)
    }
}

impl UserTokenArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let wanted = self.expires.unwrap_or_default();
        let made = client.create_user_token(&self.name, &wanted)?;
        if !made.other_tokens.is_empty() {
            let names = made.other_tokens.join(", ");
            note(format_args!(
                "your named tokens stay valid: {names}; `tidegate user tokens revoke NAME` ends one"
            ));
        }
        if !made.revoked_tokens.is_empty() {
            note(format_args!(
                "the named tokens of {} are revoked too: {}",
                made.name,
                made.revoked_tokens.join(", ")
            ));
        }
        if made.revoked_roles.is_some() {
            note(format_args!(
                "warning: {} has lost the roles in workspaces that you do not own, because this token would open them to you; \
                 their owners can grant the roles again",
                made.name
            ));
        }
        print_token(format, client, &made)
    }
}

/// Prints the token alone, so that a script can save it.
fn print_token(format: OutputFormat, client: &Client, made: &UserToken) -> Result<(), CliError> {
    format.print(made, |made| made.token.clone())?;
    let expiry = made.expires_at.as_ref().map(|at| format!("expires at {}", at.0));
    note(format_args!(
        "this token of {} {}, and is not shown again; the user gives it to `tidegate login {}`",
        made.name,
        expiry.as_deref().unwrap_or("has no expiry date"),
        client.servers().join(",")
    ));
    Ok(())
}

fn set_role(
    format: OutputFormat,
    client: &Client,
    name: &str,
    role: Option<RoleName>,
    scope: RoleScopeArgs,
) -> Result<(), CliError> {
    let RoleScopeArgs { mut workspace, all_workspaces } = scope;
    if workspace.is_none() && !all_workspaces {
        workspace = client.workspace();
    }
    let change = RolePut { role, workspace, all_workspaces };
    let user = client.set_role(name, &change)?;
    format.print(&user, |user| format!("{}: {}", user.name, roles(user)))?;
    if let (None, None, Some(workspace)) = (change.role, &change.workspace, user.workspaces.keys().next()) {
        note(format_args!(
            "{name} keeps its roles in single workspaces; `tidegate user revoke {name} --for-workspace {workspace}` takes one away"
        ));
    }
    if let (None, Some(workspace), Some(role)) = (change.role, &change.workspace, user.cluster) {
        note(format_args!(
            "{name} is still {} in {workspace}, by a role for all workspaces; `tidegate user revoke {name} --all-workspaces` takes that away",
            AccessRole::from(role)
        ));
    }
    if change.role < Some(RoleName::Contributor) {
        warn_of_remains(client, name, |workspace| {
            change.workspace.as_deref().is_none_or(|changed| changed == workspace)
                && user.cluster.max(user.workspaces.get(workspace).copied()) < Some(RoleName::Contributor)
        });
    }
    Ok(())
}

/// Warns of the runs, endpoints and schedules that `user` leaves in the workspaces for which `is_lost` returns `true`,
/// where the user may no longer submit. The change has already been made, so a failure to list them is only a warning.
fn warn_of_remains(client: &Client, user: &str, is_lost: impl Fn(&str) -> bool) {
    let listed = client.workspaces().map_err(CliError::from).and_then(|all| {
        let mut lost = all.items.iter().filter(|workspace| is_lost(&workspace.name));
        lost.try_for_each(|workspace| name_remains(client, user, &workspace.name))
    });
    if let Err(error) = listed {
        note(format_args!(
            "warning: the runs, endpoints and schedules of {user} could not all be listed: {error}"
        ));
    }
}

fn name_remains(client: &Client, user: &str, workspace: &str) -> Result<(), CliError> {
    const MAX_NAMED: usize = 10;
    let client = client.in_workspace(Some(workspace.to_owned()));
    let states = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect();
    let open = RunSelection { states, owner: Some(user.to_owned()), ..RunSelection::default() };
    let runs = client.runs(&open, MAX_NAMED, None)?;
    if !runs.items.is_empty() {
        let names = runs.items.iter().map(|run| run.name.as_str()).collect::<Vec<_>>().join(", ");
        let more = if runs.next_cursor.is_some() { " and more" } else { "" };
        note(format_args!(
            "warning: {user} has open runs in workspace {workspace}: {names}{more}. They are not stopped, but may fail: their \
             requests, such as for logging a metric, are refused. `tidegate --workspace {workspace} cancel NAME` ends one"
        ));
    }
    name_endpoints(&client, user, workspace)?;
    for schedule in
        client.schedule_statuses()?.items.iter().filter(|schedule| principal::covers(user, &schedule.owner))
    {
        note(format_args!(
            "warning: schedule {} in workspace {workspace} belongs to {user}, and submits nothing now; an operator takes it over by applying it again",
            schedule.name
        ));
    }
    Ok(())
}

fn name_endpoints(client: &Client, user: &str, workspace: &str) -> Result<(), CliError> {
    for endpoint in
        client.endpoints()?.items.iter().filter(|endpoint| principal::covers(user, &endpoint.owner))
    {
        note(format_args!(
            "warning: endpoint {0} of {user} stays; `tidegate --workspace {workspace} endpoint show {0}` lists the keys \
             that are still valid. A deployment of {user} gets no new instance until an operator applies it again",
            endpoint.name
        ));
    }
    Ok(())
}

const COLUMNS: [&str; 6] = ["NAME", "ROLES", "UNIX USER", "REQUESTS/S", "CREATED", "EXPIRES"];

fn row(user: &UserView) -> [String; 6] {
    [
        user.name.clone(),
        roles(user),
        user.unix_user.clone().unwrap_or_else(|| "-".to_owned()),
        user.requests_per_second.map_or_else(|| "-".to_owned(), |limit| limit.to_string()),
        user.created_at.as_ref().map_or_else(|| "-".to_owned(), |created| created.0.clone()),
        user.expires_at.as_ref().map_or_else(|| "-".to_owned(), |expires| expires.0.clone()),
    ]
}

/// Finds a user. Those who may not list users can still see themselves.
fn find_user(client: &Client, name: &str) -> Result<UserView, CliError> {
    let own = client.whoami()?;
    if own.name == name {
        return Ok(own);
    }
    client.users()?.items.into_iter().find(|user| user.name == name).ok_or_else(|| {
        let detail = format!("there is no user {name}; `tidegate user list` shows the users");
        tidegate_api::Problem::new(404, "unknown-user", "There is no such user", detail).into()
    })
}

/// Formats all roles and teams of `user` as text.
fn roles(user: &UserView) -> String {
    let name = |role: RoleName| AccessRole::from(role).name();
    let cluster = user.cluster.map(|role| name(role).to_owned());
    let teams = &user.teams;
    let within = user.workspaces.iter().map(|(workspace, role)| {
        let teams =
            teams.get(workspace).map(|teams| format!(" (team {})", teams.join(" or "))).unwrap_or_default();
        format!("{} in {workspace}{teams}", name(*role))
    });
    let others = teams.iter().filter(|(workspace, _)| !user.workspaces.contains_key(*workspace));
    let others = others.map(|(workspace, teams)| format!("team {} in {workspace}", teams.join(" or ")));
    let all: Vec<String> = cluster.into_iter().chain(within).chain(others).collect();
    if all.is_empty() { "none".to_owned() } else { all.join(", ") }
}

fn read_limit(text: &str) -> Result<RequestLimit, InvalidArgument> {
    match text.parse() {
        _ if text == "none" => Ok(RequestLimit { requests_per_second: None }),
        Ok(limit) if limit > 0 => Ok(RequestLimit { requests_per_second: Some(limit) }),
        _ => Err(InvalidArgument::Expected("a number from 1 on, or `none`")),
    }
}
