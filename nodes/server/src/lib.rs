//! A Tidegate server inside another program: a controller with its gateway, which starts local nodes.
//!
//! Start with [`Server`]. [`RunningServer`] is the same for programs that have an actix system, and for the controllers of a
//! cluster. The crate prints nothing and handles no signals; it logs with `tracing`.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod agents_address;
mod config;
mod config_split;
mod controller_file;
pub mod default_pool;
mod error;
mod http_settings;
mod join;
pub mod machine_pool;
mod machine_settings;
mod node_setup;
mod preparation;
mod running;
mod server;
mod signals;
pub mod token;
mod worker_program;

pub use config::{ExtraSize, LogSettings, PreparationTable, RetentionSettings, ServerConfig, WorkerSettings};
pub use controller_file::{ControllerFile, DEFAULT_HTTP};
pub use error::{InvalidSetting, ServerError};
pub use http_settings::HttpSettings;
pub use join::{install_bundle, join, token_path};
pub use machine_settings::{MachinePreparation, NodeSettings};

pub use config_split::WebhookSettings;
pub use running::{CLUSTER, MemberOptions, RunningServer, StandaloneOptions};
pub use server::Server;
pub use signals::{Signals, StopSignal};
pub use tidegate_oidc::{
    ClientAuthentication, GroupRole, IssuerFinding, IssuerVerdict, SignInSettings, check_issuer,
};
