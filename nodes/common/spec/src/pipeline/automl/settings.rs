//! Validates the settings of an AutoML job about its data, and converts them to the form that the trials' program
//! reads.

use serde_json::{Map, Value, json};

use super::learners::{TableTask, parse_keyword};
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::pipeline::search_space::parse_number;
use crate::pipeline::{present, read_entries};
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::tree;

pub(super) const KEYS: &[&str] = &[
    "target_column_name",
    "weight_column_name",
    "positive_label",
    "primary_metric",
    "validation_data_size",
    "test_data_size",
    "n_cross_validations",
    "cv_split_column_names",
    "log_verbosity",
    "limits",
    "featurization",
    "training",
    "forecasting",
];

const fn keys(known: &'static [&'static str]) -> MapSchema {
    MapSchema { known, read_only: &[] }
}

const TRAINING: MapSchema = keys(&[
    "allowed_training_algorithms",
    "blocked_training_algorithms",
    "enable_model_explainability",
    "enable_dnn_training",
    "enable_onnx_compatible_models",
    "enable_stack_ensemble",
    "enable_vote_ensemble",
    "ensemble_model_download_timeout_minutes",
    "stack_ensemble_settings",
    "training_mode",
]);
const FEATURIZATION: MapSchema = keys(&[
    "mode",
    "blocked_transformers",
    "column_name_and_types",
    "date_order",
    "encoding",
    "transformer_params",
    "dataset_language",
    "enable_dnn_featurization",
]);
const TRANSFORMER: MapSchema = keys(&["fields", "parameters"]);
const IMPUTER: MapSchema = keys(&["strategy", "fill_value"]);
const FORECASTING: MapSchema = keys(&[
    "time_column_name",
    "time_series_id_column_names",
    "forecast_horizon",
    "frequency",
    "seasonality",
    "target_lags",
    "target_rolling_window_size",
    "target_aggregate_function",
    "country_or_region_for_holidays",
    "cv_step_size",
    "features_unknown_at_forecast_time",
    "feature_lags",
    "use_stl",
    "short_series_handling_config",
]);
const TRANSFORMERS: &str = "one_hot_encoder label_encoder tf_idf text_target_encoder cat_target_encoder wo_e_target_encoder \
                            word_embedding naive_bayes count_vectorizer hash_one_hot_encoder";

const ONE_LEARNER: &str = "the best model is that of one learner, and no ensemble is made";
const NO_NETWORKS: &str = "no neural network is trained";
/// The keys that request an unsupported feature unless they are off, as the map, the key, and the reason for the
/// warning.
const IDLE: [(&str, &str, &str); 11] = [
    ("training", "enable_stack_ensemble", ONE_LEARNER),
    ("training", "enable_vote_ensemble", ONE_LEARNER),
    ("training", "stack_ensemble_settings", ONE_LEARNER),
    ("training", "ensemble_model_download_timeout_minutes", ONE_LEARNER),
    ("training", "enable_dnn_training", NO_NETWORKS),
    ("training", "training_mode", "each trial has one node"),
    ("featurization", "enable_dnn_featurization", NO_NETWORKS),
    ("featurization", "dataset_language", "words are counted in the same way for all languages"),
    ("forecasting", "feature_lags", "only the target has lags"),
    (
        "forecasting",
        "use_stl",
        "series are not decomposed; lags and the mean of the last steps give season and trend",
    ),
    (
        "forecasting",
        "short_series_handling_config",
        "short series are learnt from as they are, and judge no model",
    ),
];

/// Reads the AutoML settings in `own`, and returns them as the trials' program reads them. `has` returns whether the
/// job names a given table.
pub(super) fn read(
    own: &Fields<'_>,
    task: TableTask,
    has: &dyn Fn(&str) -> bool,
    warnings: &mut Vec<SpecError>,
) -> Result<Value, SpecError> {
    own.required("target_column_name")?;
    let mut settings = json!({"task": task.name(), "primary_metric": task.metrics()[0]});
    for (key, field) in own.map.entries()? {
        let ways = ["validation_data_size", "n_cross_validations", "cv_split_column_names"];
        let rival = if key == "test_data_size" { "test_data" } else { "validation_data" };
        if (ways.contains(&key) || key == "test_data_size") && has(rival) && field.node.to_json() != "auto" {
            return Err(
                field.contradiction(format!("`{rival}` has these rows already; remove one of the two"))
            );
        }
        settings[key] = match key {
            "target_column_name" | "weight_column_name" => json!(field.name("the name of a column")?),
            "positive_label" if task == TableTask::Classification => json!(field.text()?),
            "primary_metric" => json!(parse_keyword(&field, task.metrics())?),
            "validation_data_size" | "test_data_size" => {
                let share = Some(parse_number(&field)?).filter(|share| (0.0..1.0).contains(share));
                json!(share.ok_or_else(|| field.invalid("a share of the rows, such as 0.2"))?)
            }
            "n_cross_validations" => auto_or_count(&field, 2)?,
            "cv_split_column_names" => names(&field)?,
            "featurization" => read_featurization(&field.read_map(&FEATURIZATION)?, warnings)?,
            "forecasting" if task == TableTask::Forecasting => {
                read_forecasting(&field.read_map(&FORECASTING)?)?
            }
            "positive_label" | "forecasting" => {
                return Err(
                    field.contradiction(format!("the task {} has no such setting; remove it", task.name()))
                );
            }
            _ => continue,
        };
    }
    if task == TableTask::Forecasting {
        own.required("forecasting")?;
    }
    own.read("log_verbosity", |field| {
        parse_keyword(field, &["not_set", "debug", "info", "warning", "error", "critical"])
    })?;
    if let Some(training) = own.read("training", |field| field.read_map(&TRAINING))? {
        settings["explain"] = json!(training.read("enable_model_explainability", Field::boolean)?);
        let onnx = training.get("enable_onnx_compatible_models");
        if let Some(field) = onnx.filter(|field| field.boolean().is_ok_and(|on| on)) {
            warnings.push(field.unhonoured("the model is saved for MLflow, not for ONNX; remove this key"));
        }
    }
    for (map, key, why) in IDLE {
        let is_off = |field: &Field<'_>| {
            field.boolean().is_ok_and(|on| !on) || parse_keyword(field, &["none", "non_distributed"]).is_ok()
        };
        let found = read_entries(own, map)?.into_iter().find(|(name, field)| *name == key && !is_off(field));
        warnings.extend(found.map(|(_, field)| field.error(SpecProblem::NoEffect { why })));
    }
    Ok(settings)
}

fn auto_or_count(field: &Field<'_>, min: u32) -> Result<Value, SpecError> {
    if parse_keyword(field, &["auto"]).is_ok() {
        Ok(json!("auto"))
    } else {
        field.count(min).map(Value::from)
    }
}

fn one_or_more<'a>(field: &Field<'a>) -> Vec<Field<'a>> {
    field.list().unwrap_or_else(|_| vec![field.clone()])
}

fn names(field: &Field<'_>) -> Result<Value, SpecError> {
    one_or_more(field).iter().map(|name| name.name("the name of a column")).collect()
}

fn read_featurization(given: &Fields<'_>, warnings: &mut Vec<SpecError>) -> Result<Value, SpecError> {
    // Without quotes, YAML 1.1 reads `off` as false.
    let mode = |mode: &Field<'_>| match mode.node.value {
        tree::Value::Bool(false) => Ok("off"),
        _ => parse_keyword(mode, &["auto", "off", "custom"]),
    };
    let known: Vec<&str> = TRANSFORMERS.split_whitespace().collect();
    let blocked = present(given, "blocked_transformers").as_ref().map(one_or_more).unwrap_or_default();
    let blocked = blocked.iter().map(|name| parse_keyword(name, &known)).collect::<Result<Vec<_>, _>>()?;
    let mut kinds = Map::new();
    for (column, kind) in read_entries(given, "column_name_and_types")? {
        let kind = parse_keyword(
            &kind,
            &["numeric", "categorical", "categorical_hash", "datetime", "text", "ignore"],
        )?;
        kinds.insert(column.to_owned(), json!(kind.trim_end_matches("_hash")));
    }
    let mut imputers = Vec::new();
    for (name, list) in read_entries(given, "transformer_params")? {
        if !name.eq_ignore_ascii_case("imputer") {
            warnings.push(list.error(SpecProblem::NoEffect { why: "only the `imputer` has settings" }));
            continue;
        }
        for imputer in list.list()? {
            let imputer = imputer.read_map(&TRANSFORMER)?;
            let parameters = imputer.required("parameters")?.read_map(&IMPUTER)?;
            let strategies = ["mean", "median", "most_frequent", "constant", "ffill"];
            let mut checked = parameters.map.node.to_json();
            checked["strategy"] = json!(parse_keyword(&parameters.required("strategy")?, &strategies)?);
            imputers.push(json!({"fields": names(&imputer.required("fields")?)?, "parameters": checked}));
        }
    }
    let mut settings = json!({
        "mode": given.read("mode", mode)?, "blocked_transformers": blocked, "column_name_and_types": kinds, "imputers": imputers,
        "date_order": given.read("date_order", |order| parse_keyword(order, &["dmy", "mdy", "ymd"]))?,
    });
    if let Some(encoding) = given.text("encoding")? {
        settings["encoding"] = encoding.into();
    }
    Ok(settings)
}

fn read_forecasting(given: &Fields<'_>) -> Result<Value, SpecError> {
    given.required("time_column_name")?;
    let mut settings = json!({});
    for (key, field) in given.map.entries()?.into_iter().filter(|(key, _)| present(given, key).is_some()) {
        settings[key] = match key {
            "time_column_name" | "frequency" | "country_or_region_for_holidays" => json!(field.text()?),
            "time_series_id_column_names" | "features_unknown_at_forecast_time" => names(&field)?,
            "target_lags" if field.list().is_ok_and(|lags| !lags.is_empty()) => {
                field.list()?.iter().map(|lag| lag.count(1)).collect::<Result<_, _>>()?
            }
            "target_aggregate_function" => {
                let how = parse_keyword(&field, &["none", "sum", "max", "min", "mean"])?;
                if how != "none" {
                    given.required("frequency")?;
                }
                json!(how)
            }
            "feature_lags" | "use_stl" | "short_series_handling_config" => continue,
            _ => auto_or_count(&field, 1)?,
        };
    }
    Ok(settings)
}
