//! A command gets a value as it was written.

use serde_json::{Value, json};
use tidegate_spec::{Document, read_str};

/// Returns the job of each step of the pipeline or sweep in `text`.
fn compile(text: &str) -> Vec<Value> {
    let Ok(Document::Pipeline(document)) = read_str(text, "f", "/") else { panic!("no pipeline: {text}") };
    let report = json!({"command": "x", "inputs": {"release": {"type": "string"}}});
    let compiled = document.compile(&mut |_, _| Some(("1".to_owned(), report.clone()))).unwrap();
    assert!(compiled.warnings.is_empty(), "{:?}", compiled.warnings);
    compiled.plan.steps.iter().map(|step| json!(step.job)).collect()
}

#[test]
fn inputs_and_variables_keep_their_text_without_a_warning() {
    let read = |written: &str| {
        let text = format!("command: x\ninputs: {{a: &v {written}}}\nenvironment_variables: {{B: *v}}\n");
        let document = read_str(&text, "f", "/").unwrap();
        assert!(document.warnings().is_empty(), "{written}");
        let Document::Command(job) = document else { panic!("no command job: {text}") };
        [json!(job.inputs["a"]), json!(job.environment_variables["B"])]
    };
    let long = "0123456701234567012345670";
    for written in
        ["3.10", "02134", "22:30", "NO", "on", "2024_01", "+49", "0x1F", "0.00001", ".5", ".inf", long]
    {
        assert_eq!(read(written), [json!(written), json!(written)]);
    }
    for (written, value) in [("3.1", json!(3.1)), ("7", json!(7)), ("true", json!(true)), ("'1'", json!("1"))]
    {
        assert_eq!(read(written), [value.clone(), value]);
    }
}

#[test]
fn steps_get_the_text_unless_it_does_not_fit_the_declared_type() {
    let jobs = compile(
        "inputs: {shared: 2.10}
jobs:
  a:
    component:
      command: x
      inputs:
        direct: {type: string, enum: [3.10]}
        shared: {type: number}
        preset: {type: string, default: NO}
        count: {type: integer}
        many: {type: integer}
        flag: {type: boolean, default: yes}
    inputs: {direct: 3.10, shared: '${{parent.inputs.shared}}', count: 010, many: 1_000}
  b: {command: 'echo ${{inputs.n}}', inputs: {n: '${{parent.inputs.shared}}'}, tidegate: {array: [3.10, 007]}}
  c: {component: 'azureml:report:1', inputs: {release: 22:30}}
",
    );
    assert_eq!(
        jobs[0]["inputs"],
        json!({"direct": "3.10", "shared": "2.10", "preset": "NO", "count": "010", "many": 1000, "flag": true})
    );
    assert_eq!(jobs[1]["inputs"], json!({"n": "2.10"}));
    assert_eq!(jobs[1]["tidegate"]["array"], json!(["3.10", "007"]));
    assert_eq!(jobs[2]["inputs"], json!({"release": "22:30"}));
}

#[test]
fn a_trial_gets_the_text_of_a_choice() {
    let jobs = compile(
        "type: sweep
trial: {command: 'python${{search_space.version}}'}
sampling_algorithm: grid
search_space: {version: {type: choice, values: [3.10, 3.11]}}
",
    );
    assert_eq!(jobs[0]["inputs"]["version"], "3.10");
}
