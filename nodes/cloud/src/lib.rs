//! The clouds from which VMs are rented: EC2, Azure, Kubernetes, and any other by a program of the operator.
//!
//! A cloud lists, creates and deletes; `tidegate_scheduler::rental` decides which. All calls block. Nothing here asks a host
//! that the controller's file does not name, by an account or by an address.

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
mod notices;
mod offers;
mod settings;
mod tags;
mod user_data;

pub use account::{CloudAccount, CloudAccounts};
pub use boot_log::boot_log_excerpt;
pub use check::{CheckFinding, CheckVerdict};
pub use cloud::{TaggedVm, VmOrder, owner_tag};
pub use notices::NoticeSource;
pub use offers::SizeOffer;
pub use settings::{AccountSettings, InvalidAccount, micros};
pub use user_data::{BootOrder, VmSettings};
