//! Chooses the cluster that a command uses: from its options, their variables, or the saved contexts.

use super::{DEFAULT_SERVER, Servers};
use crate::context::{Context, Contexts};
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use std::env;
use tidegate_os::env_vars;

/// A cluster, and what is known about it.
pub(super) struct ChosenCluster {
    pub(super) servers: Servers,
    pub(super) token: Option<String>,
    pub(super) context: Option<Context>,
}

/// Uses the named context, otherwise the servers from the options, otherwise the current context.
pub(super) fn choose(global: &GlobalOptions) -> Result<ChosenCluster, CliError> {
    let is_variable = |name: &str, value: &str| env::var(name).is_ok_and(|set| set == value);
    let (server, context) = stronger(global.server.as_deref(), global.context.as_deref(), is_variable)?;
    // Without a home folder there are no contexts.
    let contexts = Contexts::of_user().ok();
    if let Some(name) = context {
        let found = contexts.map(|contexts| contexts.named(name)).transpose()?.flatten();
        let context = found.ok_or_else(|| {
            CliError::Usage(format!(
                "there is no context {name}: `tidegate context list` lists them, and `tidegate login` adds one"
            ))
        })?;
        // A variable for other commands must not replace the token of a context that is named here.
        let typed = global.token.clone().filter(|token| !is_variable(env_vars::TIDEGATE_TOKEN, token));
        let token = typed.or_else(|| Some(context.token.clone()));
        return Ok(ChosenCluster {
            servers: Servers::new(context.servers.clone())?,
            token,
            context: Some(context),
        });
    }
    let (servers, context) = match (server, &contexts) {
        (Some(server), contexts) => {
            let servers = Servers::parse(server)?;
            let is_needed = global.token.is_none() || servers.has_https();
            let known = contexts.as_ref().filter(|_| is_needed);
            let context = known.map(|contexts| contexts.find(servers.all())).transpose()?.flatten();
            (servers, context)
        }
        (None, contexts) => {
            let current = contexts.as_ref().map(Contexts::current).transpose()?.flatten();
            let servers = current.as_ref().map(|current| current.servers.clone());
            (Servers::new(servers.unwrap_or_else(|| vec![DEFAULT_SERVER.to_owned()]))?, current)
        }
    };
    let token = global.token.clone().or_else(|| context.as_ref().map(|context| context.token.clone()));
    Ok(ChosenCluster { servers, token, context })
}

/// `--server` and `--context` each name a cluster. A typed option is stronger than the variable of the other.
fn stronger<'a>(
    server: Option<&'a str>,
    context: Option<&'a str>,
    is_variable: impl Fn(&str, &str) -> bool,
) -> Result<(Option<&'a str>, Option<&'a str>), CliError> {
    let (Some(url), Some(name)) = (server, context) else { return Ok((server, context)) };
    match (is_variable(env_vars::TIDEGATE_SERVER, url), is_variable(env_vars::TIDEGATE_CONTEXT, name)) {
        (true, false) => Ok((None, context)),
        (false, true) => Ok((server, None)),
        _ => Err(CliError::Usage(format!(
            "both the server {url} and the context {name} are given: leave out --server or --context, or unset \
             TIDEGATE_SERVER or TIDEGATE_CONTEXT"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_stronger_than_the_variable_of_the_other() {
        let choose = |variables: &[&str]| {
            let is_variable = |name: &str, _: &str| variables.contains(&name);
            stronger(Some("http://h:1"), Some("lab"), is_variable).ok()
        };
        assert_eq!(choose(&["TIDEGATE_SERVER"]), Some((None, Some("lab"))));
        assert_eq!(choose(&["TIDEGATE_CONTEXT"]), Some((Some("http://h:1"), None)));
        assert_eq!([choose(&[]), choose(&["TIDEGATE_SERVER", "TIDEGATE_CONTEXT"])], [None, None]);
        assert_eq!(stronger(None, Some("lab"), |_, _| true).unwrap(), (None, Some("lab")));
    }
}
