//! Reads the lines of Slurm's files, and tracks which of their settings have been carried over.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tidegate_types::names::check_name;

use crate::import::slurm::{SlurmOption, expand_host_list, shorten_sacctmgr_names};

/// The kinds of lines in a dump of `sacctmgr`.
const DUMP_KINDS: [&str; 5] = ["cluster", "parent", "account", "user", "qos"];
/// The settings that say what holds in Tidegate anyway.
const IMPLIED: &str = "state=up state=unknown state=idle default=no oversubscribe=no allowgroups=all allowaccounts=all \
    allowqos=all usagefactor=1.000000 gracetime=00:00:00 preemptmode=cluster preemptmode=requeue share=1 grestypes=gpu \
    selecttype=select/cons_tres schedulertype=sched/backfill prioritytype=priority/multifactor autodetect=nvml \
    preempttype=preempt/none adminlevel=none";
/// Parts of the names of the settings that concern only Slurm's own daemons.
const OF_DAEMONS: &str = "slurmctld slurmd slurmuser storagehost storagetype storagepass storageport storagetres statesave auth proctrack jobacct jobcomp switchtype control";

/// One `KEY=VALUE`. Each resource of a list such as `GrpTRES=cpu=8,mem=4G` is a setting, with a key such as `grptres:cpu`.
pub(super) struct SiteSetting {
    place: String,
    written: String,
    key: String,
    value: String,
    is_carried: Cell<bool>,
    remarks: RefCell<BTreeSet<&'static str>>,
}

impl SiteSetting {
    /// Parses the value. If that succeeds, the setting counts as carried over.
    pub(super) fn take<'a, T>(&'a self, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        parse(&self.value).inspect(|_| self.is_carried.set(true))
    }

    /// Records how the result differs from Slurm's. `text` continues a sentence that starts with the setting.
    pub(super) fn remark(&self, text: &'static str) {
        self.remarks.borrow_mut().insert(text);
    }
}

/// A partition, a group of nodes, an association or a QOS, with the settings that it inherits.
#[derive(Clone, Default)]
pub(super) struct SiteEntry {
    kind: String,
    pub(super) name: String,
    /// The account above an account or a user.
    pub(super) parent: String,
    /// The QOS that an association may use.
    pub(super) qos: BTreeSet<String>,
    settings: BTreeMap<String, Rc<SiteSetting>>,
}

/// Parses a count, or an amount of memory into MiB.
pub(super) fn parse_amount(text: &str, is_memory: bool) -> Option<u64> {
    if is_memory {
        SlurmOption { name: "mem", value: text.to_owned() }.parse_mebibytes().ok()
    } else {
        text.parse().ok()
    }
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
        (seconds > 0).then_some(seconds / 60)
    }

    pub(super) fn take_hosts(&self, key: &str) -> Vec<String> {
        self.take(key, |list| expand_host_list(list).ok()).unwrap_or_default()
    }

    pub(super) fn take_if(&self, key: &str, value: &str) -> bool {
        self.take(key, |own| own.eq_ignore_ascii_case(value).then_some(())).is_some()
    }

    /// Counts settings as carried over.
    pub(super) fn accept(&self, keys: &[&str]) {
        keys.iter()
            .filter_map(|key| self.settings.get(*key))
            .for_each(|setting| setting.is_carried.set(true));
    }

    pub(super) fn remark(&self, key: &str, text: &'static str) {
        self.settings.get(key).into_iter().for_each(|setting| setting.remark(text));
    }

    /// Returns the resources in the list `key`, each with its setting.
    pub(super) fn list_resources(&self, key: &str) -> Vec<(&str, &SiteSetting)> {
        self.settings
            .iter()
            .filter_map(|(own, setting)| Some((own.strip_prefix(key)?.strip_prefix(':')?, &**setting)))
            .collect()
    }

    /// Returns this association with only the limits that all of its user's `associations` share.
    pub(super) fn keep_common(&self, associations: &[&SiteEntry]) -> SiteEntry {
        let mut common = self.clone();
        common.settings.retain(|key, setting| {
            let is_common = associations.iter().all(|other| other.peek(key) == Some(setting.value.as_str()));
            if associations.len() > 1 && (key.starts_with("grp") || key.starts_with("max")) {
                setting.remark(if is_common {
                    "counts the jobs of all of a user's teams together"
                } else {
                    "does not hold for users whose other accounts differ in it"
                });
            }
            is_common
        });
        common
    }

    /// Returns whether the line only sets defaults for later ones, as `NodeName=DEFAULT` does.
    fn is_template(&self) -> bool {
        self.kind.ends_with("name") && self.name.eq_ignore_ascii_case("default")
    }
}

/// All files of one cluster.
#[derive(Default)]
pub(super) struct SiteFiles {
    /// The settings of `slurm.conf` that stand alone.
    pub(super) general: SiteEntry,
    entries: Vec<SiteEntry>,
    settings: Vec<Rc<SiteSetting>>,
    /// The name in the latest `Parent` line.
    parent: String,
}

fn split_dump_line(line: &str) -> Option<(String, &str)> {
    let (kind, rest) = line.split_once(" - ")?;
    Some((kind.to_lowercase(), rest)).filter(|(kind, _)| DUMP_KINDS.contains(&kind.as_str()))
}

pub(super) fn is_site_file(text: &str) -> bool {
    let Some(first) = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'))
    else {
        return false;
    };
    let is_setting = first
        .split_once('=')
        .is_some_and(|(key, _)| key.trim_end().chars().all(|c| c.is_ascii_alphanumeric()));
    !text.starts_with("#!")
        && (is_setting
            || split_dump_line(first).is_some()
            || first.starts_with("Name|")
            || first.to_lowercase().starts_with("include "))
}

/// Splits a line at the separators outside of quotes, up to a comment, and removes the quotes.
fn split_words(line: &str, is_separator: fn(char) -> bool) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    for (at, c) in line.char_indices() {
        // A dump does not quote the colons in `gres/gpu:a100=2` and in times.
        let is_inner = c == ':'
            && (word.ends_with("gres/gpu") || line[at + 1..].starts_with(|next: char| next.is_ascii_digit()));
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == '#' => break,
            None if is_separator(c) && !is_inner => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

impl SiteFiles {
    pub(super) fn read(texts: &[(&str, &str)]) -> SiteFiles {
        let mut site = SiteFiles::default();
        for (file, text) in texts {
            let mut headings = Vec::new();
            let mut lines = (1_usize..).zip(text.lines().map(str::trim));
            while let Some((number, line)) = lines.next() {
                let (place, mut line) = (format!("{file}:{number}"), line.to_owned());
                while line.ends_with('\\') && !line.starts_with('#') {
                    line.pop();
                    line += lines.next().map_or("", |(_, next)| next);
                }
                if line.starts_with("Name|") {
                    headings = line.replacen("Name", "QOS", 1).split('|').map(str::to_owned).collect();
                } else if !headings.is_empty() {
                    let cells = headings.iter().zip(line.split('|')).filter(|(_, cell)| !cell.is_empty());
                    site.add_line(
                        &place,
                        &cells.map(|(heading, cell)| format!("{heading}={cell}")).collect::<Vec<_>>(),
                    );
                } else if split_dump_line(&line).is_some() {
                    site.add_line(&place, &split_words(&line.replacen(" - ", "=", 1), |c| c == ':'));
                } else {
                    site.add_line(&place, &split_words(&line.replace(" = ", "="), char::is_whitespace));
                }
            }
        }
        site
    }

    fn add_setting(&mut self, place: &str, written: String, key: String, value: &str) {
        let pair = format!("{key}={value}");
        let is_implied = IMPLIED.split(' ').any(|known| known.eq_ignore_ascii_case(&pair))
            || value.eq_ignore_ascii_case("unlimited");
        let (place, value) = (place.to_owned(), value.to_owned());
        self.settings.push(Rc::new(SiteSetting {
            place,
            written,
            key,
            value,
            is_carried: Cell::new(is_implied),
            remarks: RefCell::default(),
        }));
    }

    fn add_line(&mut self, place: &str, words: &[String]) {
        let first = self.settings.len();
        if words.first().is_some_and(|word| !word.contains('=')) {
            return self.add_setting(place, words.join(" "), words[0].to_lowercase(), "");
        }
        for word in words {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let key = shorten_sacctmgr_names(name);
            if key.starts_with("grptres") || key.starts_with("maxtres") {
                for item in value.split(',') {
                    let (resource, amount) = item.split_once('=').unwrap_or((item, ""));
                    self.add_setting(
                        place,
                        format!("{name}={item}"),
                        format!("{key}:{}", resource.to_lowercase()),
                        amount,
                    );
                }
            } else {
                self.add_setting(
                    place,
                    if key.ends_with("pass") { name } else { word }.to_owned(),
                    key,
                    value,
                );
            }
        }
        let Some(head) = self.settings.get(first).cloned() else { return };
        let own: BTreeMap<_, _> =
            self.settings[first..].iter().map(|setting| (setting.key.clone(), setting.clone())).collect();
        let kind = if own.contains_key("name") { "gres" } else { head.key.as_str() };
        match kind {
            "parent" => self.parent = head.take(Some).unwrap_or_default().to_owned(),
            "partitionname" | "account" | "user" | "qos" if check_name("name", &head.value).is_err() => {}
            "gres" | "nodename" | "nodeset" | "partitionname" | "cluster" | "account" | "user" | "qos" => {
                self.add_entry(kind, &head, own)
            }
            _ => self.general.settings.extend(own),
        }
    }

    fn add_entry(&mut self, kind: &str, head: &SiteSetting, own: BTreeMap<String, Rc<SiteSetting>>) {
        let is_association = kind == "account" || kind == "user";
        let (kind_above, name_above) =
            if is_association { ("account", self.parent.as_str()) } else { (kind, "default") };
        let above = self.entries.iter().rfind(|entry| {
            entry.kind == kind_above && kind != "qos" && entry.name.eq_ignore_ascii_case(name_above)
        });
        let mut entry =
            above.or(self.list("cluster").next().filter(|_| is_association)).cloned().unwrap_or_default();
        // An association inherits the limits on each user, but not those on the whole group.
        entry.settings.retain(|key, _| !is_association || key.starts_with("max"));
        if let Some(list) = own.get("qos").filter(|_| is_association || kind == "cluster") {
            if !list.value.trim_start_matches(',').starts_with(['+', '-']) {
                entry.qos.clear();
            }
            for name in list.value.split(',').filter(|name| !name.is_empty()) {
                match name.strip_prefix('-') {
                    Some(name) => entry.qos.remove(name),
                    None => entry.qos.insert(name.trim_start_matches('+').to_owned()),
                };
            }
        }
        entry.settings.extend(own);
        let entry = SiteEntry {
            kind: kind.to_owned(),
            name: head.value.clone(),
            parent: self.parent.clone(),
            ..entry
        };
        head.is_carried.set(entry.is_template());
        self.entries.push(entry);
    }

    pub(super) fn list(&self, kind: &'static str) -> impl Iterator<Item = &SiteEntry> {
        self.entries.iter().filter(move |entry| entry.kind == kind && !entry.is_template())
    }

    pub(super) fn list_losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        for setting in &self.settings {
            let fates = match setting.key.as_str() {
                _ if setting.is_carried.get() => setting.remarks.take(),
                "include" => ["is not followed; name that file too"].into(),
                key if OF_DAEMONS.split(' ').any(|part| key.contains(part)) => {
                    ["only concerns Slurm's daemons"].into()
                }
                _ => ["is not carried over"].into(),
            };
            losses.extend(
                fates.into_iter().map(|fate| format!("{}: `{:.200}` {fate}", setting.place, setting.written)),
            );
        }
        losses
    }
}
