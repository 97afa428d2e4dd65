//! The command line: all commands and how each is started.

use crate::commands::access::{audit, azureml, context, login, secret, token, ui, usage, user, workspace};
use crate::commands::capacity::{cost, node, pool, provider, quota, size};
use crate::commands::cluster::backup::BackupCommand;
use crate::commands::cluster::{config, controller, doctor, down, drill, server_drain, status, up, worker};
use crate::commands::internal::{contained, find_credentials, inside, keeper, ranks, transfer};
use crate::commands::metric::MetricArgs;
use crate::commands::tensorboard::TensorBoardArgs;
use crate::commands::top::TopArgs;
use crate::commands::{
    apply, assets, completions, convert, man, plan, progress, run, sim, spec, ssh, submit,
};
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::other_servers;
use clap::{CommandFactory, Parser, Subcommand};

const EXAMPLES: &str = "\
Examples:
  tidegate up                            start a server with a pool on this machine
  tidegate submit -- python3 train.py    run a program of the current folder
  tidegate logs -f last                  follow the output of your newest run
  tidegate submit job.yml --stream       submit an Azure ML job file and print the output
  tidegate submit job.yml --count 100    submit an array of 100 elements
  tidegate run explain NAME              show why a run waits
  tidegate up --controllers 3            start a server that tolerates the loss of a controller

Exit codes: 0 success, 1 the run failed, 2 wrong usage or a local error, 3 refused by the server,
4 server not reachable, 5 the run was cancelled. `tidegate run exec` has the code of its command,
or 255 if the connection broke.
For scripts, use `-o json`; /openapi.json on the server describes the output.";

/// Run machine-learning jobs on pools of nodes that grow and shrink with the work.
#[derive(Debug, Parser)]
#[command(name = "tidegate", version = env!("BUILD_VERSION"), after_help = EXAMPLES, max_term_width = 100)]
#[command(disable_help_subcommand = true, propagate_version = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: CliCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Start a server with a pool of local nodes on this machine
    Up(up::UpArgs),
    /// Stop the server that `tidegate up` has started, once its active runs have ended
    Down(down::DownArgs),
    /// Convert a job or pool file to the request body of Azure ML's REST API
    Spec(spec::SpecArgs),
    /// Print a file for Slurm, Batch AI or Azure ML as Tidegate's YAML
    Convert(convert::ConvertArgs),
    /// Submit a run
    Submit(Box<submit::SubmitArgs>),
    /// Submit a script with the options of Slurm's sbatch
    Sbatch(submit::SbatchArgs),
    /// Run a command with many values, and find the best ones
    Sweep(Box<submit::SweepArgs>),
    /// Find a good model for a table
    Automl(Box<submit::AutoMlArgs>),
    /// Apply files of pools, environments and jobs, or folders of them
    Apply(apply::ApplyArgs),
    /// Answer requests with a model, and print how to send one
    Deploy(Box<assets::endpoint::deploy::DeployArgs>),
    /// List, show, follow, hold, change, cancel and retry runs
    #[command(subcommand)]
    Run(run::RunCommand),
    #[command(flatten)]
    ShortRun(run::ShortRunCommand),
    /// Open the portal in a browser, signed in
    Ui(ui::UiArgs),
    /// Let ssh, scp, rsync and editors into runs
    SshConfig(ssh::SshConfigArgs),
    /// Create, change, list, drain and delete pools
    #[command(subcommand)]
    Pool(pool::PoolCommand),
    /// List, show and drain nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show the CPU, memory and GPUs that runs and nodes use, live
    Top(TopArgs),
    /// List the VM sizes that pools and runs can name
    #[command(subcommand)]
    Size(size::SizeCommand),
    /// List and set vCPU quota
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// List and check the cloud accounts from which pools rent VMs
    #[command(subcommand)]
    Provider(provider::ProviderCommand),
    /// Show what rented VMs have cost, by pool, team, user, run or day
    Cost(cost::CostArgs),
    /// List workspaces and limit how many runs they have
    #[command(subcommand)]
    Workspace(workspace::WorkspaceCommand),
    #[command(flatten)]
    Asset(assets::AssetSubcommand),
    /// Store secrets for the environment variables of runs
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Create users, and say what each may do
    #[command(subcommand)]
    User(user::UserCommand),
    /// Show what the runs of each user and team have used, by month
    Usage(usage::UsageArgs),
    /// List the changes that users have made
    Audit(audit::AuditArgs),
    /// Create, list and delete the tokens with which machines join
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Join a cluster with this machine, and run its agents
    #[command(subcommand)]
    Worker(worker::WorkerCommand),
    /// Set up and run the controllers of a cluster
    #[command(subcommand)]
    Controller(controller::ControllerCommand),
    /// Show and change the configuration that all controllers share
    #[command(subcommand)]
    Config(config::ConfigSubcommand),
    /// Let commands use a cluster on other machines
    Login(login::LoginArgs),
    /// List, select and forget clusters that commands can use
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Let Azure ML's Python SDK use this cluster
    #[command(subcommand)]
    Azureml(azureml::AzuremlCommand),
    /// Show the state of the server
    Status,
    /// Check the controllers, nodes and providers, and say how to mend what is wrong
    #[command(after_help = doctor::HELP)]
    Doctor,
    /// Back up the cluster, check a backup, and make a cluster again
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Start no more runs on the whole server
    Drain(server_drain::DrainArgs),
    /// Let runs start again after `tidegate drain`
    Resume,
    /// Test how runs survive the loss of nodes
    #[command(subcommand)]
    Drill(drill::DrillCommand),
    /// Say how many nodes and how much quota to buy, by simulating runs in virtual time
    Plan(Box<plan::PlanArgs>),
    /// Search for bugs with simulated clusters
    #[command(subcommand)]
    Sim(sim::SimCommand),
    /// Report the progress of a run, from within its command
    Progress(progress::ProgressArgs),
    /// Log metrics, parameters and tags of a run, from within its command
    Metric(MetricArgs),
    /// Show runs in TensorBoard, also while they run
    Tensorboard(TensorBoardArgs),
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
    /// Write the man pages
    Man(man::ManArgs),
    /// Run the process that owns the runs of a node; started by the node's agent
    #[command(hide = true)]
    Keeper(keeper::KeeperArgs),
    /// Answer a question of the portal's planner; started by servers
    #[command(hide = true)]
    PlanForServer,
    /// Connect ssh to a run; started by ssh
    #[command(hide = true)]
    SshProxy(ssh::SshProxyArgs),
    /// What a node starts inside runs for the people who enter them
    #[command(hide = true, subcommand)]
    Inside(inside::InsideCommand),
    /// Run the processes of a distributed run; started by nodes and by mpirun
    #[command(hide = true, subcommand)]
    Ranks(ranks::RanksCommand),
    /// Enter a container image and execute a run's command there; started by nodes
    #[command(hide = true)]
    Contained(contained::ContainedArgs),
    /// Move and mount the data of a run; started by nodes
    #[command(hide = true)]
    Transfer(transfer::TransferArgs),
    /// List the files that must not be uploaded; started by the Python library
    #[command(hide = true)]
    FindCredentials(find_credentials::FindCredentialsArgs),
}

impl Cli {
    pub(crate) fn run(self) -> Result<(), CliError> {
        let Cli { global, command } = self;
        let format = global.output;
        let client = || global.client();
        let done = match command {
            CliCommand::Up(up) => return up.run(format),
            CliCommand::Down(down) => return down.run(format, &client()?),
            CliCommand::Spec(spec) => spec.run(format),
            CliCommand::Convert(convert) => convert.run(format),
            CliCommand::Submit(submit) => submit.run(format, &global),
            CliCommand::Sbatch(sbatch) => sbatch.run(format, &global),
            CliCommand::Sweep(sweep) => sweep.run(format, &global),
            CliCommand::Automl(automl) => automl.run(format, &global),
            CliCommand::Apply(apply) => apply.run(format, &global),
            CliCommand::Deploy(deploy) => deploy.run(format, &client()?),
            CliCommand::Run(run) => run.run(format, &client()?),
            CliCommand::ShortRun(short) => run::RunCommand::from(short).run(format, &client()?),
            CliCommand::Ui(ui) => ui.run(format, &client()?),
            CliCommand::Pool(pool) => pool.run(format, &client()?),
            CliCommand::Node(node) => node.run(format, &client()?),
            CliCommand::Top(top) => top.run(format, &client()?),
            CliCommand::Size(size) => size.run(format, &client()?),
            CliCommand::Quota(quota) => quota.run(format, &client()?),
            CliCommand::Provider(provider) => provider.run(format, &client()?),
            CliCommand::Cost(cost) => cost.run(format, &client()?),
            CliCommand::Workspace(workspace) => workspace.run(format, &client()?),
            CliCommand::Asset(asset) => asset.run(format, &global),
            CliCommand::Secret(secret) => secret.run(format, &client()?),
            CliCommand::User(user) => user.run(format, &client()?),
            CliCommand::Usage(usage) => usage.run(format, &client()?),
            CliCommand::Audit(audit) => audit.run(format, &client()?),
            CliCommand::Token(token) => token.run(format, &client()?),
            CliCommand::Worker(worker) => return worker.run(format),
            CliCommand::Controller(controller) => controller.run(format, &global),
            CliCommand::Config(config) => config.run(format, &client()?),
            CliCommand::Login(login) => login.run(format, &global),
            CliCommand::Context(context) => context.run(format, &global),
            CliCommand::Azureml(azureml) => azureml.run(format, &client()?),
            CliCommand::Doctor => doctor::run(format, &client()?),
            CliCommand::Status => status::run(format, &client()?),
            CliCommand::Backup(backup) => backup.run(format, &global),
            CliCommand::Drain(drain) => drain.run(format, &client()?),
            CliCommand::Resume => server_drain::resume(format, &client()?),
            CliCommand::Drill(drill) => drill.run(format, &client()?),
            CliCommand::Plan(plan) => plan.run(format, &global),
            CliCommand::PlanForServer => plan::for_server::run(),
            CliCommand::Sim(sim) => sim.run(format),
            CliCommand::Progress(progress) => progress.run(format),
            CliCommand::Metric(metric) => return metric.run(format),
            CliCommand::Tensorboard(board) => board.run(format, &global),
            CliCommand::Completions(completions) => completions.run(format, &mut Cli::command()),
            CliCommand::Man(man) => man.run(format, &mut Cli::command()),
            CliCommand::Keeper(keeper) => keeper.run(),
            CliCommand::SshConfig(config) => config.run(format, &global),
            CliCommand::SshProxy(proxy) => proxy.run(&global),
            CliCommand::Inside(inside) => return inside.run(),
            CliCommand::Ranks(ranks) => ranks.run(),
            CliCommand::Transfer(transfer) => transfer.run(),
            CliCommand::FindCredentials(find) => find.run(),
            CliCommand::Contained(contained) => contained.run(),
        };
        done.map_err(|failure| other_servers::suggest(failure, &global))
    }
}

#[cfg(test)]
#[path = "args_tests.rs"]
mod tests;
