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
//! A program that follows the last release's documentation keeps working. A release breaks it only where users gain,
//! and its changelog then gives the step to take under "Upgrading". Everything that the documentation does not show,
//! such as [`plan`], [`packing`], [`index`] and [`rental`], changes freely.
//!
//! The log and the snapshots of any release open whole in every later one; [`stored`] describes how their types may
//! change.
//!
//! Structs gain fields, and enums gain variants. Create a struct with its `new` or `default`, set fields directly or
//! with its `with_` methods, and end patterns with `..`.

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
    access, action, allowance, asset, build_tools, duration, event, every_asset_kind, gpu_model, gpu_record,
    gpus, ids, isolation, job, machine, message, notification, partition, policy, refusal, resources,
    run_quota, run_rules, sorting, stall, time, version,
};
