//! Errors from building or simulating a study.

use crate::sizes::own::SPELLING;
use std::io;
use std::path::PathBuf;
use tidegate_client::ClientError;
use tidegate_planner::cluster::SimulationError;
use tidegate_planner::question::QuestionFailure;
use tidegate_planner::scenario::ScenarioError;
use tidegate_planner::study::StudyError;
use tidegate_planner::workload::TraceError;
use tidegate_planner::workload::generate::GeneratorError;
use tidegate_planner::workload::trace::UnknownEncoding;
use tidegate_provider::UnknownVmSize;
use tidegate_spec::SpecError;

/// An error from building or simulating a study. The messages name the options of `tidegate plan`, since these are what
/// a user can change.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Spec(#[from] SpecError),
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The server's JSON description of a run cannot be parsed.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("cannot read {}: {error}", .path.display())]
    Read { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Write(io::Error),

    #[error("{}: {error}", .path.display())]
    Trace { path: PathBuf, error: Box<TraceError> },
    #[error(transparent)]
    Encoding(#[from] UnknownEncoding),
    #[error("{}: the trace has no job that can be used", .0.display())]
    EmptyTrace(PathBuf),
    #[error("{} has {count} series; name one with `series`: {examples}", .path.display())]
    UnknownSeries { path: PathBuf, count: usize, examples: String },

    #[error("{0}")]
    History(Box<TraceError>),
    #[error("the cluster has had no runs in this time; plan for a trace, or for a longer time")]
    EmptyHistory,
    #[error(
        "the workspaces {first} and {second} both have a pool {pool}; plan for one of them with --workspace"
    )]
    AmbiguousPool { pool: String, first: String, second: String },
    #[error("--policy {}: this is a job; give a pool file, as for `tidegate pool apply`", .0.display())]
    PolicyIsJob(PathBuf),
    #[error("--policy compares a pool file with the nodes of today; say how many there are, with --nodes N")]
    PolicyWithoutNodes,
    #[error("--policy {}: {reason}", .path.display())]
    UnusablePolicy { path: PathBuf, reason: String },
    #[error("{}: {error}", .path.display())]
    Policy { path: PathBuf, error: ScenarioError },

    /// A VM size is unknown. `place` is the option or the file that names the size.
    #[error("{place}: {error}")]
    UnknownSize { place: String, error: UnknownVmSize },
    #[error(
        "{option}: no VM size has the name or the GPUs {name:?}; the models are {known}. `H100:8` also says how many a node has, \
         and `--size own:MODEL:GPUS` describes a server of your own"
    )]
    UnknownGpus { option: &'static str, name: String, known: String },
    /// An `own:` server description is invalid. The string is the option or the question that contains it.
    #[error("{0}: {SPELLING}")]
    OwnServer(String),
    #[error("--sizes lists VMs to rent; for servers of your own, write `--size {0}`")]
    OwnServerAmongSizes(String),
    #[error("a server of your own is no spot VM; leave out --spot")]
    OwnServerAsSpot,
    #[error("no VM size can hold each job; choose one with --size, and larger jobs are left out")]
    NoSizeFits,
    #[error("say how many nodes there may be, with --nodes N, or ask \"what should we buy\"")]
    NoNodeCount,
    #[error("--sizes changes nothing here; ask \"what should we buy\"")]
    UnusedSizes,

    #[error("{question}: {error}")]
    Question { question: String, error: Box<QuestionFailure> },
    #[error(transparent)]
    Generator(#[from] GeneratorError),
    #[error(transparent)]
    Simulation(#[from] SimulationError),
    #[error(transparent)]
    Study(#[from] StudyError),
}

impl PlanError {
    pub(crate) fn unknown_size(place: &str, error: UnknownVmSize) -> PlanError {
        PlanError::UnknownSize { place: place.to_owned(), error }
    }
}
