//! What cannot be honoured is refused in a new document, and skipped in a stored one.

use serde_json::{Value, json};
use tidegate_spec::{DeploymentSpec, EndpointSpec, PipelineDocument, SpecError, read_str};

fn component() -> Value {
    json!({"command": "train ${{inputs.rate}}", "inputs": {"rate": {"type": "number", "default": 0.1}}})
}

fn with_step(mut step: Value) -> Value {
    step["component"] = component();
    json!({"jobs": {"a": step}})
}

#[test]
fn a_pipeline_is_refused_for_what_it_would_drop_but_a_stored_one_compiles() {
    let mut unwritten = with_step(json!({}));
    unwritten["outputs"] = json!({"model": {}});
    let mut settings = with_step(json!({}));
    settings["settings"] = json!({"continue_on_step_failures": true});
    let data = json!({"type": "mltable", "path": "azureml:rows:1"});
    let automl = json!({"type": "automl", "task": "regression", "target_column_name": "y", "training_data": data,
        "training": {"enable_onnx_compatible_models": true}});

    for (keys, expected) in [
        (with_step(json!({"enviroment": "azureml:torch:1"})), "did you mean `environment`?"),
        (with_step(json!({"gpus": 1})), "jobs.a.gpus: this key has no effect"),
        (with_step(json!({"inputs": {"learning_speed": 1}})), "the component has no such input"),
        (unwritten, "no step writes this output"),
        (settings, "did you mean `continue_on_step_failure`?"),
        (automl, "not for ONNX"),
    ] {
        let document = PipelineDocument::from_json(keys);
        let error = document.compile(&mut |_, _| None).map(drop).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
        let stored = document.compile_until(&mut |_, _| None, || false).unwrap();
        assert!(stored.warnings.iter().any(|warning| warning.to_string() == error), "{:?}", stored.warnings);
    }
}

#[test]
fn keys_and_inputs_on_which_no_result_depends_only_warn() {
    for step in [json!({"name": "a", "x-anchors": {}}), json!({"inputs": {"rate": 1, "unused": 2}})] {
        let compiled = PipelineDocument::from_json(with_step(step)).compile(&mut |_, _| None).unwrap();
        assert!(!compiled.warnings.is_empty());
    }
}

#[test]
fn an_unknown_key_stops_a_new_component_but_no_registered_or_deployed_one() {
    let mut wrong = component();
    wrong["resourcs"] = json!({"gpus": 1});
    assert!(PipelineDocument::from_json(wrong.clone()).check_component().is_err());

    let user = PipelineDocument::from_json(json!({"jobs": {"a": {"component": "azureml:old:1"}}}));
    let compiled = user.compile(&mut |_, _| Some(("1".to_owned(), wrong.clone()))).unwrap();
    assert!(compiled.warnings[0].to_string().contains("did you mean `resources`?"));

    let mut deployed = PipelineDocument::from_json(
        json!({"type": "pipeline", "component": {"jobs": {"a": {"component": wrong}}}}),
    );
    assert!(deployed.check_deployment().is_err());
    deployed.invoke("scores", "blue", Default::default()).unwrap();
    assert_eq!(deployed.compile(&mut |_, _| None).unwrap().plan.steps.len(), 1);
}

#[test]
fn a_restriction_that_would_not_hold_is_refused() {
    let refusal =
        |warnings: &[SpecError]| SpecError::refuse_unhonoured(warnings).err().map(|error| error.to_string());
    for (access, is_refused) in [("disabled", true), ("Enabled", false)] {
        let endpoint = EndpointSpec::from_json(&json!({"public_network_access": access})).unwrap();
        assert_eq!(refusal(&endpoint.warnings).is_some(), is_refused);
    }

    let collect = |collections| json!({"collections": collections});
    for (key, value, expected) in [
        ("egress_public_network_access", json!("disabled"), "no way out"),
        ("data_collector", collect(json!({"features": {"enabled": true}})), "remove this collection"),
        (
            "data_collector",
            collect(json!({"request": {"enabled": true, "data": {"path": "s3://b/p"}}})),
            "`path`",
        ),
    ] {
        let keys = json!({"tidegate": {"command": "serve"}, key: value});
        let deployment = DeploymentSpec::from_json(&keys, None).unwrap();
        assert!(refusal(&deployment.warnings).unwrap().contains(expected), "{key}");
    }

    let error =
        read_str("type: computeinstance\nname: desk\nenable_root_access: false\n", "f", "/").unwrap_err();
    assert!(error.is_unsupported(), "{error}");
}
