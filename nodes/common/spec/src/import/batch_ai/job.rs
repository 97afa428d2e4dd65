//! Translates a Batch AI job into a command job. Its preparation leaves `job.sh` on each node, with the job's
//! directories and variables.

use serde_json::json;

use super::volumes::job_mount;
use super::{BatchAiTranslation, each, parse_resource_name, parse_variable_name, quote_expanding, quoted};
use crate::addresses::image_name::ImageName;
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::values::duration::parse_iso8601;

const JOB: MapSchema = MapSchema {
    known: &[
        "schedulingPriority",
        "cluster",
        "mountVolumes",
        "nodeCount",
        "containerSettings",
        "cntkSettings",
        "pyTorchSettings",
        "tensorFlowSettings",
        "caffeSettings",
        "caffe2Settings",
        "chainerSettings",
        "customToolkitSettings",
        "customMpiSettings",
        "horovodSettings",
        "jobPreparation",
        "stdOutErrPathPrefix",
        "inputDirectories",
        "outputDirectories",
        "environmentVariables",
        "secrets",
        "constraints",
        // These keys come from API versions before 2018-05-01.
        "experimentName",
        "priority",
    ],
    read_only: &[
        "toolType",
        "jobOutputDirectoryPathSegment",
        "creationTime",
        "provisioningState",
        "provisioningStateTransitionTime",
        "executionState",
        "executionStateTransitionTime",
        "executionInfo",
    ],
};
const SCRIPT: &str = "\"$TMPDIR/batch_ai.sh\"";
const WEEK: u64 = 7 * 86_400;

impl BatchAiTranslation {
    /// Translates the job at `root` into `self.keys`. `owner` becomes part of the names of the job's secrets. `segment`
    /// is the path segment of its directories, quoted as one shell word.
    pub(super) fn translate_job(
        &mut self,
        root: &Field<'_>,
        owner: &str,
        segment: &str,
    ) -> Result<(), SpecError> {
        let job = root.read_map(&JOB)?;
        let nodes = job.required("nodeCount")?.integer(1, 10_000)? as u32;
        self.keys = json!({"type": "command", "command": "", "resources": {"instance_count": nodes}});
        self.translate_scheduling(&job)?;
        job.read("containerSettings", |field| self.translate_container(field))?;
        let variables = self.translate_variables(&job, owner)?;
        let launch = self.translate_toolkit(&job, nodes)?;
        self.keys["command"] = format!(". {SCRIPT}; {}", launch.command).into();
        let mut prepare = format!(
            "cat >{SCRIPT} <<'END_OF_BATCH_AI'\n{}{}\ndirectories() {{\n  _segment={segment}/$TIDEGATE_RUN_ID\n{}{variables}}}\n\
             END_OF_BATCH_AI\n. {SCRIPT}\nprepare_node\n",
            include_str!("job.sh"),
            launch.functions,
            self.translate_directories(&job)?,
        );
        for (path, mount) in self.translate_volumes(&job)? {
            prepare += &format!("job_mount {} {}\n", quoted(&job_mount(&path)), quoted(&path));
            self.keys["tidegate"]["mounts"][job_mount(&path)] = mount;
        }
        prepare += "_is_first_time=1 variables\n_is_first_time=\n";
        prepare += launch.preparation;
        if let Some(line) = job.read("jobPreparation", |field| {
            field.read_map(keys!["commandLine"])?.required("commandLine")?.text()
        })? {
            prepare += &format!("job_preparation {} || exit\n", quoted(&line));
        }
        self.keys["tidegate"]["prepare"] = prepare.into();
        Ok(())
    }

    fn translate_scheduling(&mut self, job: &Fields<'_>) -> Result<(), SpecError> {
        for (key, value) in [
            ("compute", job.read("cluster", parse_resource_name)?),
            ("experiment_name", job.text("experimentName")?),
        ] {
            if let Some(value) = value {
                self.keys[key] = value.into();
            }
        }
        let priorities = [("low", "low"), ("normal", "medium"), ("high", "high")];
        match job.read("schedulingPriority", |field| field.parse_choice(&priorities, str::to_lowercase))? {
            Some(priority) => self.keys["queue_settings"] = json!({"priority": priority}),
            None => self.shown["schedulingPriority"] = "normal".into(),
        }
        if let Some(priority) = job.read("priority", |field| field.integer(-1000, 1000))? {
            self.keys["tidegate"]["priority"] = (50 + priority / 20).into();
        }
        let limit = job.read("constraints", |field| {
            field.read_map(keys!["maxWallClockTime"])?.read("maxWallClockTime", parse_seconds)
        })?;
        let limit = limit.flatten().unwrap_or(WEEK);
        self.keys["limits"] = json!({"timeout": limit});
        self.shown["constraints"] = json!({"maxWallClockTime": crate::iso8601(limit)});
        Ok(())
    }

    fn translate_container(&mut self, field: &Field<'_>) -> Result<(), SpecError> {
        let container = field.read_map(keys!["imageSourceRegistry", "shmSize"])?;
        let source = container.required("imageSourceRegistry")?.read_map(keys![
            "serverUrl",
            "image",
            "credentials"
        ])?;
        let mut image = source.required("image")?.name("the name of an image")?;
        let url = source.text("serverUrl")?.unwrap_or_default();
        let host = url.rsplit("://").next().and_then(|rest| rest.split('/').next()).unwrap_or_default();
        if !host.is_empty() && !image.starts_with(&format!("{host}/")) {
            image = format!("{host}/{image}");
        }
        if let Some(login) = source.read("credentials", |field| {
            field.read_map(keys!["username", "password", "passwordSecretReference"])
        })? {
            let secret = ImageName::parse(&image).login_secret();
            let user = login.required("username")?.text()?;
            let what = format!(
                "Key Vault is not asked; store `{user}:PASSWORD` with `tidegate secret set {secret}`"
            );
            self.warn(login.get("passwordSecretReference"), what);
            self.needs.login =
                login.read("password", Field::secret)?.map(|password| (secret, format!("{user}:{password}")));
        }
        self.keys["environment"] = json!({"image": image});
        if let Some(size) = container.text("shmSize")? {
            self.keys["resources"]["shm_size"] = size.into();
        }
        Ok(())
    }

    /// Translates the job's environment variables and secrets. Returns the shell lines that set the variables whose
    /// values only the node knows.
    fn translate_variables(&mut self, job: &Fields<'_>, owner: &str) -> Result<String, SpecError> {
        let mut lines = String::new();
        for variable in each(job, "environmentVariables", keys!["name", "value"])? {
            let name = variable.required("name")?;
            let value = variable.required("value")?.text()?;
            if value.contains("$AZ_BATCH") || value.contains("${AZ_BATCH") {
                let name = parse_variable_name(&name)?;
                // Escape every `$`, except in `AZ_BATCH` variables and in the variable's own name, which extends a list
                // such as `PATH`.
                let mut quoted = quote_expanding(&value).replace(r"\$(", "$(").replace('$', r"\$");
                for start in [
                    "AZ_BATCH".to_owned(),
                    "{AZ_BATCH".to_owned(),
                    format!("{{{name}}}"),
                    format!("{name}:"),
                    format!("{name}\""),
                ] {
                    quoted = quoted.replace(&format!(r"\${start}"), &format!("${start}"));
                }
                lines += &format!("  export {name}={quoted}\n");
            } else {
                self.keys["environment_variables"][name.text()?] = value.into();
            }
        }
        for secret in each(job, "secrets", keys!["name", "value", "valueSecretReference"])? {
            let name = parse_variable_name(&secret.required("name")?)?;
            let reference = if let Some(in_vault) = secret.get("valueSecretReference") {
                self.parse_vault_secret(&in_vault)?
            } else {
                let stored = format!("batchai.{owner}.{name}");
                let value = secret.required("value")?;
                self.needs.secrets.push((stored.clone(), value.secret()?));
                format!("${{{{secrets.{stored}}}}}")
            };
            self.keys["environment_variables"][name] = reference.into();
        }
        Ok(lines)
    }

    fn translate_directories(&mut self, job: &Fields<'_>) -> Result<String, SpecError> {
        let mut lines = String::new();
        for input in each(job, "inputDirectories", keys!["id", "path"])? {
            let id = parse_variable_name(&input.required("id")?)?;
            let path = input.required("path")?.text()?;
            lines += &format!("  export AZ_BATCHAI_INPUT_{id}={}\n", quote_expanding(&path));
        }
        for output in
            each(job, "outputDirectories", keys!["id", "pathPrefix", "pathSuffix", "type", "createNew"])?
        {
            let id = parse_variable_name(&output.required("id")?)?;
            let prefix = output.required("pathPrefix")?.text()?;
            let is_new = output.read("createNew", Field::boolean)?.unwrap_or(true);
            let below = format!(
                "{}{}",
                if is_new { "$_segment/" } else { "" },
                output.text("pathSuffix")?.unwrap_or_default()
            );
            self.warn(
                output.get("type").filter(|field| field.node.to_json() != "custom"),
                "is left out: all outputs are alike",
            );
            lines += &format!(
                "  directory AZ_BATCHAI_OUTPUT_{id} {} {} outputs/{id}\n",
                quote_expanding(&prefix),
                quote_expanding(&below)
            );
        }
        let prefix = quote_expanding(&job.required("stdOutErrPathPrefix")?.text()?);
        Ok(lines + &format!("  log_directory {prefix}\n"))
    }
}

/// Parses an ISO 8601 duration into seconds. Also accepts .NET's `7.00:00:00`, which is the default in Batch AI's
/// schema.
fn parse_seconds(field: &Field<'_>) -> Result<u64, SpecError> {
    let text = field.text()?;
    let (days, time) = text.split_once('.').unwrap_or(("0", &text));
    let iso = match time.split(':').collect::<Vec<_>>()[..] {
        [hours, minutes, seconds] => format!("P{days}DT{hours}H{minutes}M{seconds}S"),
        _ => text.clone(),
    };
    parse_iso8601(&iso)
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| field.invalid("a duration such as PT1H30M or P7D"))
}
