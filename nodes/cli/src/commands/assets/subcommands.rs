//! Gives each kind in the core's table a command. Clap cannot derive commands from a table.

use super::batch::{self, BatchDeploymentSubcommand, BatchEndpointSubcommand};
use super::endpoint::{self, EndpointSubcommand, deployment};
use super::{
    AssetApplyArgs, AssetDeleteArgs, AssetShowArgs, data, environment, list, model, schedule, webhook,
};
use crate::commands::submit::EnvironmentBuildArgs;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::OutputFormat;
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use tidegate_scheduler::asset::AssetKind;

#[derive(Debug)]
pub(crate) enum AssetSubcommand {
    Apply(AssetKind, AssetApplyArgs),
    List(AssetKind, Option<String>),
    Show(AssetKind, AssetShowArgs),
    Delete(AssetKind, AssetDeleteArgs),
    BatchEndpoint(BatchEndpointSubcommand),
    BatchDeployment(BatchDeploymentSubcommand),
    BuildEnvironment(EnvironmentBuildArgs),
    Model(model::ModelSubcommand),
    Data(data::DataSubcommand),
    Schedule(schedule::ScheduleSubcommand),
    Endpoint(EndpointSubcommand),
    Deployment(deployment::DeploymentSubcommand),
    TestWebhook(String),
    WebhookStatus(Option<String>),
}

impl AssetSubcommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        match self {
            AssetSubcommand::Apply(kind, apply) => {
                let client = global.client()?;
                apply.run(kind, format, &client)?;
                if kind == AssetKind::WEBHOOK { webhook::statuses(None, &client).map(drop) } else { Ok(()) }
            }
            AssetSubcommand::List(kind, name) => list(kind, name, format, &global.client()?),
            AssetSubcommand::Show(kind, show) => show.run(kind, format, &global.client()?),
            AssetSubcommand::Delete(kind, delete) => delete.run(kind, format, &global.client()?),
            AssetSubcommand::BatchEndpoint(command) => command.run(format, global),
            AssetSubcommand::BatchDeployment(command) => command.run(format, &global.client()?),
            AssetSubcommand::BuildEnvironment(build) => build.run(format, global),
            AssetSubcommand::Model(command) => command.run(format, &global.client()?),
            AssetSubcommand::Data(command) => command.run(format, &global.client()?),
            AssetSubcommand::Schedule(command) => command.run(format, &global.client()?),
            AssetSubcommand::Endpoint(command) => command.run(format, global),
            AssetSubcommand::Deployment(command) => command.run(format, &global.client()?),
            AssetSubcommand::TestWebhook(name) => webhook::send_test(&name, format, &global.client()?),
            AssetSubcommand::WebhookStatus(name) => webhook::status(name, format, &global.client()?),
        }
    }
}

fn command_of(kind: AssetKind) -> Command {
    if kind == AssetKind::SCHEDULE {
        return schedule::command();
    }
    if [AssetKind::BATCH_ENDPOINT, AssetKind::BATCH_DEPLOYMENT].contains(&kind) {
        return batch::command(kind);
    }
    if kind == AssetKind::ENDPOINT {
        return endpoint::command();
    }
    if kind == AssetKind::DEPLOYMENT {
        return deployment::command();
    }
    let (one, all) = (kind.with_article(), kind.plural);
    let apply = AssetApplyArgs::augment_args(Command::new("apply"))
        .about(format!("Register {one} from a file"))
        .mut_arg("name", |arg| arg.help(format!("Name of the {kind}; overrides the name in the file")))
        .mut_arg("version", |arg| {
            arg.help(format!("Version of the {kind}; overrides the version in the file"))
        });
    let list = Command::new("list").about(format!("List {all} with their versions"));
    let show = AssetShowArgs::augment_args(Command::new("show"))
        .about(format!("Show the definition of {one}"))
        .mut_arg("asset", |arg| arg.help(format!("Name of the {kind}, and its version if not the latest")));
    let delete = AssetDeleteArgs::augment_args(Command::new("delete"))
        .about(format!("Delete versions of {all}; existing runs are not affected"));
    let command = Command::new(kind.name)
        .about(format!("Manage versioned {all} for jobs"))
        .subcommand_required(true)
        .arg_required_else_help(true);
    let command = if kind == AssetKind::ENVIRONMENT {
        command.subcommands([environment::explain(apply), list, show, environment::build_command()])
    } else {
        command.subcommands([apply, list, show])
    };
    let command = command.subcommand(delete);
    if kind == AssetKind::WEBHOOK {
        webhook::explain(command)
    } else if kind == AssetKind::MODEL {
        model::explain(command)
    } else if kind == AssetKind::DATA {
        data::explain(command)
    } else if kind == AssetKind::DATASTORE {
        data::explain_datastore(command)
    } else {
        command
    }
}

fn kind_named(name: &str) -> Option<AssetKind> {
    AssetKind::ALL.iter().find(|kind| kind.name == name).copied()
}

impl Subcommand for AssetSubcommand {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(AssetKind::ALL.iter().copied().map(command_of))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        AssetSubcommand::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        kind_named(name).is_some()
    }
}

impl FromArgMatches for AssetSubcommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<AssetSubcommand, clap::Error> {
        if let Some(args) = matches.subcommand_matches(AssetKind::SCHEDULE.name) {
            return FromArgMatches::from_arg_matches(args).map(AssetSubcommand::Schedule);
        }
        if let Some(args) = matches.subcommand_matches(AssetKind::BATCH_ENDPOINT.name) {
            return FromArgMatches::from_arg_matches(args).map(AssetSubcommand::BatchEndpoint);
        }
        if let Some(args) = matches.subcommand_matches(AssetKind::BATCH_DEPLOYMENT.name) {
            return FromArgMatches::from_arg_matches(args).map(AssetSubcommand::BatchDeployment);
        }
        if let Some(args) = matches.subcommand_matches(AssetKind::ENDPOINT.name) {
            return FromArgMatches::from_arg_matches(args).map(AssetSubcommand::Endpoint);
        }
        if let Some(args) = matches.subcommand_matches(AssetKind::DEPLOYMENT.name) {
            return FromArgMatches::from_arg_matches(args).map(AssetSubcommand::Deployment);
        }
        let chosen =
            matches.subcommand().and_then(|(name, rest)| Some((kind_named(name)?, rest.subcommand()?)));
        Ok(match chosen {
            Some((kind, ("apply", args))) => {
                AssetSubcommand::Apply(kind, FromArgMatches::from_arg_matches(args)?)
            }
            Some((kind, ("list", args))) => {
                AssetSubcommand::List(kind, args.try_get_one("name").ok().flatten().cloned())
            }
            Some((kind, ("show", args))) => {
                AssetSubcommand::Show(kind, FromArgMatches::from_arg_matches(args)?)
            }
            Some((kind, ("delete", args))) => {
                AssetSubcommand::Delete(kind, FromArgMatches::from_arg_matches(args)?)
            }
            Some((_, ("build", args))) => {
                AssetSubcommand::BuildEnvironment(FromArgMatches::from_arg_matches(args)?)
            }
            Some((_, ("test", args))) => {
                AssetSubcommand::TestWebhook(args.get_one("name").cloned().unwrap_or_default())
            }
            Some((_, ("status", args))) => AssetSubcommand::WebhookStatus(args.get_one("name").cloned()),
            Some((AssetKind::DATA, _)) => {
                let args = matches.subcommand().map_or(matches, |(_, args)| args);
                AssetSubcommand::Data(FromArgMatches::from_arg_matches(args)?)
            }
            _ => match matches.subcommand_matches(AssetKind::MODEL.name) {
                Some(args) => AssetSubcommand::Model(FromArgMatches::from_arg_matches(args)?),
                None => return Err(clap::Error::new(ErrorKind::InvalidSubcommand)),
            },
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = AssetSubcommand::from_arg_matches(matches)?;
        Ok(())
    }
}
