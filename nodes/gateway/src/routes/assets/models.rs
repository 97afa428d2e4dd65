//! What models have beyond other assets: files from runs, and aliases, stages and tags.

pub(crate) mod inputs;
pub(crate) mod source;

use super::{command, find, locate, owners};
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, post, web};
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_admission::SubmitPurpose;
use tidegate_admission::model::{self, ALIAS, DESCRIPTION, STAGE, STAGES, TAG};
use tidegate_api::{AssetPut, AssetView, ModelChange};
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::command::AssetChange;

/// Labels to set, and those without a value to remove.
pub(crate) type LabelChanges = BTreeMap<String, Option<String>>;

/// Prepares a new version for admission: replaces a path in a run by its content, and takes out what becomes labels.
pub(crate) async fn complete(
    app: &App,
    caller: &Caller,
    asset: &AssetKey,
    wanted: &mut AssetPut,
    purpose: SubmitPurpose,
) -> ApiResult<LabelChanges> {
    if asset.kind != AssetKind::MODEL {
        return Ok(LabelChanges::new());
    }
    let is_number =
        |text: &String| text.parse::<u32>().is_ok_and(|number| number > 0 && number.to_string() == *text);
    if !wanted.version.iter().all(is_number) {
        return Err(bad_request("the version of a model is a number from 1 on").at("version"));
    }
    let mut definition = model::read(&wanted.definition)?;
    if definition.lineage.is_some() {
        return Err(
            bad_request("only the server writes a model's lineage; remove the key").at("definition.lineage")
        );
    }
    let text = |value: Value| match value {
        Value::String(text) => text,
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let tags = std::mem::take(&mut definition.tags).into_iter().map(|(key, value)| (key, Some(text(value))));
    let (stage, description) = (definition.stage.take(), definition.description.take());
    let labels = labels(ModelChange { stage, description, tags: tags.collect(), ..ModelChange::default() })?;
    let filled = source::fill(app, caller, &asset.workspace, &mut definition).await;
    filled.map_err(|problem| problem.at("definition.path"))?;
    if matches!(purpose, SubmitPurpose::Run) {
        source::keep_results(app, caller, &asset.workspace, &definition).await?;
    }
    wanted.definition = serde_json::to_value(definition).map_err(internal)?;
    Ok(labels)
}

/// Changes the aliases, stage, tags or description of a version of a model.
#[utoipa::path(operation_id = "set_model", tag = "models", request_body = ModelChange, params(
    ("name" = String, Path, description = "The model"),
    ("version" = String, Path, description = "The version, an alias, or `latest`"), WorkspaceQuery), responses(
    (status = 200, description = "The version as it is now", body = AssetView),
))]
#[post("/api/v1/models/{name}/versions/{version}/set")]
pub(crate) async fn set(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    path: web::Path<(String, String)>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<ModelChange>,
) -> ApiResult {
    let ((name, version), mut wanted) = (path.into_inner(), wanted.into_inner().0);
    let asset = AssetKey::new(&scope.name(), AssetKind::MODEL, &name);
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let version = locate(&assets, &asset, &version)?.1.version.clone();
    let aliases = std::mem::take(&mut wanted.aliases);
    let mut changes =
        aliases.iter().map(|alias| move_alias(alias, &version)).collect::<ApiResult<Vec<_>>>()?;
    let labels = labels(wanted)?;
    if !labels.is_empty() {
        changes.insert(0, AssetChange::Label { version: Some(version.clone()), labels });
    }
    for change in &changes {
        owners::permit(&app, &caller, &asset, change).await?;
    }
    for (position, change) in changes.into_iter().enumerate() {
        app.ask(&caller, key.part(position), command(asset.clone(), change)).await?;
    }
    Ok(HttpResponse::Ok().json(app.read(move |core| find(core.state(), &asset, &version)).await??))
}

fn labels(change: ModelChange) -> ApiResult<LabelChanges> {
    if change.tags.contains_key("") {
        return Err(bad_request("a tag needs a name").at("tags"));
    }
    // Azure ML has this name for the first stage.
    let known =
        |text: &str| known_stage(if text.eq_ignore_ascii_case("development") { STAGES[0] } else { text });
    let stage = change.stage.as_deref().map(known).transpose()?;
    let tags = change.tags.into_iter().map(|(key, value)| (format!("{TAG}{key}"), value));
    Ok(tags
        .chain(change.remove_aliases.iter().map(|alias| (format!("{ALIAS}{alias}"), None)))
        .chain(stage.map(|stage| (STAGE.to_owned(), Some(stage.to_owned()))))
        .chain(change.description.map(|text| (DESCRIPTION.to_owned(), Some(text))))
        .collect())
}

/// A stage as it is stored. Here and for aliases, errors have MLflow's words, since its clients get them too.
pub(crate) fn known_stage(text: &str) -> ApiResult<&'static str> {
    STAGES.into_iter().find(|stage| stage.eq_ignore_ascii_case(text)).ok_or_else(|| {
        bad_request(format!(
            "Invalid Model Version stage: {text:.100}. Value must be one of {}.",
            STAGES.join(", ")
        ))
    })
}

pub(crate) fn check_alias(alias: &str) -> ApiResult<()> {
    let why = if alias.is_empty() {
        "Registered model alias name cannot be empty.".to_owned()
    } else if !alias.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter)) {
        format!(
            "Invalid alias name: '{alias:.300}'. Names may only contain alphanumerics, underscores (_), and dashes (-)."
        )
    } else if alias.chars().count() > 255 {
        "'Registered model alias name' exceeds the maximum length of 255 characters".to_owned()
    } else {
        return Ok(());
    };
    Err(bad_request(why))
}

/// The change that gives an alias to a version, and takes it from the one that has it.
pub(crate) fn move_alias(alias: &str, version: &str) -> ApiResult<AssetChange> {
    check_alias(alias)?;
    if alias.eq_ignore_ascii_case(LATEST) {
        return Err(bad_request("'latest' alias name (case insensitive) is reserved."));
    }
    if alias
        .strip_prefix(['v', 'V'])
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|it| it.is_ascii_digit()))
    {
        return Err(bad_request(format!("Version alias name '{alias}' is reserved.")));
    }
    let key = format!("{ALIAS}{alias}");
    Ok(AssetChange::Move { version: version.to_owned(), key, value: String::new(), others: None })
}
