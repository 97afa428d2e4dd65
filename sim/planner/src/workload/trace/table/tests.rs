use super::*;

fn rows(text: &str) -> Result<Vec<String>, TraceError> {
    let known = |header: &Header| header.has(&["user"]) && header.has(&["runtime"]);
    let mut table = Table::open(Lines::new(text.as_bytes()), &known)?;
    let mut row = Row::new();
    let mut found = Vec::new();
    while table.next(&mut row)? {
        let value = |name| table.read_cell(&row, table.header().find(&[name]).unwrap());
        found.push(format!("{} {} {}", row.line, value("user")?.text, value("runtime")?.text));
    }
    Ok(found)
}

#[test]
fn any_separator_and_header_spelling_is_accepted() {
    for text in [
        "user,run_time\nann,5\n\nbob,6\n",
        "run_time,x,user\n5,,ann\n,,\n6,,bob",
        "User;Run Time\nann;5\n  \nbob;6\n",
        "\"USER\"\t\"RunTime\"\n\"ann\"\t\"5\"\n\t\nbob\t6\n",
        "user|run-time|\nann|5|\n\nbob|6|\n",
        "user , run_time\nann , 5\n,\nbob , 6\n",
    ] {
        assert_eq!(rows(text).unwrap(), ["2 ann 5", "4 bob 6"], "{text}");
    }
}

#[test]
fn title_lines_above_the_header_are_skipped() {
    assert_eq!(rows("sep=;\nJobs of May;\n\nuser;run_time\nann;5\n").unwrap(), ["5 ann 5"]);
}

#[test]
fn aligned_columns_are_split_at_the_dashed_header_line() {
    let text =
        "     User    RunTime\n--------- ----------\n      ann          5\n  b c,d|e          6\n    short\n";
    assert_eq!(rows(text).unwrap(), ["3 ann 5", "4 b c,d|e 6", "5 short "]);
}

#[test]
fn quoted_values_keep_separators_and_line_breaks() {
    let found = rows("user,run_time\n\"a,\"\"b\"\"\nc\",5\nbob,6\n").unwrap();
    assert_eq!(found, ["2 a,\"b\"\nc 5", "4 bob 6"]);
    let error = rows("user,run_time\nann,5\n\"bob,6\n").unwrap_err();
    assert_eq!(
        error.to_string(),
        "line 3: a value begins with a quote that never ends; add the second quote"
    );
}
