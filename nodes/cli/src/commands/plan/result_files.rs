//! Writes the pool files and quota files of an answer into a folder, for `tidegate apply`.

use anyhow::Context;
use serde_json::Value;
use std::path::Path;
use tidegate_commands::capacity::pool::to_pool_spec;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::note;
use tidegate_planner::question::Answer;

/// Checks that there is exactly one question and that `folder` is empty or does not exist, so that the command fails
/// before the search instead of after it.
pub(super) fn check(folder: &Path, questions: usize) -> Result<(), CliError> {
    let refuse = |what: &str| Err(CliError::Usage(format!("--out {}: {what}", folder.display())));
    if questions != 1 {
        return refuse("it takes the answer to one question; ask one, such as \"what should we buy\"");
    }
    // Require an empty directory, or files from an earlier plan would be applied together with the new ones.
    if folder.exists() && !folder.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        return refuse("this is no empty directory; name a new one");
    }
    Ok(())
}

pub(super) fn write(folder: &Path, result: &Answer, global: &GlobalOptions) -> Result<(), CliError> {
    let Some(best) = result.best.as_ref().filter(|best| !best.files.is_empty()) else {
        note(format_args!(
            "nothing was written to {}: the answer changes no pool and no quota",
            folder.display()
        ));
        return Ok(());
    };
    std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    for file in &best.files {
        let mut content = Value::Null;
        // Start from the existing pool's settings, because a pool file replaces all of them, including those that the
        // plan does not cover.
        if let Some(like) = &file.like {
            content = serde_json::to_value(to_pool_spec(&global.client()?.pool(like)?)?)
                .map_err(anyhow::Error::from)?;
        }
        overlay(&mut content, &file.content);
        let text = serde_saphyr::to_string(&content).map_err(anyhow::Error::from)?;
        let path = folder.join(&file.name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    note(format_args!(
        "the files are in {}; `tidegate apply {}` applies them",
        folder.display(),
        tidegate_types::action::quoted_path(folder)
    ));
    Ok(())
}

/// Merges `changes` into `content` recursively. Keys that `changes` does not contain keep their values.
fn overlay(content: &mut Value, changes: &Value) {
    match (content, changes) {
        (Value::Object(content), Value::Object(changes)) => {
            for (key, change) in changes {
                overlay(content.entry(key).or_insert(Value::Null), change);
            }
        }
        (content, changes) => *content = changes.clone(),
    }
}
