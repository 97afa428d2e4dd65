use super::{encoded_size, read, read_named, write};
use crate::access::{AccessRole, Roles, UserChange};
use crate::authority::NewAuthority;
use crate::command::{ClientCommand, Command, Entry, Observation, RunLimits};
use crate::ids::{ContentId, ControllerId, NodeId, PoolId, RunId, WorkspaceId};
use crate::job::JobSettings;
use crate::state::State;
use crate::state::usage::{UsageKey, Used};
use crate::time::{Millis, WallMicros};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    name: String,
    ways: Vec<OldWay>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum OldWay {
    Plain,
    With { count: u32 },
}

/// The same types in a later release, which added fields and a variant.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New {
    name: String,
    ways: Vec<NewWay>,
    #[serde(default)]
    labels: BTreeMap<String, Option<i64>>,
    #[serde(default)]
    share: f64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum NewWay {
    #[serde(rename = "Plain")]
    Renamed {
        #[serde(default)]
        why: String,
    },
    With {
        count: u32,
        #[serde(default)]
        more: Vec<u8>,
    },
    Unheard,
}

#[test]
fn missing_fields_get_their_defaults() {
    let old = Old { name: "a".into(), ways: vec![OldWay::Plain, OldWay::With { count: 300 }] };
    let new: New = read(&write(&old)).unwrap();
    let ways = vec![NewWay::Renamed { why: String::new() }, NewWay::With { count: 300, more: Vec::new() }];
    assert_eq!(new, New { name: "a".into(), ways, labels: BTreeMap::new(), share: 0.0 });
}

#[test]
fn unknown_fields_are_skipped() {
    let ways = vec![NewWay::Renamed { why: "so".into() }, NewWay::With { count: 7, more: vec![1; 300] }];
    let labels = BTreeMap::from([("x".to_owned(), Some(-70_000)), ("y".to_owned(), None)]);
    let old: (Old, u8) = read(&write(&(New { name: "a".into(), ways, labels, share: 0.5 }, 9))).unwrap();
    assert_eq!(old, (Old { name: "a".into(), ways: vec![OldWay::Plain, OldWay::With { count: 7 }] }, 9));
}

#[test]
fn an_unknown_variant_error_names_the_variant() {
    let new = New { name: "a".into(), ways: vec![NewWay::Unheard], labels: BTreeMap::new(), share: 0.0 };
    let refused = read::<Old>(&write(&new)).unwrap_err().to_string();
    assert!(
        refused.contains("`Unheard`") && refused.contains("OldWay") && refused.contains("at byte"),
        "{refused}"
    );
}

#[test]
fn a_type_mismatch_error_reports_the_byte_position() {
    let refused = read::<Old>(&write(&("a", 7))).unwrap_err().to_string();
    assert_eq!(refused, "invalid type: integer `7`, expected a sequence, at byte 3");
}

#[test]
fn nesting_is_limited_but_the_number_of_siblings_is_not() {
    let refused = read::<serde::de::IgnoredAny>(&[0x91; 100_000]).unwrap_err().to_string();
    assert!(refused.contains("nested too deeply"), "{refused}");
    let siblings: Vec<_> = (0..1000).map(|count| BTreeMap::from([(count, OldWay::With { count })])).collect();
    assert_eq!(read(&write(&siblings)), Ok(siblings));
}

fn entry() -> Entry {
    let limits = RunLimits::default().with_max_running(Some(70_000));
    let set = ClientCommand::SetWorkspace { workspace: "lab".into(), limits };
    let lost = Observation::NodeEvicted { node: NodeId(7), notice: Millis(u64::MAX) };
    let commands = vec![Command::Client { key: None, command: set }, Command::Observed(lost)];
    Entry { now: Millis(5), wall: WallMicros(1 << 50), commands }
}

#[test]
fn the_computed_size_equals_the_encoded_length() {
    let state = State::founded(&[1, 2, 300]);
    let mut scratch = Vec::new();
    assert_eq!(encoded_size(&entry(), &mut scratch), write(&entry()).len());
    assert_eq!(encoded_size(&state, &mut scratch), write(&state).len());
}

#[test]
fn data_written_by_rmp_serde_decodes_to_the_same_value() {
    let entry = entry();
    assert_eq!(read::<Entry>(&rmp_serde::to_vec(&entry).unwrap()).unwrap(), entry);
    assert_eq!(
        read_named::<Entry>(&rmp_serde::to_vec_named(&entry).unwrap()).unwrap(),
        entry,
        "with names of fields, as in history"
    );
    let state = State::founded(&[1, 2, 300]);
    assert_eq!(read::<State>(&write(&state)).unwrap(), state);
}

proptest! {
    #[test]
    fn damaged_data_never_panics(at in 0..80usize, byte: u8, end in 0..200usize) {
        let mut bytes = write(&entry());
        if let Some(place) = bytes.get_mut(at) {
            *place = byte;
        }
        bytes.truncate(end);
        // Any result is fine: the test checks only that reading terminates without a panic.
        drop(read::<Entry>(&bytes));
        drop(read::<State>(&bytes));
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        drop(read::<Entry>(&bytes));
    }
}

/// An entry as a later release might write it: `commands` in MessagePack, then unknown fields.
fn later_entry(commands: &[u8], more: &[u8]) -> Vec<u8> {
    let fields = 3 + more.len() as u8;
    [&[0x90 | fields, 5, 7, 0x91], commands, more].concat()
}

#[test]
fn a_later_releases_entry_decodes_or_fails_naming_the_unknown_variant() {
    let remove = write(&Command::Client {
        key: None,
        command: ClientCommand::RemoveController { id: ControllerId(3) },
    });
    let read_back: Entry = read(&later_entry(&remove, &[0xc3, 9])).unwrap();
    assert_eq!((read_back.now, read_back.commands.len()), (Millis(5), 1), "unknown fields are skipped");
    let unknown = [&[0x81, 0xa8], &b"Teleport"[..], &[0x91, 1]].concat();
    let refused = read::<Entry>(&later_entry(&unknown, &[])).unwrap_err().to_string();
    assert!(refused.contains("unknown variant `Teleport`"), "{refused}");
    let refused = read::<Entry>(&[0x92, 5, 7]).unwrap_err().to_string();
    assert!(refused.contains("Entry with 3 elements"), "a required field is missing: {refused}");
}

#[test]
fn snapshots_of_older_and_newer_releases_can_be_decoded() {
    let mut state = State::founded(&[1]);
    let mut settings = JobSettings::default();
    settings.owner = Some("ann".into());
    state.settings.add(RunId(1), &settings);
    // Fields added by later machine versions are omitted if they and all following fields are empty.
    let before = write(&State::founded(&[1]));
    assert_eq!(write(&state)[2], before[2] + 1);
    assert_eq!(read::<State>(&before).unwrap(), State::founded(&[1]));
    state.drained_pools.insert(PoolId(1), "new disks".to_owned());
    let image = write(&state);
    assert_eq!(image[2], before[2] + 2);
    state.secrets.set("lab", "token", &[1], &[2], WallMicros(3)).unwrap();
    state.machines.add_pool(PoolId(1));
    let roles = Roles { cluster: Some(AccessRole::Owner), ..Roles::default() };
    let name = "ann".to_owned();
    let token = ContentId([1; 32]);
    state
        .users
        .change(
            &UserChange::Add {
                name,
                token,
                roles,
                requests_per_second: None,
                unix_user: None,
                lifetime: None,
            },
            WallMicros(3),
        )
        .unwrap();
    let key =
        UsageKey { month: WallMicros(0), workspace: WorkspaceId(1), team: "".into(), user: "ann".into() };
    state.usage.add(key, Used { attempts: 1, ..Used::default() });
    let id = ContentId([4; 32]);
    let secrets_key = vec![1];
    let new_secrets_key = vec![5];
    let new = NewAuthority { id, sealed: vec![6], secrets_key, new_secrets_key };
    state.authority.begin(&new, Millis(7), [NodeId(8)].into_iter());
    let add = crate::command::AssetCommand::add_environment("lab", "torch", None, b"{}");
    state.assets.apply(&add, 0, WallMicros(9)).unwrap();
    state.failing.insert(NodeId(1), Default::default());
    state.rentals.cluster = "0123".into();
    let image = write(&state);
    assert_eq!(image[2], before[2] + 10);
    // Append the omitted empty fields, and one field that this release does not know.
    let mut later = image.clone();
    later[2] += 26;
    later.extend([write(&state.is_standby), write(&state.configuration), write(&state.webhooks)].concat());
    later.extend([write(&state.skipped), write(&state.trees), write(&state.locality)].concat());
    later.extend([write(&state.drain), write(&state.stalls), write(&state.outcomes)].concat());
    later.extend([write(&state.pool_options), write(&state.guests), write(&state.claims)].concat());
    later.extend([write(&state.run_quota), write(&state.teams), write(&state.gpu_usage)].concat());
    later.extend(
        [write(&state.gpus), write(&state.bookings), write(&state.deferred), write(&state.run_times)]
            .concat(),
    );
    later.extend([write(&state.overruns), write(&state.removed_budgets), write(&state.unconfined)].concat());
    later.extend([write(&state.optional_gpus), write(&state.offers), write(&state.quota_claims)].concat());
    later.extend([0x92, 1, 2]);
    assert_eq!(read::<State>(&later).unwrap(), state);
}
