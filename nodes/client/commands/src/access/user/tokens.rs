//! `tidegate user tokens` creates, lists and revokes named tokens.

use super::{RoleArg, parse_lifetime, print_token};
use clap::{Args, Subcommand};
use tidegate_api::{NamedTokenCreate, Timestamp, UserTokenCreate, UserTokenView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_types::access::{AccessRole, principal};

#[derive(Debug, Subcommand)]
pub(crate) enum UserTokensCommand {
    /// Create a token; your other tokens stay valid
    Create(NamedTokenCreateArgs),
    /// List tokens with their expiry and last use
    List(TokenUserArg),
    /// Revoke named tokens
    #[command(alias = "delete")]
    Revoke(NamedTokenRevokeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TokenUserArg {
    /// Owner of the tokens [default: you]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NamedTokenCreateArgs {
    /// Name of the token, such as `laptop` or `ci`
    name: String,
    /// Highest role that the token has [default: all roles of the user]
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// How long the token is valid, such as `12h` or `never` [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<UserTokenCreate>,
    #[command(flatten)]
    of: TokenUserArg,
}

#[derive(Debug, Args)]
pub(crate) struct NamedTokenRevokeArgs {
    /// Names of the tokens
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    of: TokenUserArg,
}

impl TokenUserArg {
    fn name(self, client: &Client) -> Result<String, CliError> {
        match self.user {
            Some(user) => Ok(user),
            None => Ok(principal::user_of(&client.whoami()?.name).to_owned()),
        }
    }
}

impl UserTokensCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            UserTokensCommand::Create(NamedTokenCreateArgs { name, role, expires, of }) => {
                let UserTokenCreate { ttl_s, never_expires } = expires.unwrap_or_default();
                let wanted = NamedTokenCreate { name, role: role.map(Into::into), ttl_s, never_expires };
                let made = client.create_named_token(&of.name(client)?, &wanted)?;
                if let Some(role) = wanted.role {
                    note(format_args!(
                        "token {} has at most the role {}",
                        wanted.name,
                        AccessRole::from(role)
                    ));
                }
                if never_expires && made.expires_at.is_some() {
                    note(
                        "a named token ends with its user's access: 30 days after the latest sign-in, or when a local user's default token expires",
                    );
                }
                print_token(format, client, &made)
            }
            UserTokensCommand::List(of) => format.print(&client.user_tokens(&of.name(client)?)?, |page| {
                table(
                    ["NAME", "ROLE", "CREATED", "EXPIRES", "LAST USED", "LAPSES"],
                    page.items.iter().map(row),
                )
            }),
            UserTokensCommand::Revoke(NamedTokenRevokeArgs { names, of }) => {
                let user = of.name(client)?;
                format.delete_each(&names, Some(client), |name| {
                    client.revoke_named_token(&user, name)?;
                    note(format_args!("token {name} of {user} is revoked"));
                    Ok(())
                })
            }
        }
    }
}

fn row(token: &UserTokenView) -> [String; 6] {
    let time =
        |time: &Option<Timestamp>, absent: &str| time.as_ref().map_or(absent, |time| &time.0).to_owned();
    [
        token.name.clone(),
        token.role.map_or("all", |role| AccessRole::from(role).name()).to_owned(),
        time(&token.created_at, "-"),
        time(&token.expires_at, "never") + if token.expired { " (expired)" } else { "" },
        time(&token.last_used_at, "-"),
        time(&token.lapses_at, "never"),
    ]
}
