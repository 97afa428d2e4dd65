//! Shows and changes the configuration that all controllers share.

use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, not_found};
use actix_web::{HttpResponse, get, put, web};
use tidegate_api::{ConfigPut, ConfigView};
use tidegate_controller::{InvalidConfig, config_view, describe_deletion};
use tidegate_scheduler::command::{ClientCommand, ConfigCommand};

/// Shows the cluster's configuration, where each value comes from, and the files of controllers that disagree.
#[utoipa::path(operation_id = "get_config", tag = "server", responses(
    (status = 200, description = "The configuration.", body = ConfigView),
))]
#[get("/api/v1/config")]
pub(crate) async fn show(app: web::Data<App>) -> ApiResult {
    Ok(HttpResponse::Ok().json(load_view(&app).await?))
}

/// Sets one key of the cluster's configuration, or restores its default. No controller needs a restart.
#[utoipa::path(operation_id = "put_config", tag = "server", request_body = ConfigPut, responses(
    (status = 200, description = "The configuration after the change.", body = ConfigView),
))]
#[put("/api/v1/config")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    wanted: JsonBody<ConfigPut>,
) -> ApiResult {
    app.catch_up().await?;
    let value =
        app.controller.settings().check_change(&wanted.key, &wanted.value).map_err(|error| match error {
            InvalidConfig::UnknownKey(_) => bad_request(error.to_string()).at("key"),
            InvalidConfig::NotSet(_) => not_found(error.to_string()),
            InvalidConfig::Value { .. } | InvalidConfig::OutputsOutliveRun { .. } => {
                bad_request(error.to_string()).at("value")
            }
        })?;
    if let Some(json) = value.clone().filter(|_| !wanted.confirm) {
        refuse_deletion(&app, wanted.key.clone(), json).await?;
    }
    let command = ConfigCommand::Set { key: wanted.key.clone(), value };
    app.execute(&caller, key, ClientCommand::Configure(Box::new(command))).await?;
    Ok(HttpResponse::Ok().json(load_view(&app).await?))
}

async fn refuse_deletion(app: &App, key: String, json: String) -> ApiResult<()> {
    let (state, now) = app.read(|core| (core.state().fork(), core.cluster_now())).await?;
    let deletion = run_blocking(move || ApiResult::Ok(describe_deletion(&state, now, &key, &json))).await?;
    match deletion {
        Some(deletion) => {
            Err(ApiError::new(409, "would-delete", "The change would delete results", deletion))
        }
        None => Ok(()),
    }
}

pub(super) async fn load_view(app: &App) -> ApiResult<ConfigView> {
    // Read the settings and the state on the core's thread, so that both reflect the same log entry.
    let controller = app.controller.clone();
    let (settings, state) = app.read(move |core| (controller.settings(), core.state().fork())).await?;
    Ok(config_view(&settings, &state))
}
