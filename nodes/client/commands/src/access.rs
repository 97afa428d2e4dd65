//! Commands about users, their tokens and secrets, and the clusters that they log in to.

pub(crate) mod audit;
pub(crate) mod azureml;
pub(crate) mod context;
pub(crate) mod home;
pub(crate) mod login;
pub(crate) mod notify;
pub(crate) mod secret;
pub(crate) mod team;
pub mod token;
pub(crate) mod ui;
pub(crate) mod usage;
pub(crate) mod user;
pub(crate) mod workspace;
