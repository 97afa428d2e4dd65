//! The core of Tidegate's scheduler: it decides where runs start, how many nodes pools have, and who gets quota.
//!
//! The core reads no clock, does no I/O, starts no thread and awaits nothing. A driver, which is the code that does the
//! I/O, passes inputs to the core and carries out the effects that it returns. The same core runs in a cluster, in a
//! simulator, and inside other programs.
//!
//! Each controller has one [`Core`]. The driver calls `Core::step` with the current time and an [`Input`], such as a
//! client's command, a message from an agent or a confirmed disk write. It then calls `Core::poll_effect` to collect
//! each [`Effect`] that it must carry out, such as writing to the log, creating a node or replying to a client. The
//! result of an effect comes back as another input.
//!
//! All controllers replicate one [`State`], which holds the runs, pools, nodes, quota and users, through a Raft log. On
//! the leader, the planner ([`plan`]) reads the state and its [`index`], and turns its decisions into commands
//! ([`command`]), which enter the log together with clients' commands and agents' reports. Once an entry is committed,
//! every controller passes it to `State::apply`, which checks each command again and refuses those that no longer fit.
//! Applying depends only on the state and the entry, so all replicas stay identical. [`forecast`] runs the same planner
//! on a cheap copy of the state, to explain why a run waits and to estimate when it will start.
//!
//! ```text
//! Input -> Core::step(now, input) -> [leader: plan -> commands] -> log -> committed -> State::apply
//!       -> Effects -> driver (disk, network, provider, process, clock) -> Input ...
//! ```
//!
//! # Inside another program
//!
//! A single core needs no peers and no disk. The core in this example gets a pool and a run, and requests the node that
//! the run needs:
//!
//! ```
//! use tidegate_scheduler::command::{ClientCommand, PoolSettings, Submit};
//! use tidegate_scheduler::consensus::Restored;
//! use tidegate_scheduler::ids::{ClientToken, ContentId};
//! use tidegate_scheduler::resources::{Need, Resources, VmSize};
//! use tidegate_scheduler::time::Moment;
//! use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State};
//!
//! let now = Moment::default();
//! let alone = Member { id: 1, founders: vec![1] };
//! let mut core = Core::new(&alone, Loaded::of(State::new()), Restored::default(), Limits::default(), now)?;
//!
//! let capacity = Resources { vcpu: 4, memory_mib: 8192, gpu_milli: 0 };
//! let size = VmSize { name: "mine".into(), family: "mine".into(), capacity, hourly_price_micros: 0 };
//! let pool = ClientCommand::ApplyPool(Box::new(PoolSettings::new("pool", size, 2)));
//! let run = ClientCommand::Submit(Box::new(Submit::new("train", Need::WholeNode, ContentId([0; 32]))));
//!
//! let ask = |token, command| Input::Client { token: ClientToken(token), key: None, command };
//! let mut asked_for = 0;
//! // The core leads once its first write is confirmed.
//! for input in [Input::Wake, ask(1, pool), ask(2, run)] {
//!     core.step(now, input);
//!     while let Some(effect) = core.poll_effect() {
//!         match effect {
//!             // This program keeps nothing on disk, so it confirms each write at once.
//!             Effect::Persist(write) => core.step(now, Input::Persisted { number: write.number }),
//!             Effect::Provision { .. } => asked_for += 1,
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(asked_for, 1);
//! # Ok::<(), tidegate_scheduler::consensus::ConsensusError>(())
//! ```
//!
//! `examples/embedded.rs` continues from here: its nodes are ready at once, and its runs are threads.
//!
//! # Stability
//!
//! | names | stability |
//! |---|---|
//! | [`Core`], [`Member`], [`Loaded`], [`Limits`], [`Input`], [`Effect`], [`Outcome`], [`Refusal`] | stable within a major version; minor versions may add variants to enums |
//! | [`command`], [`job`], [`message`], [`event`], [`ids`], [`resources`], [`policy`], [`stall`], [`gpus`], [`gpu_record`], [`booking`], [`allowance`], [`run_quota`], [`run_rules`], [`partition`], [`machine`], [`access`], [`asset`], [`authority`], [`time`] | inputs and outputs: the same |
//! | [`consensus::Restored`], [`consensus::Persist`], [`consensus::ConsensusError`] | data on disk: the same |
//! | [`State`] and what its methods return, [`forecast::Fork`], [`forecast::explain`], [`forecast::dry_run`] | the same |
//! | [`plan`], [`packing`], [`index`], [`demand`], [`gpu_model`], [`duration`], [`record`], [`rental`], [`tree`], [`node_monitor`], [`leader_view`], [`version`], [`controllers`], [`page_map`], [`sorting`], [`mutants`], [`stored`], the rest of [`consensus`] and [`forecast`] | may change in any version |
//!
//! Every later version reads the log and the snapshots of earlier ones; [`stored`] describes how their types may
//! change.
//!
//! ## Structs that you construct
//!
//! The stable structs and enum variants that a driver passes to the core keep exactly their fields, and never become
//! `#[non_exhaustive]`. They are [`Member`], [`Limits`], [`time::Moment`], [`consensus::Restored`] and [`Input`], with
//! the types in their fields, such as [`job::Submit`], [`command::PoolSettings`], [`allowance::Allowance`] and
//! [`message::Report`].
//!
//! New settings therefore go into types that are `#[non_exhaustive]` from the start. Create one with `default()`, which
//! keeps the earlier behaviour, and assign the fields that you need.
//!
//! | settings of | type | command |
//! |---|---|---|
//! | a job | [`job::JobSettings`] | [`command::ClientCommand::SubmitJob`] |
//! | a pool | `policy::PoolOptions` | `ClientCommand::SetPoolOptions` |
//! | quota on what runs hold | [`run_quota::RunQuotaChange`] | [`command::ClientCommand::SetRunQuota`] |
//! | a booking | [`booking::Booking`], made with `new` | [`command::ClientCommand::Booking`] |
//! | anything else | a new type, added with the first such setting | a new command of its own |
//!
//! ## Structs that you only read
//!
//! Structs that only come out of the core may gain fields in any version, so do not construct them, and end their
//! patterns with `..`. They include [`message::Assignment`], [`event::Event`], [`consensus::Persist`],
//! [`access::User`], the results of [`forecast`], and what [`State`] returns, such as runs, attempts, pools, nodes and
//! workspaces. A struct that also goes into the core keeps its fields.

pub mod authority;
pub mod booking;
pub mod command;
pub mod consensus;
pub mod controllers;
mod core;
pub mod demand;
pub mod effect;
pub mod forecast;
pub mod index;
pub mod input;
pub mod leader_view;
pub mod limits;
mod loaded;
pub mod mutants;
pub mod node_monitor;
pub mod packing;
pub mod page_map;
pub mod plan;
pub mod record;
pub mod rental;
pub mod serving;
pub mod state;
pub mod stored;
pub mod tree;
mod variants;

pub use crate::core::{Core, Member};
pub use effect::{Effect, Outcome};
pub use input::{Input, ProviderEvent};
pub use limits::Limits;
pub use loaded::Loaded;
pub use refusal::Refusal;
pub use state::State;
#[doc(hidden)]
pub use tidegate_types::csv;
#[doc(inline)]
pub use tidegate_types::{
    access, action, allowance, asset, duration, event, every_asset_kind, gpu_model, gpu_record, gpus, ids,
    job, machine, message, notification, partition, policy, refusal, resources, run_quota, run_rules,
    sorting, stall, time, version,
};
