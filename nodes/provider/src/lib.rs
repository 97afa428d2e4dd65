//! Creates and removes nodes: the [`Provider`] trait, the [`local`] provider, whose nodes are processes on this
//! machine, the provider of [`machines`] that join by themselves, and the [`catalogue`] of VM sizes.
//!
//! Rented VMs are the subject of `tidegate-cloud`. A provider does not decide anything: the scheduler's core tells it which nodes must exist.

pub mod catalogue;
pub mod local;
pub mod machines;
mod provider;
mod rented;
mod settings;

pub use catalogue::{Catalogue, InvalidVmSize, UnknownVmSize};
pub use local::{LocalConfig, LocalProvider, LocalSettings};
pub use machines::{MachineProvider, MachineSettings};
pub use provider::{InvalidSettings, NodeOrder, Provider, ProviderError};
pub use rented::RentedSettings;
pub use settings::ProviderSettings;
