//! What the commands of the program `tidegate` share: options, errors, tables, and the following of runs.
//!
//! Most commands get a `Client` from `GlobalOptions`, call the REST API, and print the response through `OutputFormat`
//! as a table, JSON or YAML. Results go to standard output and messages to standard error. A command fails with a
//! `CliError`, which determines the message and the exit code.

pub mod array_index;
pub mod batch_ai;
pub mod checkpoint;
pub mod command_faults;
pub mod copy;
pub mod csv;
pub mod duration;
pub mod error;
pub mod exec;
pub mod failures;
pub mod file_argument;
pub mod file_list;
pub mod follow;
pub mod global_options;
pub mod interrupt;
pub mod invalid_argument;
pub mod local_time;
pub mod log;
pub mod other_servers;
pub mod outcome;
pub mod output;
pub mod paging;
pub mod portal_page;
pub mod printable;
pub mod private_file;
pub mod prompt;
pub mod reader_watch;
pub mod run_cost;
pub mod run_files;
pub mod run_names;
pub mod run_stop;
pub mod signals;
pub mod table;
pub mod this_machine;
pub mod upload;
pub mod use_text;
pub mod wait_advice;
pub mod wait_reason;
pub mod warnings;
