//! Lists, changes and deletes the teams of a workspace.

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiResult, bad_request, not_found};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, delete, get, post, put, web};
use tidegate_api::{Page, TeamPut, TeamView, UserView};
use tidegate_scheduler::State;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::in_workspace;
use tidegate_scheduler::run_quota::TeamChange;
use tidegate_spec::HourlyPrice;

/// The maximum number of users that one request adds, or removes.
const MAX_USERS: usize = 1000;

/// Lists the teams that operators have declared in a workspace.
#[utoipa::path(operation_id = "list_teams", tag = "users", params(WorkspaceQuery), responses(
    (status = 200, description = "The teams.", body = Page<TeamView>),
))]
#[get("/api/v1/teams")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    Ok(HttpResponse::Ok()
        .json(Page::whole(app.read(move |core| list_views(core.state(), &scope.name())).await?)))
}

/// Creates a team, or changes its members, its bounds or whether it is closed. Runs that were submitted before keep their team and their bounds.
#[utoipa::path(operation_id = "put_team", tag = "users", params(("name" = String, Path, description = "The name of the team."), WorkspaceQuery),
    request_body = TeamPut, responses(
    (status = 200, description = "The team after the change.", body = TeamView),
))]
#[put("/api/v1/teams/{name}")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<TeamPut>,
) -> ApiResult {
    let TeamPut { add, remove, closed, default_for, max_price, vm_sizes } = wanted.into_inner().0;
    if add.len().max(remove.len()).max(default_for.len()) > MAX_USERS {
        return Err(bad_request(format!(
            "`default_for`, `add` and `remove` take at most {MAX_USERS} users each; send several requests"
        )));
    }
    if let Some(user) = add.iter().find(|user| remove.contains(user)) {
        return Err(
            bad_request(format!("user {user:.300} is both added and removed; choose one")).at("remove")
        );
    }
    let mut change = TeamChange::new(scope.name(), name.into_inner());
    (change.add, change.remove, change.is_closed) = (add, remove, closed);
    change.default_for = default_for;
    (change.max_price, change.vm_sizes) = (max_price.map(parse_max_price).transpose()?, vm_sizes);
    apply_change(&app, &caller, key, change).await
}

/// Converts a team's bound into millionths of a dollar, where 0 stands for none.
pub(crate) fn parse_max_price(dollars: f64) -> ApiResult<u64> {
    let price = if dollars == 0.0 { Some(HourlyPrice(0)) } else { HourlyPrice::from_dollars(dollars) };
    let invalid = || bad_request("`max_price` must be US dollars an hour, or 0 for no bound").at("max_price");
    price.map(|price| price.0).ok_or_else(invalid)
}

/// Makes one of the caller's teams the default for the caller's later runs.
#[utoipa::path(operation_id = "choose_default_team", tag = "users", params(("name" = String, Path, description = "The name of the team."), WorkspaceQuery), responses(
    (status = 200, description = "The team after the change.", body = TeamView),
))]
#[post("/api/v1/teams/{name}/default")]
pub(crate) async fn choose_default(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let mut change = TeamChange::new(scope.name(), name.into_inner());
    change.default_for.push(principal::user_of(caller.user()).to_owned());
    apply_change(&app, &caller, key, change).await
}

async fn apply_change(app: &App, caller: &Caller, key: IdempotencyKey, change: TeamChange) -> ApiResult {
    let before = app.read(|core| core.state().fork()).await?;
    let TeamChange { workspace, team, add, default_for, .. } = &change;
    let is_member =
        |user: &String| add.contains(user) || before.list_teams_of(user, workspace).contains(&team.as_str());
    if let Some(user) = default_for.iter().find(|user| !is_member(user)) {
        let detail = format!(
            "user {user:.300} is no member of team {team:.300}, so it cannot be their default; an operator can add them"
        );
        return Err(bad_request(detail));
    }
    app.execute(caller, key, ClientCommand::ChangeTeam(Box::new(change.clone()))).await?;
    let after = app.read(|core| core.state().fork()).await?;
    let team = find_team(&after, &change)?;
    Ok(HttpResponse::Ok().json(TeamView { warnings: list_warnings(&before, &after, &change), ..team }))
}

/// Deletes a team. Its quota is kept, and its runs keep their team.
#[utoipa::path(operation_id = "delete_team", tag = "users", params(("name" = String, Path, description = "The name of the team."), WorkspaceQuery), responses(
    (status = 204, description = "The team was deleted."),
))]
#[delete("/api/v1/teams/{name}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let mut change = TeamChange::new(scope.name(), name.into_inner());
    change.deletes = true;
    if app.earlier_outcome(key).await?.is_none() {
        find_team(&app.read(|core| core.state().fork()).await?, &change)?;
        app.execute(&caller, key, ClientCommand::ChangeTeam(Box::new(change))).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

fn list_views(state: &State, workspace: &str) -> Vec<TeamView> {
    let views = state.list_teams(workspace).map(|(name, team)| TeamView {
        name: name.to_owned(),
        workspace: workspace.to_owned(),
        members: team.members.iter().cloned().collect(),
        closed: team.is_closed,
        default_for: team.default_for.iter().cloned().collect(),
        max_price: team.max_price.map(|price| HourlyPrice(price).dollars()),
        vm_sizes: team.vm_sizes.clone(),
        warnings: Vec::new(),
    });
    views.collect()
}

fn find_team(state: &State, TeamChange { workspace, team, .. }: &TeamChange) -> ApiResult<TeamView> {
    let found = list_views(state, workspace).into_iter().find(|known| known.name == *team);
    found.ok_or_else(|| {
        not_found(format!("there is no team {team:.300}; `tidegate team list` shows the teams"))
    })
}

fn list_warnings(before: &State, after: &State, change: &TeamChange) -> Vec<String> {
    let TeamChange { workspace, team, add, remove, .. } = change;
    let is_member = |state: &State, user: &str| state.list_teams_of(user, workspace).contains(&team.as_str());
    let mut warnings = Vec::new();
    for user in add {
        if after.users().role(user, Some(workspace)).is_none() {
            warnings.push(format!(
                "user {user} has no role in workspace {workspace}, and so cannot submit runs yet"
            ));
        }
        if let Some(first) = after.list_teams_of(user, workspace).first().filter(|first| *first != team) {
            warnings
                .push(format!("the runs of {user} belong to team {first}, unless they have `--team {team}`"));
        } else if let Some(old) = before.list_teams_of(user, workspace).first().filter(|old| *old != team)
            && !change.default_for.contains(user)
        {
            let text = format!(
                "the runs of {user} now belong to team {team} instead of {old}; to keep {old}, run \
                 `tidegate team set {old} --default-for {user}`"
            );
            warnings.push(in_workspace(&text, workspace));
        }
    }
    for user in remove {
        if is_member(after, user) {
            warnings.push(format!("user {user} remains a member through single sign-on"));
        } else if !is_member(before, user) {
            warnings.push(format!("user {user:.300} was no member"));
        }
    }
    warnings
}

/// Adds a user's teams in the workspaces in which the caller has a role.
pub(super) fn add_teams(state: &State, caller: &Caller, mut user: UserView) -> UserView {
    let names = state
        .workspaces()
        .map(|workspace| &*workspace.name)
        .chain(user.workspaces.keys().map(String::as_str));
    for workspace in names.filter(|name| state.users().role(caller.user(), Some(name)).is_some()) {
        let teams = state.list_teams_of(&user.name, workspace);
        if !teams.is_empty() {
            user.teams.insert(workspace.to_owned(), teams.into_iter().map(str::to_owned).collect());
        }
    }
    user
}
