//! The settings of runs that [`Run`](super::runs::Run) has no field for.

use crate::ids::RunId;
use crate::job::JobSettings;
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The `JobSettings` of all runs.
///
/// The map is run-length encoded, because consecutive runs mostly have the same settings: an entry applies from its run
/// up to the next entry. Runs before the first entry have the defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SettingsOfRuns(PageMap<RunId, Arc<JobSettings>>);

impl SettingsOfRuns {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty() || mutants::is(Mutant::DropSettings)
    }

    /// Returns the settings of the newest run, or `None` if the map has no entry.
    pub(crate) fn newest(&self) -> Option<&JobSettings> {
        self.0.last().map(|(_, settings)| &**settings)
    }

    pub(crate) fn of(&self, run: RunId) -> Option<&JobSettings> {
        self.0.at_or_before(run).map(|(_, settings)| &**settings)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (RunId, &JobSettings)> {
        self.0.iter().map(|(run, settings)| (run, &**settings))
    }

    /// Adds the settings of a run that was just submitted.
    pub(crate) fn add(&mut self, run: RunId, settings: &JobSettings) {
        let before = self.newest();
        if before.map_or(*settings != JobSettings::default(), |before| before != settings) {
            self.0.insert(run, Arc::new(settings.clone()));
        }
    }

    /// Changes the settings of one run. All other runs keep theirs.
    pub(crate) fn change(&mut self, run: RunId, change: impl FnOnce(&mut JobSettings)) {
        let next = RunId(run.0 + 1);
        let rest = self.of(next).cloned().unwrap_or_default();
        let mut settings = self.of(run).cloned().unwrap_or_default();
        change(&mut settings);
        self.begin(run, settings);
        self.begin(next, rest);
    }

    pub(crate) fn rename_owner(&mut self, from: &str, to: &str) {
        let owned = self.iter().filter(|(_, settings)| settings.owner.as_deref() == Some(from));
        let entries: Vec<RunId> = owned.map(|(run, _)| run).collect();
        for run in entries {
            if let Some(settings) = self.0.get_mut(&run) {
                Arc::make_mut(settings).owner = Some(to.to_owned());
            }
        }
    }

    /// Makes `settings` apply from `run` on, up to the next entry.
    fn begin(&mut self, run: RunId, settings: JobSettings) {
        self.0.remove(&run);
        let already_applies = match self.of(run) {
            Some(before) => *before == settings,
            None => settings == JobSettings::default(),
        };
        if !already_applies {
            self.0.insert(run, Arc::new(settings));
        }
    }

    /// Drops the entries that apply only to runs before `first`.
    pub(crate) fn forget_before(&mut self, first: RunId) {
        loop {
            let mut entries = self.0.iter().map(|(from, _)| from);
            let (Some(oldest), Some(next)) = (entries.next(), entries.next()) else { return };
            drop(entries);
            if next > first {
                return;
            }
            self.0.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::WallMicros;

    fn owned_by(owner: &str) -> JobSettings {
        let mut settings = JobSettings::default();
        settings.owner = Some(owner.into());
        settings
    }

    #[test]
    fn consecutive_runs_share_equal_settings() {
        let mut settings = SettingsOfRuns::default();
        settings.add(RunId(1), &JobSettings::default());
        assert!(settings.is_empty() && settings.of(RunId(1)).is_none());
        for (run, owner) in [(2, "ann"), (3, "ann"), (7, "ben"), (8, "ben"), (9, "ann")] {
            settings.add(RunId(run), &owned_by(owner));
        }
        assert_eq!(settings.0.len(), 3);
        let owners = |settings: &SettingsOfRuns| {
            let owner = |run| settings.of(RunId(run)).and_then(|settings| settings.owner.clone());
            [1, 2, 3, 7, 8, 9, 50].map(|run| owner(run).unwrap_or_default())
        };
        assert_eq!(owners(&settings), ["", "ann", "ann", "ben", "ben", "ann", "ann"]);
        settings.forget_before(RunId(8));
        assert_eq!(settings.0.len(), 2, "entries that only runs 2 to 6 needed are dropped");
        assert_eq!(owners(&settings)[4..], ["ben", "ann", "ann"]);
        settings.forget_before(RunId(100));
        assert_eq!(
            settings.of(RunId(101)),
            Some(&owned_by("ann")),
            "the last entry stays, because later runs share it"
        );
    }

    #[test]
    fn changing_one_runs_settings_does_not_affect_other_runs() {
        let mut before = SettingsOfRuns::default();
        for (run, owner) in [(3, "ann"), (4, "ann"), (5, "ann"), (6, "ben")] {
            before.add(RunId(run), &owned_by(owner));
        }
        let all = |settings: &SettingsOfRuns| {
            (1..=9).map(|run| settings.of(RunId(run)).cloned().unwrap_or_default()).collect::<Vec<_>>()
        };
        for (run, at) in (1..=9).zip(0..) {
            let mut settings = before.clone();
            settings.change(RunId(run), |settings| settings.keep_until = Some(WallMicros(7)));
            let mut wanted: Vec<JobSettings> = all(&before);
            wanted[at].keep_until = Some(WallMicros(7));
            assert_eq!(all(&settings), wanted, "only run {run} changed");
            settings.change(RunId(run), |settings| settings.keep_until = None);
            assert_eq!(settings, before, "after the change of run {run} is undone, no entry is left of it");
        }
    }

    #[test]
    fn a_new_run_does_not_inherit_changed_settings() {
        let mut settings = SettingsOfRuns::default();
        settings.change(RunId(1), |settings| settings.keep_until = Some(WallMicros(7)));
        settings.add(RunId(2), &JobSettings::default());
        settings.add(RunId(3), &owned_by("ann"));
        let of = |run| settings.of(RunId(run)).cloned().unwrap_or_default();
        assert_eq!([of(2), of(3)], [JobSettings::default(), owned_by("ann")]);
    }
}
