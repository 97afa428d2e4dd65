//! The entry point for fuzzing.

use std::path::Path;

use crate::addresses::external_address::OutsideAccess;
use crate::addresses::image_name::ImageName;
use crate::diagnostics::supported::find_unsupported;
use crate::import::rest::rest_body;
use crate::job::CommandJob;
use crate::pipeline::PipelineDocument;
use crate::reader::document;
use crate::reader::load::decode_source;

/// Reads arbitrary bytes as YAML, as the name of an image, and as JSON. Fuzzing checks only that this returns.
pub fn fuzz_read(bytes: &[u8]) {
    if let Ok(source) = decode_source("fuzz.yml", bytes)
        && let Ok(document) = document::read(&source, Path::new("/nonexistent"))
    {
        drop((rest_body(&document), document.findings()));
    }
    drop(decode_source("fuzz.yml", bytes).map(|source| crate::policy::read_policy(&source)));
    drop(crate::SlurmPolicy::from_texts(&[("slurm.conf", &*String::from_utf8_lossy(bytes))]));
    drop(crate::example_request(&|name| (name == "MLmodel").then(|| String::from_utf8_lossy(bytes).into())));
    drop(crate::select_table_files(bytes.to_vec(), &["a.csv", "b/ü.csv"]));
    if let Ok(json) = serde_json::from_slice::<serde_json::Value>(bytes) {
        // Resolve every registered component to the document itself, to exercise self-references.
        let document = PipelineDocument::from_json(json.clone());
        drop(document.compile(&mut |_, version| Some((version.to_owned(), json.clone()))));
        for (_, kind, _) in crate::import::rest::saved::KINDS {
            drop((crate::read_rest(kind, &json, &mut |_| None), crate::write_rest(kind, &json, "")));
        }
        drop((document.check_component(), document.parts()));
        drop((crate::EndpointSpec::from_json(&json), crate::DeploymentSpec::from_json(&json, None)));
    }
    if let Ok(image) = ImageName::resolve(&String::from_utf8_lossy(bytes), &OutsideAccess::default()) {
        drop((image.is_valid(), image.is_on_loopback(), image.to_string()));
    }
    if let Ok(Ok(trigger)) = serde_json::from_slice(bytes).map(|json| crate::Trigger::from_json(&json)) {
        let now = 1_800_000_000;
        trigger.times_after(now, now).take(3).for_each(|time| drop(trigger.local_text(time)));
    }
    if let Ok(job) = CommandJob::from_json_bytes(bytes) {
        drop(rest_body(&job));
        drop(find_unsupported(&job));
        drop(job.with_changes(&job.command.lines().map(str::to_owned).collect::<Vec<_>>()));
    }
}
