//! The keys of a server's file, from the structs that it is read into. A field's comment is its text in the manual.

use crate::tree;

struct SettingField<'a> {
    name: &'a str,
    of_type: &'a str,
    comment: String,
}

/// Empty if there is no such struct.
fn fields<'a>(source: &'a str, name: &str) -> Vec<SettingField<'a>> {
    let body = source.split(&format!("struct {name} {{\n")).nth(1).unwrap_or_default();
    let mut fields = Vec::new();
    let mut comment = Vec::new();
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if let Some((name, of_type)) = line.split_once(": ") {
            let name = name.rsplit(' ').next().unwrap();
            let comment = std::mem::take(&mut comment).join(" ");
            fields.push(SettingField { name, of_type, comment });
        }
    }
    fields
}

fn rows(source: &str, above: &str, field: &SettingField<'_>) -> String {
    let inner =
        fields(source, field.of_type.trim_end_matches([',', '>']).rsplit([' ', '<', ':']).next().unwrap());
    let each = match field.of_type.split('<').next() {
        Some("BTreeMap") => ".NAME",
        Some("Vec") => "[]",
        _ => "",
    };
    let key = format!("{above}{}{each}", field.name);
    assert!(!inner.is_empty() || !field.comment.is_empty(), "the setting {key} needs a doc comment");
    let (meaning, default) = field.comment.split_once(" Default: ").unwrap_or((&field.comment, ""));
    let own = (!meaning.is_empty())
        .then(|| format!("| `{key}` | {} | {meaning} |\n", default.trim_end_matches('.')));
    own.into_iter().chain(inner.iter().map(|field| rows(source, &format!("{key}."), field))).collect()
}

pub(super) fn with_tables(written: &str) -> String {
    const HEAD: &str = "| key | default | meaning |\n|---|---|---|\n";
    let folders = [
        "nodes/control/server/src",
        "nodes/control/cloud/src",
        "nodes/control/oidc/src",
        "nodes/control/admission/src/data",
        "nodes/control/controller/src/webhooks",
    ];
    let files = tree::files(".rs")
        .into_iter()
        .filter(|file| folders.iter().any(|folder| file.path.starts_with(folder)));
    let source: String = files.map(|file| file.text).collect();
    let mut page = format!("{written}\n{HEAD}");
    let server = fields(&source, "ServerConfig");
    let mut tables = String::new();
    for field in &server {
        let rows = rows(&source, "", field);
        if rows.lines().count() == 1 {
            page += &rows;
        } else {
            tables += &format!("\n## `{}`\n\n{HEAD}{rows}", field.name);
        }
    }
    page += &format!(
        "{tables}\n## A controller\n\n`controller.toml` has the same keys, but these in place of the table `http`:\n\n{HEAD}"
    );
    for field in fields(&source, "ControllerFile") {
        if field.name == "http" || server.iter().all(|shared| shared.name != field.name) {
            page += &rows(&source, "", &field);
        }
    }
    page
}
