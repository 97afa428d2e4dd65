//! The fields of computes, environments, data, models and datastores.

use serde_json::{Value, json};

use super::FieldForm::{
    self, Address, Custom, Each, Idle, Keywords, Map, Or, ReadOnly, Refused, Same, Unless, With,
};
use super::{
    FieldReader, FieldTable, FieldWriter, KEYWORD, LABELS, LOCATION, RESOURCE, SECONDS, entries, text_of,
};
use crate::serving::read_conda_text;

pub(super) const COMPUTE: FieldForm = Map(&[
    (
        "properties>",
        Custom(read_compute, |to, keys| {
            to.map(if keys["type"] == "computeinstance" { INSTANCE } else { CLUSTER }, keys)
        }),
    ),
    ("tags", LABELS),
    ("identity", IDENTITY),
    LOCATION,
    RESOURCE,
]);
pub(super) const IDENTITY: FieldForm = Map(&[
    ("type", KEYWORD),
    ("userAssignedIdentities", Custom(read_identities, write_identities)),
    ("principalId tenantId", ReadOnly),
]);
const ANY_COMPUTE: FieldTable = &[
    (
        "computeType>type",
        Or("AmlCompute", &Keywords(&[("AmlCompute", "amlcompute"), ("ComputeInstance", "computeinstance")])),
    ),
    ("description resourceId", Same),
    ("computeLocation>location", Unless("local", &Same)),
    (
        "disableLocalAuth provisioningState provisioningErrors createdOn modifiedOn isAttachedCompute",
        ReadOnly,
    ),
];
const CLUSTER: FieldTable = &[("", With(ANY_COMPUTE)), ("properties>", Map(OF_CLUSTER))];
const INSTANCE: FieldTable = &[("", With(ANY_COMPUTE)), ("properties>", Map(OF_INSTANCE))];
const VM: FieldTable = &[
    ("vmSize>size", Same),
    ("subnet>network_settings", Map(&[("id>subnet", Same)])),
    ("enableNodePublicIp", Unless("true", &Same)),
    ("osType", Unless("Linux", &Refused("nodes run Linux"))),
];
const SSH_ACCESS: FieldForm =
    Keywords(&[("Enabled", "true"), ("Disabled", "false"), ("NotSpecified", "null")]);
const OF_CLUSTER: FieldTable = &[
    ("", With(VM)),
    ("vmPriority>tier", Or("Dedicated", &KEYWORD)),
    ("scaleSettings>", Map(SCALE)),
    ("remoteLoginPortPublicAccess>ssh_public_access_enabled", SSH_ACCESS),
    ("userAccountCredentials>ssh_settings", Map(ACCOUNT)),
    ("isolatedNetwork", Unless("false", &Refused("the provider's account names the network"))),
    (
        "allocationState allocationStateTransitionTime currentNodeCount targetNodeCount nodeStateCounts errors",
        ReadOnly,
    ),
];
const SCALE: FieldTable = &[
    ("minNodeCount>min_instances maxNodeCount>max_instances", Same),
    ("nodeIdleTimeBeforeScaleDown>idle_time_before_scale_down", SECONDS),
];
const ACCOUNT: FieldTable = &[
    ("adminUserName>admin_username adminUserSshPublicKey>ssh_key_value", Same),
    ("adminUserPassword>admin_password", SECRET),
];
const OF_INSTANCE: FieldTable = &[
    ("", With(VM)),
    ("idleTimeBeforeShutdown schedules setupScripts customServices>custom_applications", Same),
    ("personalComputeInstanceSettings>create_on_behalf_of", Same),
    (
        "sshSettings>",
        Map(&[
            ("sshPublicAccess>ssh_public_access_enabled", SSH_ACCESS),
            ("adminPublicKey", Idle(crate::diagnostics::ignored::NO_LOGIN)),
        ]),
    ),
    ("enableSSO enableRootAccess", Unless("true", &Same)),
    ("releaseQuotaOnStop enableOSPatching", Unless("false", &Same)),
    ("applicationSharingPolicy computeInstanceAuthorizationType", ReadOnly),
];
/// The form of a secret, which is read from a body and never written to one.
const SECRET: FieldForm = Custom(|_, secret| secret.clone(), |_, _| Value::Null);

const ASSET: FieldTable = &[
    ("description", Same),
    ("tags properties", LABELS),
    ("isAnonymous isArchived provisioningState stage", ReadOnly),
    ("autoDeleteSetting", Refused("a version is kept until you delete it")),
];

pub(super) const ENVIRONMENT: FieldForm = Map(&[("properties>", Map(OF_ENVIRONMENT)), RESOURCE]);
const OF_ENVIRONMENT: FieldTable = &[
    ("image", Same),
    ("osType", KEYWORD),
    ("condaFile", Custom(read_conda, |_, content| format!("{content:#}").into())),
    ("build", Map(&[("contextUri>path", Address), ("dockerfilePath", Same)])),
    ("inferenceConfig", Map(&[("livenessRoute readinessRoute scoringRoute", Same)])),
    ("properties", Or("{}", &Idle("an environment has only tags"))),
    ("environmentType autoRebuild", ReadOnly),
    ("", With(ASSET)),
];

pub(super) const DATA: FieldForm = Map(&[("properties>", Map(OF_DATA)), RESOURCE]);
const OF_DATA: FieldTable = &[
    ("dataType>type", Or("uri_folder", &Same)),
    ("dataUri>path", Address),
    ("properties", Or("{}", &Idle("a data asset has only tags"))),
    // The Azure ML client copies these URIs from the MLTable file.
    ("referencedUris", ReadOnly),
    ("", With(ASSET)),
];

pub(super) const MODEL: FieldForm = Map(&[("properties>", Map(OF_MODEL)), RESOURCE]);
const OF_MODEL: FieldTable = &[
    ("modelType>type", Or("custom_model", &Same)),
    ("modelUri>path", Address),
    ("stage", Same),
    ("flavors", Or("{}", &Each(&Map(&[("data>", Same)])))),
    ("jobName system_metadata", ReadOnly),
    ("", With(ASSET)),
];

pub(super) const DATASTORE: FieldForm = Map(&[("properties>", Custom(read_store, write_store)), RESOURCE]);
const STORES: &[(&str, FieldTable)] =
    &[("azure_blob", STORE), ("azure_file", STORE), ("azure_data_lake_gen2", STORE)];
const STORE: FieldTable = &[
    ("datastoreType>type", KEYWORD),
    ("description accountName containerName fileShareName filesystem", Same),
    ("endpoint", Unless("core.windows.net", &Same)),
    ("protocol", Unless("https", &Same)),
    ("tags", LABELS),
    ("credentials", Or(r#"{"credentialsType":"None"}"#, &Map(CREDENTIALS))),
    ("properties", Idle("a datastore has only tags")),
    ("serviceDataAccessAuthIdentity", Unless("None", &Idle("only the datastore's credentials are used"))),
    ("isDefault subscriptionId resourceGroup", ReadOnly),
];
const CREDENTIALS: FieldTable = &[
    ("credentialsType>", Custom(|_, _| Value::Null, credentials_type)),
    ("tenantId clientId", Same),
    ("secrets>", Map(&[("key>account_key sasToken clientSecret", SECRET), ("secretsType", ReadOnly)])),
    (
        "authorityUrl",
        Unless("https://login.microsoftonline.com", &Refused("use an account key or a SAS token")),
    ),
    ("resourceUrl", Idle("the token is for the datastore's own account")),
];

fn read_compute(from: &mut FieldReader<'_>, body: &Value) -> Value {
    let advice = "no compute is attached; make an `AmlCompute`, or let the machines join a pool";
    from.read_typed("computeType", &[("AmlCompute", CLUSTER), ("ComputeInstance", INSTANCE)], body, advice)
}

fn read_identities(_: &mut FieldReader<'_>, body: &Value) -> Value {
    entries(body).map(|(id, _)| json!({"resource_id": id})).collect()
}

fn write_identities(_: FieldWriter<'_>, keys: &Value) -> Value {
    keys.as_array()
        .into_iter()
        .flatten()
        .map(|identity| (text_of(&identity["resource_id"]), json!({})))
        .collect()
}

fn read_conda(from: &mut FieldReader<'_>, body: &Value) -> Value {
    read_conda_text("", &text_of(body)).unwrap_or_else(|error| from.note(error.problem().clone()))
}

fn read_store(from: &mut FieldReader<'_>, body: &Value) -> Value {
    from.read_typed(
        "datastoreType",
        STORES,
        body,
        "copy the files to Blob Storage, or to another store that Tidegate has",
    )
}

/// Returns the body of a datastore. The client fails on a type that Azure does not have, even in a list, so such a
/// store is written without an account, and with its type as a tag.
fn write_store(to: FieldWriter<'_>, keys: &Value) -> Value {
    if STORES.iter().any(|(kind, _)| text_of(&keys["type"]).eq_ignore_ascii_case(kind)) {
        return to.map(STORE, keys);
    }
    to.map(
        STORE,
        &json!({"type": "azure_blob", "description": keys["description"], "tags": {"type": keys["type"]}}),
    )
}

fn credentials_type(_: FieldWriter<'_>, keys: &Value) -> Value {
    let types = [("account_key", "AccountKey"), ("sas_token", "Sas"), ("client_secret", "ServicePrincipal")];
    types.iter().find(|(key, _)| keys.get(key).is_some()).map_or("None", |(_, kind)| kind).into()
}
