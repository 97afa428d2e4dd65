//! Rents VMs from clouds: EC2, Azure, Kubernetes, and any other through a program of the operator.
//!
//! The main type is `CloudAccount`, which is built from the `AccountSettings` in the controller's configuration file.
//! It lists, creates and deletes VMs, and reports sizes, prices and quota. `tidegate_scheduler::rental` decides which
//! VMs to create or delete.
//!
//! To rent a VM, `CloudAccount::order` turns a pool and a `BootOrder` into a `VmOrder`, whose user data script installs
//! Tidegate and joins the cluster, and `CloudAccount::create` sends the order. Each resource gets an owner tag, by
//! which later listings find it. On the VM, a `NoticeSource` is polled for what the cloud announces.
//!
//! All calls block. The crate contacts only hosts that the controller's file names, through an account or an address.

mod account;
mod azure;
mod boot_log;
mod check;
mod cloud;
mod command;
mod credentials;
mod custom_request;
mod ec2;
mod fast_network;
mod glibc;
mod http;
mod images;
mod kubernetes;
mod money_limit;
mod notices;
mod offers;
mod price_lists;
mod quota;
mod serverless;
mod settings;
mod tags;
mod user_data;

pub use account::{CloudAccount, CloudAccounts};
pub use boot_log::boot_log_excerpt;
pub use check::{CheckFinding, CheckVerdict};
pub use cloud::{TaggedVm, VmOrder, owner_tag};
pub use images::PoolImage;
pub use notices::{NoticeSource, VmOutlook};
pub use offers::SizeOffer;
pub use price_lists::{RefreshedList, refresh_price_list};
pub use quota::QuotaUsage;
pub use settings::{AccountSettings, InvalidAccount, micros};
pub use user_data::{BootOrder, VmSettings};
