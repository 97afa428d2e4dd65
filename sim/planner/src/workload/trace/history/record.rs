//! The parts of a run or job that a plan needs, taken one by one from a long JSON text.

use std::cell::Cell;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

#[derive(Debug, Default)]
pub(super) struct HistoryRecord {
    pub(super) name: Option<String>,
    /// Only jobs of Philly have it.
    pub(super) jobid: Option<String>,
    pub(super) submitted: Option<String>,
    pub(super) started: Option<String>,
    pub(super) ended: Option<String>,
    pub(super) count: Option<u32>,
    pub(super) gang: Option<String>,
    pub(super) need: Option<RecordedNeed>,
    pub(super) attempts: Vec<RecordedAttempt>,
    pub(super) expected_seconds: Option<f64>,
    pub(super) user: Option<String>,
    pub(super) team: Option<String>,
    pub(super) pool: Option<String>,
    pub(super) priority: Option<u8>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedNeed {
    pub(super) whole_node: bool,
    pub(super) vcpu: u32,
    pub(super) memory_mib: u64,
    pub(super) gpus: f64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedAttempt {
    #[serde(alias = "started_at", alias = "start_time")]
    pub(super) started: Option<String>,
    #[serde(alias = "ended_at", alias = "end_time")]
    pub(super) ended: Option<String>,
    pub(super) detail: Vec<RecordedHost>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedHost {
    /// Only their number matters.
    pub(super) gpus: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum RecordKey {
    Items,
    Name,
    Jobid,
    #[serde(alias = "submitted_time")]
    SubmittedAt,
    StartedAt,
    EndedAt,
    Count,
    Gang,
    Need,
    Attempts,
    ExpectedSeconds,
    #[serde(alias = "user")]
    Owner,
    #[serde(alias = "vc")]
    Team,
    Pool,
    Priority,
    GapSeconds,
    Metadata,
    #[serde(other)]
    Other,
}

/// Finds records in a list, in a page of a list, or alone, and gives each to `take`.
pub(super) struct Records<'a, F> {
    pub(super) take: &'a mut F,
    pub(super) line: &'a Cell<u64>,
}

impl<'de, F: FnMut(u64, HistoryRecord) -> Result<(), ()>> DeserializeSeed<'de> for Records<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, F: FnMut(u64, HistoryRecord) -> Result<(), ()>> Visitor<'de> for Records<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "runs as `tidegate run list --output json` prints them, or the `cluster_job_log` of Philly",
        )
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Records { take: &mut *self.take, line: self.line })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let line = self.line.get();
        let (mut record, mut is_page) = (HistoryRecord::default(), false);
        while let Some(key) = map.next_key()? {
            match key {
                RecordKey::Items => {
                    is_page = true;
                    map.next_value_seed(Records { take: &mut *self.take, line: self.line })?;
                }
                RecordKey::Name => record.name = map.next_value()?,
                RecordKey::Jobid => record.jobid = map.next_value()?,
                RecordKey::SubmittedAt => record.submitted = map.next_value()?,
                RecordKey::StartedAt => record.started = map.next_value()?,
                RecordKey::EndedAt => record.ended = map.next_value()?,
                RecordKey::Count => record.count = map.next_value()?,
                RecordKey::Gang => record.gang = map.next_value()?,
                RecordKey::Need => record.need = map.next_value()?,
                RecordKey::Attempts => record.attempts = map.next_value()?,
                RecordKey::ExpectedSeconds => record.expected_seconds = map.next_value()?,
                RecordKey::Owner => record.user = map.next_value()?,
                RecordKey::Team => record.team = map.next_value()?,
                RecordKey::Pool => record.pool = map.next_value()?,
                RecordKey::Priority => record.priority = map.next_value()?,
                RecordKey::GapSeconds | RecordKey::Metadata => {
                    return Err(Error::custom(
                        "this is a spot trace: when VMs were available, not which jobs ran",
                    ));
                }
                RecordKey::Other => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        if is_page {
            Ok(())
        } else {
            (self.take)(line, record).map_err(|()| Error::custom("a run is refused"))
        }
    }
}
