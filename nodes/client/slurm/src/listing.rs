//! Fetches the details of listed runs in batches, so that a table does not take a request for each row.

use crate::machines::fetch_once;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use tidegate_api::{RunDetails, RunState, RunSummary};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::paging::all_pages;

/// The length of the names in one request. Proxies refuse a request line of 8 KiB.
const MAX_QUERY_BYTES: usize = 6000;
const MAX_NAMES: usize = 500;

/// What decides whether a table needs the details of a run. `squeue` needs those of the few running jobs, for example,
/// and must not fetch a long queue with them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RunLikeness {
    pool: String,
    state: RunState,
    is_deferred: bool,
    has_elements: bool,
}

impl RunLikeness {
    fn of(run: &RunSummary) -> RunLikeness {
        RunLikeness {
            pool: run.pool.clone(),
            state: run.state,
            is_deferred: run.deferred_until.is_some(),
            has_elements: run.count > 1,
        }
    }
}

/// The runs of one list. When a field needs the details of one, those of similar runs are fetched with it.
pub(crate) struct RunListing {
    /// The names of the runs whose details have not been fetched.
    unfetched: RefCell<BTreeMap<RunLikeness, BTreeSet<String>>>,
    /// The details that came with those of another run, by name.
    fetched: RefCell<BTreeMap<String, RunDetails>>,
    /// The milliseconds until each waiting run should start, by name.
    starts: OnceCell<BTreeMap<String, u64>>,
}

impl RunListing {
    pub(crate) fn new(runs: &[RunSummary]) -> RunListing {
        let mut unfetched: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for run in runs {
            unfetched.entry(RunLikeness::of(run)).or_default().insert(run.name.clone());
        }
        RunListing { unfetched: unfetched.into(), fetched: RefCell::default(), starts: OnceCell::new() }
    }

    /// Returns the milliseconds until `run` should start, from one forecast for the front of each queue.
    pub(crate) fn find_wait(&self, client: &Client, run: &RunSummary) -> Result<Option<u64>, ClientError> {
        let fetch = || {
            let selection =
                RunSelection { states: list_open_states(), starts: true, ..RunSelection::default() };
            let runs = all_pages(&|cursor| client.runs(&selection, 1000, cursor))?;
            Ok(runs.into_iter().filter_map(|run| Some((run.name, run.starts_in_ms?))).collect())
        };
        Ok(fetch_once(&self.starts, fetch)?.get(&run.name).copied())
    }

    /// Returns the details of `run`, which the caller keeps.
    pub(crate) fn take_details(&self, client: &Client, run: &RunSummary) -> Result<RunDetails, ClientError> {
        let mut fetched = self.fetched.borrow_mut();
        if !fetched.contains_key(&run.name) {
            let mut unfetched = self.unfetched.borrow_mut();
            let similar = unfetched.entry(RunLikeness::of(run)).or_default();
            for details in client.run_records(&choose_batch(&run.name, similar))? {
                similar.remove(&details.summary.name);
                fetched.insert(details.summary.name.clone(), details);
            }
        }
        match fetched.remove(&run.name) {
            Some(details) => Ok(details),
            // The run was deleted since it was listed, which the error of this request says.
            None => client.run(&run.name, None),
        }
    }
}

pub(crate) fn list_open_states() -> Vec<String> {
    RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect()
}

/// Returns `first` and as many of the `others` as fit in a request. Those that follow it are likely to be needed next.
fn choose_batch<'a>(first: &'a str, others: &'a BTreeSet<String>) -> Vec<&'a str> {
    let later = others.range::<str, _>((Bound::Excluded(first), Bound::Unbounded));
    let earlier = others.range::<str, _>((Bound::Unbounded, Bound::Excluded(first)));

    let mut batch = vec![first];
    let mut bytes = first.len();
    for name in later.chain(earlier) {
        bytes += "%2C".len() + name.len();
        if bytes > MAX_QUERY_BYTES || batch.len() == MAX_NAMES {
            break;
        }
        batch.push(name);
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_starts_at_the_needed_run_and_fits_in_a_request() {
        let few = ["a", "b", "c", "d"].map(str::to_owned).into();
        assert_eq!(choose_batch("c", &few), ["c", "d", "a", "b"]);

        let short = (0..2000).map(|number| number.to_string()).collect();
        assert_eq!(choose_batch("7", &short).len(), MAX_NAMES);

        let long = (0..2000).map(|number| format!("{number:0250}")).collect();
        assert!((5500..=MAX_QUERY_BYTES).contains(&choose_batch("7", &long).join("%2C").len()));
    }
}
