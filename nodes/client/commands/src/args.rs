//! The command line: the client's commands and how each is started.

mod frequent;
mod other_tools;
mod reading;
pub mod tips;

pub use frequent::parse_frequent;
pub(crate) use other_tools::run_states;
pub use reading::{TypedLine, expand_args, program};
pub(crate) use reading::{read, short_forms};

use crate::access::{
    audit, azureml, context, home, login, notify, secret, team, token, ui, usage, user, workspace,
};
use crate::capacity::{booking, cost, gpu, node, policy, pool, provider, quota, share, size};
use crate::cluster::backup::BackupCommand;
use crate::cluster::{config, controller, doctor, drill, server_drain, status};
use crate::edition::{AddedCommand, Edition};
use crate::metric::MetricArgs;
use crate::tensorboard::TensorBoardArgs;
use crate::top::TopArgs;
use crate::{
    apply, assets, checkpoint, completions, convert, find_credentials, help, man, progress, run, spec, ssh,
};
use clap::{ArgMatches, FromArgMatches, Parser, Subcommand};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::other_servers;

/// Run machine-learning jobs on pools of nodes that grow and shrink with the work.
#[derive(Debug, Parser)]
#[command(name = "tidegate", max_term_width = 100)]
#[command(disable_help_subcommand = true, propagate_version = true)]
struct ClientLine {
    #[command(flatten)]
    global: GlobalOptions,
    #[command(subcommand)]
    command: CliCommand,
}

/// A parsed command line.
#[derive(Debug)]
pub struct Cli {
    pub(crate) global: GlobalOptions,
    command: ParsedCommand,
}

#[derive(Debug)]
enum ParsedCommand {
    Client(Box<CliCommand>),
    Added(Box<dyn AddedCommand>),
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Print a job or pool file as an Azure ML REST request
    Spec(spec::SpecArgs),
    /// Convert a Slurm, Batch AI or Azure ML file to YAML
    Convert(convert::ConvertArgs),
    /// Submit a command or a job file as a run
    Submit(Box<tidegate_submit::SubmitArgs>),
    /// Submit a script with the options of Slurm's sbatch
    Sbatch(tidegate_submit::SbatchArgs),
    /// Search for the best hyperparameters of a command
    Sweep(Box<tidegate_submit::SweepArgs>),
    /// Train and select a model for tabular data
    Automl(Box<tidegate_submit::AutoMlArgs>),
    /// Create or update pools, assets and jobs from YAML files
    Apply(apply::ApplyArgs),
    /// Serve a model at an HTTP endpoint
    Deploy(Box<assets::endpoint::deploy::DeployArgs>),
    /// Inspect and manage runs
    #[command(subcommand)]
    Run(run::RunCommand),
    /// Open the web portal in a browser
    Ui(ui::UiArgs),
    /// Set up access to runs for ssh, scp, rsync and editors
    SshConfig(ssh::SshConfigArgs),
    /// Create, change, list, drain and delete pools
    #[command(subcommand)]
    Pool(pool::PoolCommand),
    /// List, show and drain nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// List every GPU, and who uses it
    #[command(subcommand)]
    Gpu(gpu::GpuCommand),
    /// Show the live CPU, memory and GPU usage of runs and nodes
    Top(TopArgs),
    /// List the available VM sizes
    #[command(subcommand)]
    Size(size::SizeCommand),
    /// List and set quotas on GPUs, runs and VMs
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Book GPUs or machines for a team, users or maintenance
    #[command(subcommand)]
    Booking(booking::BookingSubcommand),
    /// Export users, teams, quotas, pools and bookings as a file
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Show who holds how many GPUs, and what is free
    Share(share::ShareArgs),
    /// List and check cloud accounts
    #[command(subcommand)]
    Provider(provider::ProviderCommand),
    /// Show the cost of cloud VMs by pool, team, user, run or day
    Cost(cost::CostArgs),
    /// List workspaces and limit how many runs they have
    #[command(subcommand)]
    Workspace(workspace::WorkspaceCommand),
    #[command(flatten)]
    Asset(assets::AssetSubcommand),
    /// Store secrets for the environment variables of runs
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Show and fetch the lasting files of your sessions
    #[command(subcommand)]
    Home(home::HomeCommand),
    /// Get email or chat messages about your runs
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// Manage users and their roles
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage teams and their members
    #[command(subcommand)]
    Team(team::TeamCommand),
    /// Show monthly resource usage by user and team
    Usage(usage::UsageArgs),
    /// List changes, sign-ins and refused requests
    Audit(audit::AuditArgs),
    /// Manage the tokens that let machines join the cluster
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Set up and run the controllers of a cluster
    #[command(subcommand)]
    Controller(controller::ControllerCommand),
    /// Show and change the cluster's configuration
    #[command(subcommand)]
    Config(config::ConfigSubcommand),
    /// Log in to a remote cluster
    Login(login::LoginArgs),
    /// Sign out, and remove the saved cluster
    Logout,
    /// Switch between the clusters that you are logged in to
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Connect Azure ML's Python SDK to this cluster
    #[command(subcommand)]
    Azureml(azureml::AzuremlCommand),
    /// Show the state of the server
    Status,
    /// Diagnose problems in the cluster, and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Back up and restore the cluster
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Stop starting new runs anywhere in the cluster
    Drain(server_drain::DrainArgs),
    /// Let runs start again after `tidegate drain`
    Resume,
    /// Test how runs survive the loss of nodes
    #[command(subcommand)]
    Drill(drill::DrillCommand),
    /// Report progress from inside a run
    Progress(progress::ProgressArgs),
    /// Mark a checkpoint complete from inside a run
    Checkpoint,
    /// Log metrics, parameters and tags from inside a run
    Metric(MetricArgs),
    /// Show runs in TensorBoard
    Tensorboard(TensorBoardArgs),
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
    /// Write the man pages
    Man(man::ManArgs),
    /// Show the full help of a command
    Help(help::HelpArgs),
    #[command(flatten)]
    Helper(HelperCommand),
}

// Hidden commands, which other programs start. clap would show a doc comment as help.
#[derive(Debug, Subcommand)]
enum HelperCommand {
    /// Connect ssh to a run; started by ssh
    #[command(hide = true)]
    SshProxy(ssh::SshProxyArgs),
    /// Emulate a Slurm command; started through a link with that command's name
    #[command(hide = true)]
    AsSlurm(tidegate_slurm::SlurmToolArgs),
    /// List the files that must not be uploaded; started by the Python library
    #[command(hide = true)]
    FindCredentials(find_credentials::FindCredentialsArgs),
}

impl HelperCommand {
    fn run(self, global: &GlobalOptions) -> Result<(), CliError> {
        match self {
            Self::SshProxy(proxy) => proxy.run(global),
            Self::AsSlurm(tool) => tool.run(global),
            Self::FindCredentials(find) => find.run(),
        }
    }
}

impl Cli {
    /// Converts what the parser from [`program`] has found.
    pub fn from_matches(mut found: ArgMatches, edition: &dyn Edition) -> Result<Cli, clap::Error> {
        if let Some(added) = edition.parse_added(&found)? {
            let global = GlobalOptions::from_arg_matches_mut(&mut found)?;
            return Ok(Cli { global, command: ParsedCommand::Added(added) });
        }
        let ClientLine { global, command } = ClientLine::from_arg_matches_mut(&mut found)?;
        Ok(Cli { global, command: ParsedCommand::Client(Box::new(command)) })
    }

    pub fn run(self, edition: &dyn Edition) -> Result<(), CliError> {
        let Cli { global, command } = self;
        match command {
            ParsedCommand::Client(command) => {
                if command.prefers_full_program() {
                    edition.hand_over()?;
                }
                command.run(&global, edition)?.map_err(|failure| other_servers::suggest(failure, &global))
            }
            ParsedCommand::Added(command) => command.run(&global),
        }
    }
}

impl CliCommand {
    /// Returns `true` if the command describes all commands, or needs the code of servers.
    fn prefers_full_program(&self) -> bool {
        match self {
            CliCommand::Help(_) | CliCommand::Completions(_) | CliCommand::Man(_) => true,
            CliCommand::Backup(backup) => backup.opens_backup(),
            _ => false,
        }
    }

    /// Runs the command. Only an error in the inner `Result` may mean that the user has addressed the wrong server.
    fn run(self, global: &GlobalOptions, edition: &dyn Edition) -> Result<Result<(), CliError>, CliError> {
        let (format, client) = (global.output, || global.client());
        Ok(match self {
            CliCommand::Spec(spec) => spec.run(format),
            CliCommand::Convert(convert) => convert.run(format),
            CliCommand::Submit(submit) => submit.run(format, global),
            CliCommand::Sbatch(sbatch) => sbatch.run(format, global),
            CliCommand::Sweep(sweep) => sweep.run(format, global),
            CliCommand::Automl(automl) => automl.run(format, global),
            CliCommand::Apply(apply) => apply.run(format, global),
            CliCommand::Deploy(deploy) => deploy.run(format, &client()?),
            CliCommand::Run(run) => run.run(format, &client()?),
            CliCommand::Ui(ui) => ui.run(format, &client()?),
            CliCommand::Pool(pool) => pool.run(format, &client()?),
            CliCommand::Node(node) => node.run(format, &client()?),
            CliCommand::Gpu(gpu) => gpu.run(format, &client()?),
            CliCommand::Top(top) => top.run(format, &client()?),
            CliCommand::Size(size) => size.run(format, &client()?),
            CliCommand::Quota(quota) => quota.run(format, &client()?),
            CliCommand::Booking(booking) => booking.run(format, &client()?),
            CliCommand::Policy(policy) => policy.run(format, client()?),
            CliCommand::Share(share) => share.run(format, &client()?),
            CliCommand::Provider(provider) => provider.run(format, &client()?),
            CliCommand::Cost(cost) => cost.run(format, &client()?),
            CliCommand::Workspace(workspace) => workspace.run(format, &client()?),
            CliCommand::Asset(asset) => asset.run(format, global),
            CliCommand::Notify(notify) => notify.run(format, &client()?),
            CliCommand::Home(home) => home.run(format, &client()?),
            CliCommand::Secret(secret) => secret.run(format, &client()?),
            CliCommand::User(user) => user.run(format, &client()?),
            CliCommand::Team(team) => team.run(format, &client()?),
            CliCommand::Usage(usage) => usage.run(format, &client()?),
            CliCommand::Audit(audit) => audit.run(format, &client()?),
            CliCommand::Token(token) => token.run(format, &client()?),
            CliCommand::Controller(controller) => controller.run(format, global),
            CliCommand::Config(config) => config.run(format, &client()?),
            CliCommand::Login(login) => login.run(format, global),
            CliCommand::Logout => login::logout(global),
            CliCommand::Context(context) => context.run(format, global),
            CliCommand::Azureml(azureml) => azureml.run(format, &client()?),
            CliCommand::Doctor(doctor) => doctor.run(format, &client()?),
            CliCommand::Status => status::run(format, &client()?),
            CliCommand::Backup(backup) => backup.run(format, global, edition),
            CliCommand::Drain(drain) => drain.run(format, &client()?),
            CliCommand::Resume => server_drain::resume(format, &client()?),
            CliCommand::Drill(drill) => drill.run(format, &client()?),
            CliCommand::Progress(progress) => progress.run(format),
            CliCommand::Checkpoint => checkpoint::run(format),
            CliCommand::Metric(metric) => return metric.run(format).map(Ok),
            CliCommand::Tensorboard(board) => board.run(format, global),
            CliCommand::Completions(completions) => {
                completions.run(format, &mut help::build_documented(edition))
            }
            CliCommand::Man(man) => man.run(format, &help::build_documented(edition)),
            CliCommand::Help(help) => help.run(edition),
            CliCommand::SshConfig(config) => config.run(format, global),
            CliCommand::Helper(helper) => helper.run(global),
        })
    }
}
