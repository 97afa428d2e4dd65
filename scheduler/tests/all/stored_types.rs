//! The types that are stored on disk, as text. Later releases must be able to read data of these types.

use serde_reflection::{
    ContainerFormat, Format, Named, Registry, Samples, Tracer, TracerConfig, VariantFormat,
};
use std::fmt::Write;
use tidegate_scheduler::access::{AccessRole, Act, UserChange};
use tidegate_scheduler::asset::{AssetKind, KeptBlob};
use tidegate_scheduler::booking::{BookedResources, BookingCommand, BookingHolder};
use tidegate_scheduler::command::{
    AssetChange, ClientCommand, Command, ConfigCommand, DeliveryStep, DependsOn, Entry, ExpectedAsset,
    MessageQueueId, Observation, OnDisconnect, PlanCommand, QueueOrder, ReleaseReason, RentalCommand,
    TreeCommand, WebhookCommand,
};
use tidegate_scheduler::consensus::{EntryKind, HardState, LogEntry, MembershipChange, Role, SnapshotPoint};
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::event::{Ending, Event, NodeChange, What};
use tidegate_scheduler::gpu_record::GpuHealth;
use tidegate_scheduler::ids::{ContentId, RequestKey};
use tidegate_scheduler::job::{ResumeFrom, RunSetting};
use tidegate_scheduler::machine::Admits;
use tidegate_scheduler::message::{End, StopCause};
use tidegate_scheduler::policy::{Backfill, Preemption, Scarcity, Topology};
use tidegate_scheduler::refusal::OwnedThing;
use tidegate_scheduler::resources::{Need, Tier};
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, QuotaUnit};
use tidegate_scheduler::stall::{StallAction, StallKind};
use tidegate_scheduler::state::failures::OutcomeKind;
use tidegate_scheduler::state::nodes::{Draining, NodePhase};
use tidegate_scheduler::state::quota::Period;
use tidegate_scheduler::state::runs::Band;
use tidegate_scheduler::state::scarce::Source;
use tidegate_scheduler::state::usage::GpuSource;
use tidegate_scheduler::state::webhooks::BackOffSubject;
use tidegate_scheduler::{Outcome, Refusal, State};

/// Enums that cannot be traced by their type, because they are private or in the standard library.
const UNSEEN: [&str; 3] = ["Result", "Scope", "GpuSupply"];

fn trace_stored_types() -> Registry {
    let mut tracer = Tracer::new(TracerConfig::default().is_human_readable(false));
    let mut samples = Samples::new();
    // These types can only be decoded from a fixed number of bytes, so the tracer needs a sample.
    tracer.trace_value(&mut samples, &ContentId([0; 32])).expect("ContentId can be encoded");
    tracer.trace_value(&mut samples, &RequestKey([0; 16])).expect("RequestKey can be encoded");
    tracer.trace_value(&mut samples, &AssetKind::ENVIRONMENT).expect("AssetKind can be encoded");
    // The tracer finds all variants of an enum only if it traces the enum itself.
    macro_rules! trace {
        ($($stored:ty),* $(,)?) => {
            $(tracer.trace_type::<$stored>(&samples).expect(stringify!($stored));)*
        };
    }
    trace!(DependsOn, QueueOrder, OnDisconnect, ReleaseReason, Tier, Need);
    trace!(Backfill, Preemption, Topology, Scarcity, Source, Period, Band);
    trace!(Draining, NodePhase, DesiredRole, Role, EntryKind, StopCause, End, Ending);
    trace!(AccessRole, UserChange, Act, KeptBlob, ExpectedAsset, AssetChange, OwnedThing);
    trace!(NodeChange, Outcome, Refusal, ResumeFrom, RunSetting, Admits, RentalCommand);
    trace!(tidegate_scheduler::command::PersonalChannel, tidegate_scheduler::command::NotificationCommand);
    trace!(BackOffSubject, DeliveryStep, MessageQueueId, tidegate_scheduler::policy::GuaranteeBasis);
    trace!(ConfigCommand, WebhookCommand, tidegate_scheduler::command::TrialVerdict, TreeCommand);
    trace!(StallKind, StallAction, OutcomeKind, GpuSource, PoolSelector, QuotaHolder, QuotaUnit);
    trace!(BookedResources, BookingHolder, BookingCommand, GpuHealth, tidegate_scheduler::job::Milestone);
    trace!(tidegate_scheduler::isolation::Isolation, tidegate_scheduler::run_rules::PreemptionAction);
    trace!(tidegate_scheduler::command::RelocationPurpose);
    trace!(tidegate_scheduler::command::StopRule, ClientCommand, PlanCommand, Observation, Command, What);
    trace!(Entry, State, Event, LogEntry, HardState, SnapshotPoint, MembershipChange);
    for name in UNSEEN {
        let _incomplete = tracer.check_incomplete_enum(name);
    }
    tracer.registry().expect("every other stored enum is traced above")
}

fn value(format: &Format) -> String {
    match format {
        Format::TypeName(name) => name.clone(),
        Format::Option(inner) => format!("Option<{}>", value(inner)),
        Format::Seq(inner) => format!("Vec<{}>", value(inner)),
        Format::Map { key, value: to } => format!("Map<{}, {}>", value(key), value(to)),
        Format::Tuple(parts) => format!("({})", parts.iter().map(value).collect::<Vec<_>>().join(", ")),
        Format::TupleArray { content, size } => format!("[{}; {size}]", value(content)),
        plain => format!("{plain:?}").to_lowercase(),
    }
}

fn fields(fields: &[Named<Format>]) -> String {
    let fields: Vec<String> =
        fields.iter().map(|field| format!("{}: {}", field.name, value(&field.value))).collect();
    format!("{{ {} }}", fields.join(", "))
}

fn variant(variant: &Named<VariantFormat>) -> String {
    let name = &variant.name;
    match &variant.value {
        VariantFormat::Unit => name.clone(),
        VariantFormat::NewType(inner) => format!("{name}({})", value(inner)),
        VariantFormat::Tuple(parts) => format!("{name}{}", value(&Format::Tuple(parts.clone()))),
        VariantFormat::Struct(named) => format!("{name} {}", fields(named)),
        VariantFormat::Variable(_) => format!("{name} ?"),
    }
}

fn text(types: &Registry) -> String {
    let mut text = String::new();
    for (name, format) in types {
        let shape = match format {
            ContainerFormat::UnitStruct => String::new(),
            ContainerFormat::NewTypeStruct(inner) => value(inner),
            ContainerFormat::TupleStruct(parts) => value(&Format::Tuple(parts.clone())),
            ContainerFormat::Struct(named) => fields(named),
            ContainerFormat::Enum(variants) => {
                variants.values().map(|one| format!("\n  | {}", variant(one))).collect()
            }
        };
        writeln!(text, "{name} = {shape}").expect("writing to a string cannot fail");
    }
    text
}

#[test]
fn stored_types_are_unchanged() {
    insta::with_settings!({ description => "\
        A type that is stored on disk has changed. Allowed changes are new variants, and new fields with #[serde(default)] at \
        the end of a struct or variant; see scheduler/types/src/stored.rs. Data that an older release cannot read needs a new \
        machine version (scheduler/types/src/version.rs), a new number in nodes/control/disk/src/format.rs, and a data directory \
        of the old format in tests/stories/releases/. Then accept the new text with `cargo insta accept` or \
        INSTA_UPDATE=always." },
        { insta::assert_snapshot!(text(&trace_stored_types())) });
}
