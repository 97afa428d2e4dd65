//! Hints on what a user can do about each refusal.

use super::Refusal;
use crate::access::principal;
use crate::action::{Hint, UserAction};
use crate::ids::DEFAULT_WORKSPACE;

impl Refusal {
    /// Returns advice on what the user can do about this refusal, if there is any. The refusal's `Display` text ends
    /// with the hint.
    pub fn hint(&self) -> Option<Hint> {
        self.hint_about_runs().or_else(|| self.hint_about_members()).or_else(|| self.plain_hint())
    }

    /// Returns the suffix of the refusal's message: a semicolon and the hint, or an empty string if there is no hint.
    pub(super) fn ending(&self) -> String {
        self.hint().map(|hint| format!("; {}", hint.text)).unwrap_or_default()
    }

    /// Returns the hint, with its action, for a refusal about runs and what they need.
    fn hint_about_runs(&self) -> Option<Hint> {
        use UserAction::{Apply, CancelRun, ResumePool, SetSecret};
        let around = Hint::around;
        let list = |of: &str| UserAction::list(of);
        let shows_and = |of| format!("`{}` shows them, and ", list(of));
        Some(match self {
            Self::UnknownRun(_) => around("", list("run"), " shows the runs"),
            Self::NotEnded(run) => {
                around("cancel it with ", CancelRun { run: run.clone() }, ", and delete it when it has ended")
            }
            Self::UnknownPool(_) => around(
                &format!("`{}` shows the pools, ", list("pool")),
                Apply { of: "pool".into() },
                " makes one",
            ),
            Self::NoPool => around("make one with ", Apply { of: "pool".into() }, ""),
            Self::PoolDrained { pool, .. } => {
                around("", ResumePool { pool: pool.clone() }, " lets runs start there again")
            }
            Self::UnknownNode(_) => around("", list("node"), " shows the nodes"),
            Self::UnknownSecret { name, .. } => {
                around(&shows_and("secret"), SetSecret { name: name.clone() }, " stores one")
            }
            Self::UnknownAsset { kind, .. } => around("", UserAction::list(kind), " shows them"),
            Self::UnknownEnvironment { .. } => {
                around(&shows_and("environment"), Apply { of: "environment".into() }, " adds one")
            }
            _ => return None,
        })
    }

    /// Returns the hint, with its action, for a refusal about controllers, machines or users.
    fn hint_about_members(&self) -> Option<Hint> {
        use UserAction::{CreateJoinToken, CreateOwner, DrainNode, RenewToken, RevokeNode, ShowStatus};
        let around = Hint::around;
        let list = UserAction::list;
        let token = |admits: Option<&str>, pool: Option<&str>| CreateJoinToken {
            admits: admits.map(str::to_owned),
            pool: pool.map(str::to_owned),
        };
        Some(match self {
            Self::NotUpgraded => {
                around("", list("controller"), " shows which run an older one: upgrade them, then try again")
            }
            Self::UnknownController(_) => around("", list("controller"), " shows them"),
            Self::AuthorityRenewing => around("", ShowStatus, " shows how far that is"),
            Self::BadJoinToken => around("", token(None, None), " on a controller makes another"),
            Self::OtherJoinToken { wanted, .. } => {
                around("", token(Some(wanted), None), " makes the other kind")
            }
            Self::MachineTooSmall { .. } => {
                around("join another pool, with a token from ", token(Some("worker"), Some("NAME")), "")
            }
            Self::MachineConnected(_) => around(
                "give this one a name of its own with `--name`, or remove the other with ",
                RevokeNode,
                "",
            ),
            Self::NotAMachine(_) => around("use ", DrainNode, ", or change its pool"),
            Self::NotEvictable(_) => around("use ", DrainNode, ""),
            Self::NotAllowed { user, .. } if user.contains(crate::access::REMOVED_USER_MARKER) => {
                Hint::plain("this user was deleted, so its runs have no rights; submit the job again")
            }
            Self::NotAllowed { user, role, .. } if principal::split(user).1 < *role => {
                Hint::plain("the token is restricted to a smaller role; use another token")
            }
            Self::NotAllowed { user, role, workspace } => {
                let user = principal::user_of(user);
                // A refusal in the default workspace probably means that the request did not name a workspace.
                let other = match workspace.as_deref() {
                    Some(DEFAULT_WORKSPACE) => "; if you mean another workspace, name it with `--workspace`",
                    _ => "",
                };
                around("an owner gives it with ", UserAction::grant(user, *role, workspace.as_deref()), other)
            }
            Self::UserExists(user) => {
                around("", RenewToken { user: user.clone(), has_expired: false }, " makes a new token for it")
            }
            Self::UnknownToken { .. } => around("", list("user tokens"), " shows them"),
            Self::UnknownUser(_) => around("", list("user"), " shows them"),
            Self::LastOwner(_) => around("make another one first, with ", CreateOwner, ""),
            _ => return None,
        })
    }

    fn plain_hint(&self) -> Option<Hint> {
        let text: &str = match self {
            Self::NotLeader => "ask another one",
            Self::Uncertain => "repeat it with the same key",
            Self::KeyReused => "choose a new one",
            Self::LastVoter(_) => "add another voter first",
            Self::NameConflict { .. } => "choose another name, or leave the name out",
            Self::NoSize { .. } => "ask for less, or name a `compute`",
            Self::PoolDeleting(_) => "choose another one",
            Self::PoolInUse { .. } => "cancel them first, or delete with --force",
            Self::NeverFits { .. } => {
                "name another pool, or use `compute: serverless`, which chooses a VM size"
            }
            Self::NoMachineFits { .. } => "ask for less, or name another pool",
            Self::TooManyRuns { .. } => "wait for some to end, or cancel them",
            Self::PrerequisiteNotMet { after, .. } => &format!(
                "if {after} failed or was cancelled, retry it first; if it completed, submit the \
                 job without this dependency"
            ),
            Self::StillNeeded { by, .. } => &format!("wait for {by} to end, or cancel it"),
            Self::AssetNameTaken { .. } => "choose another name",
            Self::AssetChanged { .. } => "read it again, then repeat the change",
            Self::EnvironmentExists { .. } | Self::AssetExists { .. } => {
                "leave the version out to get the next one"
            }
            Self::OtherSecretsKey => "try again",
            Self::TokenExists { .. } => "choose another name, or revoke that token first",
            Self::SignsInAtIssuer(_) => "change the groups or `sign_in.roles`, or create a named token",
            Self::OtherTeam { .. } => "name one of them, and a pool that belongs to no other team",
            Self::NotInTeam { .. } => {
                "ask an operator to add you to the team, or name neither it nor its pool"
            }
            Self::TokenInUse => "try again, and a new one is made",
            Self::AuthorityNotStored(_) => "try again in a few seconds",
            _ => return None,
        };
        Some(Hint::plain(text))
    }
}
