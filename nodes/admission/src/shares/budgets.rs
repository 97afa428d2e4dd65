//! All budgets, each with the share of one holder and the total. They belong to the process, as its memory and threads do.
//!
//! Bytes that arrive have other budgets than what is parsed, so a slow client holds up no small request.

use super::SharedBudget;

const MIB: u32 = 1 << 20;

/// The blocking threads that a runtime needs for [`THREADS`], [`TRANSFERS`] and [`SIGN_INS`] together, and for its own work.
pub const BLOCKING_THREADS: usize = 528;

pub static BODIES: SharedBudget = SharedBudget::new("memory for request bodies", 32 * MIB, 96 * MIB);
/// Bodies that become several requests: batches of runs, and those of Azure's clients.
pub static BATCHES: SharedBudget = SharedBudget::new("memory for batches", 64 * MIB, 192 * MIB);
/// Parsed requests of Azure's clients, which wait for the requests that they become.
pub static TRANSLATED: SharedBudget =
    SharedBudget::new("memory for requests of Azure's clients", 128 * MIB, 256 * MIB);
pub static PARSED: SharedBudget = SharedBudget::new("memory for parsing", 128 * MIB, 320 * MIB);
/// The lists of files of archives that arrive.
pub static ARCHIVES: SharedBudget = SharedBudget::new("memory for unpacking archives", 256 * MIB, 384 * MIB);
/// The lists of files of stored directories, while they are decoded and used.
pub static TREES: SharedBudget = SharedBudget::new("memory for lists of files", 192 * MIB, 384 * MIB);
/// Long answers, until their clients have read them.
pub static RESPONSES: SharedBudget = SharedBudget::new("memory for unread answers", 128 * MIB, 384 * MIB);
/// A workspace holds this share, since the keys of an endpoint have no user.
pub static ENDPOINT_BODIES: SharedBudget =
    SharedBudget::new("memory for requests to endpoints", 256 * MIB, 512 * MIB);

/// Requests that can grow far beyond their text.
pub static EXPANSIONS: SharedBudget = SharedBudget::new("slots for pipelines and GraphQL queries", 2, 6);
/// Requests that have a thread to themselves.
pub static LARGE_REQUESTS: SharedBudget = SharedBudget::new("threads for large requests", 16, 64);
/// Threads that compute, or read the disk.
pub static THREADS: SharedBudget = SharedBudget::new("threads for searches and other work", 8, 64);
/// Threads that wait for an uploading client, or for a registry.
pub static TRANSFERS: SharedBudget = SharedBudget::new("threads for transfers", 256, 384);
/// Threads that wait for the issuer. Their requests have no user yet, so there is one share.
pub static SIGN_INS: SharedBudget = SharedBudget::new("threads for sign-ins", 15, 16);
/// Each takes a thread and starts a program, which gives up a silent store.
pub static OPEN_STORES: SharedBudget = SharedBudget::new("connections to datastores", 16, 128);
/// The same connections, by workspace. This total is the one that counts.
pub static OPEN_STORES_OF_WORKSPACE: SharedBudget = SharedBudget::new("connections to datastores", 32, 64);
/// Calls to a directory datastore. One that hangs keeps its thread for ever, so each directory has shares of its own, and these
/// totals are far above them. This is one holder's share of one directory.
pub static DIRECTORY_CALLS_OF_HOLDER: SharedBudget =
    SharedBudget::new("calls to one directory datastore", 16, 1024);
/// The same calls, by directory.
pub static DIRECTORY_CALLS: SharedBudget = SharedBudget::new("calls to one directory datastore", 32, 1024);
/// The same calls, by holder.
pub static ALL_DIRECTORY_CALLS: SharedBudget = SharedBudget::new("calls to directory datastores", 128, 1024);
pub static PLANNERS: SharedBudget = SharedBudget::new("processes of the planner", 1, 2);
