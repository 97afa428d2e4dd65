//! Applies the options of `tidegate deploy` on top of the deployment's previous keys.

use super::DeployArgs;
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::extract_deployment_settings;
use tidegate_console::duration::for_server;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_os::env_vars::TIDEGATE_PORT;
use tidegate_spec::changes;
use tidegate_submit::{
    command_line, is_shell_line, named_environment, parse_variable, set_all, variable_as_text,
};

const CONCURRENCY: &str = "request_settings.max_concurrent_requests_per_instance";
/// The default number of concurrent requests per instance for a server that is given as a command. Servers of language
/// models batch their requests, and queue those for which they have no capacity.
const COMMAND_CONCURRENCY: u32 = 64;

/// Sets the dotted `key` in `keys` to `value`. A null value removes the key.
fn set(keys: &mut Value, key: &str, value: Value) -> Result<(), CliError> {
    let is_absent = keys.pointer(&format!("/{}", key.replace('.', "/"))).is_none();
    if value.is_null() && is_absent {
        return Ok(());
    }
    changes::set(keys, key, value).map_err(|what| CliError::Usage(format!("{key}: {what}")))
}

impl DeployArgs {
    /// Returns the server's command as a line for a shell, or `None` if none was given.
    pub(super) fn build_command(&self) -> Result<Option<String>, CliError> {
        let ways = [!self.words.is_empty(), self.command.is_some(), self.script.is_some()];
        if ways.into_iter().filter(|is_given| *is_given).count() > 1 {
            return Err(CliError::Usage(
                "give only one of `-- COMMAND`, `--command` and `--script`".to_owned(),
            ));
        }
        if !is_shell_line(&self.words)
            && !self.words.iter().any(|arg| arg == "-c")
            && let Some(name) = self.words.iter().find_map(|arg| variable_as_text(arg))
        {
            note(format_args!(
                "warning: the server gets {name} as text; to expand it, put the whole command into one pair of single quotes"
            ));
        }
        let line =
            self.command.clone().or_else(|| (!self.words.is_empty()).then(|| command_line(&self.words)));
        if line.as_ref().is_some_and(|line| !line.contains(TIDEGATE_PORT)) {
            note(format_args!(
                "the server must listen on the port in ${TIDEGATE_PORT}; unless it reads that variable itself, add an option such as \
                 --port '${TIDEGATE_PORT}', with the quotes"
            ));
        }
        Ok(line)
    }

    /// Builds the keys of the deployment from the options and from `before`, its stored definition if it has one.
    pub(super) fn build_keys(
        &self,
        before: Option<&Value>,
        model: Option<String>,
        command: Option<String>,
    ) -> Result<Value, CliError> {
        let first =
            || json!({"scale_settings": {"min_instances": 0, "max_instances": 1}, "resources": {"cpus": 1}});
        let mut keys = before.map_or_else(first, extract_deployment_settings);
        if let Some(script) = &self.script {
            use_script(&mut keys, script)?;
        } else if let Some(line) = command {
            self.use_command(&mut keys, line)?;
        } else if self.code.is_none() && keys.get("code_configuration").is_some() {
            note("the code stays as it was uploaded; `--script FILE` or `--code DIR` uploads it again");
        }
        if let Some((min, max)) = self.instances {
            scale(&mut keys, min, max)?;
        }
        if let Some(model) = model {
            keys["model"] = model.into();
        }
        for (key, value) in self.simple_options()? {
            set(&mut keys, key, value)?;
        }
        for typed in &self.env {
            let (name, value) = parse_variable(typed)?;
            keys["environment_variables"][name] = value.into();
        }
        set_all(&mut keys, &self.set)?;
        Ok(keys)
    }

    /// Returns `true` if any option changes a setting.
    pub(super) fn has_settings(&self) -> Result<bool, CliError> {
        let has_list = [&self.env, &self.set, &self.allow_origin].iter().any(|list| !list.is_empty());
        Ok(has_list || self.instances.is_some() || !self.simple_options()?.is_empty())
    }

    /// Returns the key and the value for each given option that stands for exactly one key.
    fn simple_options(&self) -> Result<Vec<(&'static str, Value)>, CliError> {
        let options = [
            ("code_configuration.code", json!(self.code.as_deref().map(Path::to_string_lossy))),
            ("resources.cpus", json!(self.cpus)),
            ("resources.memory", json!(self.memory)),
            ("resources.gpus", json!(self.gpus)),
            ("compute", json!(self.pool)),
            ("tidegate.cross_bookings", json!(self.cross_bookings)),
            ("tidegate.health_path", json!(self.health_path)),
            ("tidegate.idle_time", json!(self.idle_time.as_deref().map(for_server))),
            ("tidegate.max_surge", json!(self.in_place.then_some(0))),
            (CONCURRENCY, json!(self.concurrency)),
            (
                "request_settings.request_timeout_ms",
                json!(self.timeout.map(|limit| limit.as_secs().saturating_mul(1000))),
            ),
            ("environment", json!(self.environment.as_deref().map(named_environment).transpose()?)),
        ];
        Ok(options.into_iter().filter(|(_, value)| !value.is_null()).collect())
    }

    fn use_command(&self, keys: &mut Value, line: String) -> Result<(), CliError> {
        if keys["tidegate"]["command"].is_null()
            && keys["request_settings"]["max_concurrent_requests_per_instance"].is_null()
        {
            set(keys, CONCURRENCY, COMMAND_CONCURRENCY.into())?;
        }
        set(keys, "code_configuration.scoring_script", Value::Null)?;
        // Upload the current directory only if the command refers to it. It often holds gigabytes of weights, which a
        // server such as vLLM does not need as code.
        if self.code.is_none() {
            match find_local_path(&line, Path::new(".")) {
                Some(arg) => {
                    note(format_args!(
                        "the command names {arg}, so it runs in a copy of the current directory"
                    ));
                    set(keys, "code_configuration.code", ".".into())?;
                }
                None => note(
                    "no code is uploaded, because the command names no file here; `--code DIR` uploads a directory",
                ),
            }
        }
        set(keys, "tidegate.command", line.into())
    }
}

fn use_script(keys: &mut Value, script: &Path) -> Result<(), CliError> {
    if !script.is_file() {
        return Err(CliError::Usage(format!("--script: there is no file {}", script.display())));
    }
    // When a script replaces a server command, also reset that command's concurrency, or the script would run on many
    // threads.
    if !keys["tidegate"]["command"].is_null() {
        for key in ["tidegate.command", "tidegate.health_path", CONCURRENCY] {
            set(keys, key, Value::Null)?;
        }
    }
    let folder = script.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = script.file_name().unwrap_or_default().to_string_lossy();
    set(keys, "code_configuration", json!({"code": folder.to_string_lossy(), "scoring_script": file}))
}

fn scale(keys: &mut Value, min: u32, max: u32) -> Result<(), CliError> {
    // Stopping a deployment requires a fixed count of zero, which autoscaling cannot express.
    if (min, max) == (0, 0) {
        set(keys, "scale_settings", Value::Null)?;
        return set(keys, "instance_count", 0.into());
    }
    set(keys, "instance_count", Value::Null)?;
    set(keys, "scale_settings.type", Value::Null)?;
    set(keys, "scale_settings.min_instances", min.into())?;
    set(keys, "scale_settings.max_instances", max.into())
}

/// Returns the first token of the command `line` that is a path or a Python module in `folder`, such as `serve.py` or
/// `api.main:app`.
fn find_local_path<'a>(line: &'a str, folder: &Path) -> Option<&'a str> {
    let tokens = line.split(|c: char| c.is_whitespace() || "'\"=:;".contains(c));
    tokens.filter(|arg| !arg.is_empty() && !arg.starts_with('/')).find(|arg| {
        let module = folder.join(arg.trim_start_matches(['.', '/']).replace('.', "/"));
        let path = folder.join(arg);
        // A directory counts only if the argument has a slash, since a plain word such as a model name may match one by
        // chance.
        path.is_file()
            || arg.contains('/') && path.is_dir()
            || [module.with_extension("py"), module.join("__init__.py"), module.join("__main__.py")]
                .iter()
                .any(|file| file.is_file())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deploy_command_needs_code_if_it_names_a_local_file_or_module() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("api")).unwrap();
        std::fs::write(folder.path().join("api/main.py"), "").unwrap();
        for (line, expected) in [
            ("uvicorn api.main:app", Some("api.main")),
            ("python3 './api/main.py'", Some("./api/main.py")),
            ("/bin/sh -c 'vllm serve \"$TIDEGATE_MODEL_DIR\"/api --served-model-name api'", None),
        ] {
            assert_eq!(find_local_path(line, folder.path()), expected, "{line}");
        }
    }
}
