//! The settings in Slurm's files, with a record of which of them have been carried over.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::losses::Consequence;
use crate::import::slurm::{SlurmOption, expand_host_list};

/// The largest number that is carried over. Slurm writes "unlimited" as larger ones.
const MAX_AMOUNT: u64 = 1_000_000_000;

/// The longest time that is carried over. A limit beyond ten years is none.
const MAX_SECONDS: u64 = 3650 * 24 * 3600;

/// One `KEY=VALUE`. Each resource of a list such as `GrpTRES=cpu=8,mem=4G` is a setting, with a key such as `grptres:cpu`.
#[derive(Default)]
pub(super) struct SiteSetting {
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) written: String,
    pub(super) key: String,
    pub(super) value: String,
    pub(super) is_carried: Cell<bool>,
    /// Whether a later setting replaces this one, at least for some entries.
    pub(super) is_replaced: Cell<bool>,
    pub(super) remarks: RefCell<BTreeSet<(Consequence, String)>>,
}

impl SiteSetting {
    /// Parses the value. If that succeeds, the setting counts as carried over.
    pub(super) fn take<'a, T>(&'a self, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        parse(&self.value).inspect(|_| self.is_carried.set(true))
    }

    /// Records what now happens that did not in Slurm.
    pub(super) fn remark(&self, consequence: Consequence, text: &str) {
        self.remarks.borrow_mut().insert((consequence, text.to_owned()));
    }
}

/// A partition, a group of nodes, an association or a QOS, with the settings that it inherits.
#[derive(Clone, Default)]
pub(super) struct SiteEntry {
    pub(super) kind: String,
    pub(super) name: String,
    /// The account above an account or a user.
    pub(super) parent: String,
    /// The QOS that an association may use.
    pub(super) qos: BTreeSet<String>,
    pub(super) settings: BTreeMap<String, Rc<SiteSetting>>,
}

/// Parses a count, or an amount of memory into MiB.
fn parse_amount(text: &str, is_memory: bool) -> Option<u64> {
    let amount = if is_memory {
        SlurmOption { name: "mem", value: text.to_owned() }.parse_mebibytes().ok()
    } else {
        text.parse().ok()
    };
    amount.filter(|amount| *amount <= MAX_AMOUNT)
}

/// Splits a list of accounts or QOS, whose names Slurm keeps in lower case.
pub(super) fn split_names(list: &str) -> BTreeSet<String> {
    list.split(',').filter(|name| !name.is_empty()).map(str::to_lowercase).collect()
}

impl SiteEntry {
    /// Returns a value without counting it as carried over.
    pub(super) fn peek(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|setting| setting.value.as_str())
    }

    pub(super) fn take<'a, T>(&'a self, key: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        self.settings.get(key)?.take(parse)
    }

    pub(super) fn take_text(&self, key: &str) -> Option<&str> {
        self.take(key, Some)
    }

    pub(super) fn take_number(&self, key: &str) -> Option<u64> {
        self.take(key, |text| parse_amount(text, key.contains("mem")))
    }

    /// Returns a time in minutes, or `None` if it is absent or unlimited.
    pub(super) fn take_minutes(&self, key: &str) -> Option<u64> {
        let seconds =
            self.take(key, |text| SlurmOption { name: "time", value: text.to_owned() }.parse_seconds().ok())?;
        (1..=MAX_SECONDS).contains(&seconds).then_some(seconds.div_ceil(60))
    }

    pub(super) fn take_hosts(&self, key: &str) -> Vec<String> {
        self.take(key, |list| expand_host_list(list).ok()).unwrap_or_default()
    }

    /// Returns a list of names, or `None` if it is absent or `ALL`.
    pub(super) fn take_names(&self, key: &str) -> Option<BTreeSet<String>> {
        self.take_text(key)
            .filter(|list| !list.is_empty() && !list.eq_ignore_ascii_case("all"))
            .map(split_names)
    }

    pub(super) fn take_if(&self, key: &str, value: &str) -> bool {
        self.take(key, |own| own.eq_ignore_ascii_case(value).then_some(())).is_some()
    }

    /// Returns whether the list `key` has `word`, without counting it as carried over.
    pub(super) fn has_word(&self, key: &str, word: &str) -> bool {
        self.peek(key).is_some_and(|list| list.split(',').any(|own| own.eq_ignore_ascii_case(word)))
    }

    /// Counts settings as carried over.
    pub(super) fn accept(&self, keys: &[&str]) {
        for setting in keys.iter().filter_map(|key| self.settings.get(*key)) {
            setting.is_carried.set(true);
        }
    }

    pub(super) fn remark(&self, key: &str, consequence: Consequence, text: &str) {
        if let Some(setting) = self.settings.get(key) {
            setting.remark(consequence, text);
        }
    }

    /// Returns whether the line only sets defaults for later ones, as `NodeName=DEFAULT` does.
    pub(super) fn is_template(&self) -> bool {
        self.kind.ends_with("name") && self.name.eq_ignore_ascii_case("default")
    }
}

/// All files of one cluster.
#[derive(Default)]
pub(super) struct SiteFiles {
    /// The settings of `slurm.conf` that stand alone.
    pub(super) general: SiteEntry,
    pub(super) entries: Vec<SiteEntry>,
    pub(super) settings: Vec<Rc<SiteSetting>>,
    /// The members of each Unix group.
    pub(super) groups: BTreeMap<String, BTreeSet<String>>,
    /// The consequences of settings that the files lack.
    pub(super) notes: RefCell<BTreeSet<(Consequence, &'static str)>>,
    /// The partitions or QOS whose jobs are suspended when they are preempted.
    pub(super) suspended: RefCell<BTreeSet<String>>,
}

impl SiteFiles {
    pub(super) fn list(&self, kind: &'static str) -> impl Iterator<Item = &SiteEntry> {
        self.entries.iter().filter(move |entry| entry.kind == kind && !entry.is_template())
    }

    pub(super) fn find(&self, kind: &'static str, name: &str) -> Option<&SiteEntry> {
        self.list(kind).find(|entry| entry.name.eq_ignore_ascii_case(name))
    }

    /// Returns the QOS whose limits hold for all jobs of `partition`.
    pub(super) fn find_partition_qos(&self, partition: &SiteEntry) -> Option<&SiteEntry> {
        self.find("qos", partition.peek("qos")?)
    }

    pub(super) fn note(&self, consequence: Consequence, text: &'static str) {
        self.notes.borrow_mut().insert((consequence, text));
    }
}
