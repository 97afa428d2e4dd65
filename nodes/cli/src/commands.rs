//! The commands that only the full program has, one module each.

pub(crate) mod controller;
mod down;
pub(crate) mod internal;
pub(crate) mod plan;
pub(crate) mod restore;
mod sign_in;
mod sim;
mod up;
mod worker;

use clap::Subcommand;
use controller::LocalControllerCommand;
use internal::{check_cuda, contained, inside, keeper, ranks, transfer};
use tidegate_commands::edition::AddedCommand;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::other_servers;

// clap would show a doc comment as the help of the program.
#[derive(Debug, Subcommand)]
pub(crate) enum ServerCommand {
    /// Start a server that runs jobs on this machine
    Up(up::UpArgs),
    /// Stop the local server once its active runs have ended
    Down(down::DownArgs),
    /// Check the configuration of single sign-on
    #[command(subcommand)]
    SignIn(sign_in::SignInCommand),
    /// Join a cluster with this machine, and run its agents
    #[command(subcommand)]
    Worker(worker::WorkerCommand),
    /// Estimate how many nodes and how much quota you need
    Plan(Box<plan::PlanArgs>),
    /// Search for bugs with simulated clusters
    #[command(subcommand)]
    Sim(sim::SimCommand),
    /// Run the process that owns the runs of a node; started by the node's agent
    #[command(hide = true)]
    Keeper(keeper::KeeperArgs),
    /// Compute a plan for the portal's planner; started by servers
    #[command(hide = true)]
    PlanForServer,
    /// Serve shells, file copies and services inside a run; started by nodes
    #[command(hide = true, subcommand)]
    Inside(inside::InsideCommand),
    /// Run the processes of a distributed run; started by nodes and by mpirun
    #[command(hide = true, subcommand)]
    Ranks(ranks::RanksCommand),
    /// Enter a container image and execute a run's command there; started by nodes
    #[command(hide = true)]
    Contained(contained::ContainedArgs),
    /// Check whether CUDA initialises; started by nodes
    #[command(hide = true)]
    CheckCuda {
        /// Also create a context on the first visible GPU
        #[arg(long)]
        with_context: bool,
    },
    /// Move and mount the data of a run; started by nodes
    #[command(hide = true)]
    Transfer(transfer::TransferArgs),
    #[command(skip)]
    Controller(LocalControllerCommand),
}

impl AddedCommand for ServerCommand {
    fn run(self: Box<Self>, global: &GlobalOptions) -> Result<(), CliError> {
        let format = global.output;
        let result = match *self {
            // An error of these three never means that the user has addressed the wrong server.
            Self::Up(up) => return up.run(format),
            Self::Down(down) => return down.run(format, &global.client()?),
            Self::Worker(worker) => return worker.run(format),
            Self::SignIn(sign_in) => sign_in.run(format),
            Self::Plan(plan) => plan.run(format, global),
            Self::Sim(sim) => sim.run(format),
            Self::Keeper(keeper) => keeper.run(),
            Self::PlanForServer => plan::for_server::run(),
            Self::Inside(inside) => inside.run(),
            Self::Ranks(ranks) => ranks.run(),
            Self::Contained(contained) => contained.run(),
            Self::CheckCuda { with_context } => check_cuda::run(with_context),
            Self::Transfer(transfer) => transfer.run(),
            Self::Controller(controller) => controller.run(format),
        };
        result.map_err(|failure| other_servers::suggest(failure, global))
    }
}
