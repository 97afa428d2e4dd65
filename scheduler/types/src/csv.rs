//! Escapes the cells of the CSV that the planner and the command line print.

/// Escapes `text` as a CSV cell. Text that starts with a character that spreadsheets take for a formula is prefixed
/// with an apostrophe.
pub fn cell(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    let text = if is_formula { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', ';', '\t', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_escaped_against_formula_injection() {
        let cells = ["=1+1", " @a,b", "+8 vcpu", "a;=1", "a-b"].map(cell);
        assert_eq!(cells, ["'=1+1", "\"' @a,b\"", "'+8 vcpu", "\"a;=1\"", "a-b"]);
    }
}
