use super::*;

fn read(text: &str) -> Result<YamlNode, SpecError> {
    parse(&SourceText::new("t.yml", text))
}

fn refused(text: &str) -> SpecError {
    read(text).expect_err(text)
}

fn entry<'a>(node: &'a YamlNode, key: &str) -> &'a YamlEntry {
    let Value::Map(entries) = &node.value else { panic!("not a map: {node:?}") };
    entries.iter().find(|entry| entry.key == key).unwrap_or_else(|| panic!("no {key} in {entries:?}"))
}

#[test]
fn values_have_positions_and_maps_keep_key_order() {
    let text = "b: 1\na:\n  é: [x, 'y']\n";
    let tree = read(text).unwrap();
    let Value::Map(entries) = &tree.value else { panic!("{tree:?}") };
    assert_eq!(entries.iter().map(|e| e.key.as_str()).collect::<Vec<_>>(), ["b", "a"]);
    let list = entry(&entry(&tree, "a").node, "é");
    assert_eq!((list.position.line, list.position.column, list.position.length), (3, 3, 2));
    let Value::List(items) = &list.node.value else { panic!("{list:?}") };
    let position = items[1].position;
    assert_eq!((position.line, position.column), (3, 10));
    assert_eq!(&text[position.offset..position.offset + position.length], "'y'");
}

#[test]
fn quotes_and_tags_decide_the_type() {
    let tree = read("a: '1'\nb: !!str 1\nc: !!int '5'\nd: !!float 5\n").unwrap();
    assert_eq!(entry(&tree, "a").node.value, Value::Text("1".to_owned()));
    assert_eq!(entry(&tree, "b").node.value, Value::Text("1".to_owned()));
    assert_eq!(entry(&tree, "c").node.value, Value::Int(5));
    assert_eq!(entry(&tree, "d").node.value, Value::Float(5.0));
    assert!(matches!(refused("a: !foo x").problem(), SpecProblem::Malformed { .. }));
    assert!(matches!(refused("a: !!int x").problem(), SpecProblem::Malformed { .. }));
    assert!(matches!(refused("a: !!set {x}").problem(), SpecProblem::Malformed { .. }));
}

#[test]
fn explicit_keys_and_earlier_merges_override_merged_keys() {
    let tree = read("x: &x {a: 1, b: 1}\ny: &y {b: 2, c: 2}\nz:\n  <<: [*x, *y]\n  a: 0\n").unwrap();
    let z = &entry(&tree, "z").node;
    assert_eq!(entry(z, "a").node.value, Value::Int(0));
    assert_eq!(entry(z, "b").node.value, Value::Int(1));
    assert_eq!(entry(z, "c").node.value, Value::Int(2));
    assert!(matches!(refused("<<: 1").problem(), SpecProblem::Malformed { .. }));
}

#[test]
fn duplicate_and_non_text_keys_are_refused_at_their_position() {
    let error = refused("a: 1\nb: 2\na: 3\n");
    assert_eq!(error.to_string(), "t.yml:3:1: a: the key is given twice, first on line 1");
    let error = refused("tags:\n  off: x\n");
    assert_eq!(
        error.to_string(),
        "t.yml:2:3: expected text as a key, found the boolean false; quote it: \"off\""
    );
    // The schema decides later whether `on` is a valid key.
    assert!(entry(&read("on: x\n").unwrap(), "on").is_boolean);
    assert!(!entry(&read("\"on\": x\n").unwrap(), "on").is_boolean);
    assert!(refused("? [a]\n: b\n").to_string().contains("found a list"));
}

#[test]
fn alias_bombs_and_deep_nesting_are_refused() {
    let mut laughs = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..10 {
        let inner = vec![format!("*a{}", level - 1); 10].join(", ");
        laughs.push_str(&format!("a{level}: &a{level} [{inner}]\n"));
    }
    assert!(matches!(refused(&laughs).problem(), SpecProblem::TooComplex { .. }));
    let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(500_000), vec!["*a"; 50_000].join(", "));
    assert!(matches!(refused(&long).problem(), SpecProblem::TooComplex { .. }));
    assert!(matches!(refused("a: &a [*a]").problem(), SpecProblem::TooComplex { .. }));
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    assert!(read(&deep).is_err());
    let mut nested = "a: &a0 [x]\n".to_owned();
    for level in 1..70 {
        nested.push_str(&format!("b{level}: &a{level} [*a{}]\n", level - 1));
    }
    assert!(matches!(refused(&nested).problem(), SpecProblem::TooComplex { .. }));
}

#[test]
fn a_map_with_many_keys_is_read() {
    let wide: String = (0..40_000).map(|n| format!("k{n}: x\n")).collect();
    assert!(read(&wide).is_ok());
}

#[test]
fn a_file_holds_exactly_one_document() {
    assert!(matches!(refused("").problem(), SpecProblem::Empty));
    assert!(matches!(refused("# nothing\n").problem(), SpecProblem::Empty));
    assert!(matches!(refused("---\na: 1\n---\nb: 1\n").problem(), SpecProblem::Malformed { .. }));
    assert!(read("---\na: 1\n...\n").is_ok());
}
