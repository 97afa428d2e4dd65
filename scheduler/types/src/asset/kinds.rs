//! The table of asset kinds. This is the only list of kinds: the server and the command line derive their lists from
//! it.

use super::{AssetKind, KindProperties, KindType, OwnerRecord, Ownership, WORKSPACE_DATASTORE};
use crate::access::AccessRole;
use crate::limits::agreed;

/// Declares a constant of [`AssetKind`] and a [`KindType`] for each row, and the lists of both.
macro_rules! asset_kinds {
    ($(
        $(#[$doc:meta])*
        $constant:ident, $unit:ident = AssetKind { $($field:ident: $value:expr,)* }, $properties:expr;
    )*) => {
        #[allow(clippy::enum_variant_names, reason = "the variants have the names of the kinds' types")]
        enum KindPosition {
            $($unit),*
        }

        pub(super) const PROPERTIES: &[KindProperties] = &[$($properties),*];

        impl AssetKind {
            $(
                $(#[$doc])*
                pub const $constant: AssetKind =
                    AssetKind { $($field: $value,)* position: KindPosition::$unit as u8 };
            )*

            /// All kinds that users apply. An asset may refer only to kinds before its own.
            pub const ALL: &[AssetKind] = &[$(AssetKind::$constant),*];
        }

        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug)]
            pub struct $unit;

            impl KindType for $unit {
                fn kind(&self) -> AssetKind {
                    AssetKind::$constant
                }
            }
        )*

        /// Expands to an array with a reference to the marker type of each kind of asset, in the order of
        /// `AssetKind::ALL`.
        ///
        /// `const KINDS: &[&dyn Trait] = &every_asset_kind!();` compiles only if every kind implements the trait. Minor
        /// versions may add kinds.
        #[macro_export]
        macro_rules! every_asset_kind {
            () => {
                [$(&$crate::asset::$unit),*]
            };
        }
    };
}

const DEFAULT: KindProperties = KindProperties {
    noun: None,
    keeps_one_version: false,
    built_in: None,
    is_run_output: false,
    needs_stored_files: false,
    has_event_queue: false,
    is_private: false,
    job_pointer: None,
    has_instances: false,
    owner_in_version_3: OwnerRecord::Absent,
    is_in_version_2: false,
};

/// The row of [`AssetKind::HOME`]. It stands outside the table, because only the server writes homes, and so they get
/// none of the routes and commands of other kinds.
pub(super) const HOME_KIND: AssetKind = AssetKind {
    name: "home",
    plural: "homes",
    role: AccessRole::Contributor,
    ownership: Ownership::FirstAuthor,
    max_versions: 20_000,
    max_definition_bytes: 512 << 10,
    is_registry: false,
    position: PROPERTIES.len() as u8,
};
pub(super) const HOME_PROPERTIES: KindProperties =
    KindProperties { keeps_one_version: true, is_private: true, ..DEFAULT };

impl AssetKind {
    /// The files that a person's sessions work in. This kind is not in [`AssetKind::ALL`].
    pub const HOME: AssetKind = HOME_KIND;
}

asset_kinds! {
    /// The software that a run executes in.
    ENVIRONMENT, EnvironmentKind = AssetKind {
        name: "environment",
        plural: "environments",
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: agreed::ENVIRONMENTS as u32,
        max_definition_bytes: agreed::ENVIRONMENT_BYTES as u32,
        is_registry: false,
    }, KindProperties { is_in_version_2: true, ..DEFAULT };

    /// A URL to which a workspace's events are posted.
    WEBHOOK, WebhookKind = AssetKind {
        name: "webhook",
        plural: "webhooks",
        role: AccessRole::Operator,
        ownership: Ownership::FirstAuthor,
        max_versions: 100,
        max_definition_bytes: 4096,
        is_registry: false,
    }, KindProperties { has_event_queue: true, ..DEFAULT };

    /// A storage location for data, with the names of the secrets that give access to it.
    DATASTORE, DatastoreKind = AssetKind {
        name: "datastore",
        plural: "datastores",
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 500,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    }, KindProperties {
        keeps_one_version: true,
        built_in: Some(WORKSPACE_DATASTORE),
        is_run_output: true,
        ..DEFAULT
    };

    /// A file, a folder or a table that jobs read: stored content, or a path in a datastore.
    DATA, DataAssetKind = AssetKind {
        name: "data",
        plural: "data",
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 20_000,
        max_definition_bytes: 8 << 10,
        is_registry: false,
    }, KindProperties {
        noun: Some("data asset"),
        is_run_output: true,
        owner_in_version_3: OwnerRecord::Labels,
        ..DEFAULT
    };

    /// The files of a trained model.
    MODEL, ModelKind = AssetKind {
        name: "model",
        plural: "models",
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 20_000,
        max_definition_bytes: 128 << 10,
        is_registry: true,
    }, KindProperties {
        is_run_output: true,
        needs_stored_files: true,
        owner_in_version_3: OwnerRecord::Labels,
        ..DEFAULT
    };

    /// A command or a pipeline with typed inputs and outputs, which pipelines use as a step.
    COMPONENT, ComponentKind = AssetKind {
        name: "component",
        plural: "components",
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 10_000,
        max_definition_bytes: 128 << 10,
        is_registry: false,
    }, KindProperties { owner_in_version_3: OwnerRecord::Labels, ..DEFAULT };

    /// An address whose requests are served by its deployments.
    ENDPOINT, EndpointKind = AssetKind {
        name: "endpoint",
        plural: "endpoints",
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 200,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    }, KindProperties {
        keeps_one_version: true,
        owner_in_version_3: OwnerRecord::Definition,
        ..DEFAULT
    };

    /// A model that serves an endpoint, named `ENDPOINT.NAME`. The server keeps the latest version, and the last one before it
    /// that worked.
    DEPLOYMENT, DeploymentKind = AssetKind {
        name: "deployment",
        plural: "deployments",
        role: AccessRole::Contributor,
        ownership: Ownership::PartOf(&AssetKind::ENDPOINT),
        max_versions: 1000,
        max_definition_bytes: 160 << 10,
        is_registry: false,
    }, KindProperties { job_pointer: Some("/pinned/job"), has_instances: true, ..DEFAULT };

    /// A job that the leader submits at given times.
    SCHEDULE, ScheduleKind = AssetKind {
        name: "schedule",
        plural: "schedules",
        role: AccessRole::Contributor,
        ownership: Ownership::LatestAuthor,
        max_versions: 500,
        max_definition_bytes: 256 << 10,
        is_registry: false,
    }, KindProperties {
        keeps_one_version: true,
        job_pointer: Some("/create_job"),
        owner_in_version_3: OwnerRecord::Definition,
        ..DEFAULT
    };

    /// A named endpoint that scores data in batches, using one of its deployments.
    BATCH_ENDPOINT, BatchEndpointKind = AssetKind {
        name: "batch-endpoint",
        plural: "batch-endpoints",
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 500,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    }, KindProperties { keeps_one_version: true, ..DEFAULT };

    /// A job that is complete except for its input data, named `ENDPOINT.NAME`.
    BATCH_DEPLOYMENT, BatchDeploymentKind = AssetKind {
        name: "batch-deployment",
        plural: "batch-deployments",
        role: AccessRole::Contributor,
        ownership: Ownership::PartOf(&AssetKind::BATCH_ENDPOINT),
        max_versions: 1000,
        max_definition_bytes: 256 << 10,
        is_registry: false,
    }, KindProperties { keeps_one_version: true, job_pointer: Some("/job"), ..DEFAULT };
}
