//! Shrinks the text of a failing case until no single simplification keeps the failure.

/// The values to which a count is lowered.
const SIMPLE_COUNTS: [u64; 4] = [0, 1, 2, 3];
/// The values to which a duration is lowered. Events are a second apart, so shorter ones would make a case a race.
const SIMPLE_DURATIONS: [u64; 4] = [50, 300, 600, 3600];

type CaseLines = Vec<Vec<String>>;

/// Returns the simplest variant of `text` for which `fails` holds. `fails` must reject a text that is not a valid case.
pub(crate) fn shrink(text: &str, fails: impl Fn(&str) -> bool) -> String {
    let mut lines: CaseLines =
        text.lines().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect();
    while let Some(simpler) = list_simplifications(&lines).into_iter().find(|simpler| fails(&join(simpler))) {
        lines = simpler;
    }
    join(&lines)
}

fn join(lines: &CaseLines) -> String {
    lines.iter().map(|words| words.join(" ") + "\n").collect()
}

/// Lists the variants that lack a line, that lack a word, or that have a lower number, in that order.
fn list_simplifications(lines: &CaseLines) -> Vec<CaseLines> {
    let mut variants: Vec<CaseLines> = (0..lines.len()).rev().map(|line| drop_line(lines, line)).collect();
    let words =
        || lines.iter().enumerate().flat_map(|(line, words)| (1..words.len()).map(move |word| (line, word)));
    for (line, word) in words() {
        variants.push(lines.clone());
        variants.last_mut().into_iter().for_each(|variant| drop(variant[line].remove(word)));
    }
    for (line, word) in words() {
        let Some((key, number)) = split_number(&lines[line][word]) else { continue };
        let simple = if number < SIMPLE_DURATIONS[0] { SIMPLE_COUNTS } else { SIMPLE_DURATIONS };
        for lower in simple.into_iter().filter(|lower| *lower < number) {
            let mut variant = lines.clone();
            variant[line][word] = format!("{key}={lower}");
            variants.push(variant);
        }
    }
    // A node and the runs that fill it can often shrink only together.
    let mut smaller = lines.clone();
    smaller.iter_mut().flatten().for_each(|word| lower_above(word, "gpus", 1));
    variants.extend((smaller != *lines).then_some(smaller));
    variants
}

/// Drops a line together with what depends on it: the events of a run, and the nodes of a pool.
fn drop_line(lines: &CaseLines, line: usize) -> CaseLines {
    let is_node = |words: &&Vec<String>| words.first().is_some_and(|verb| verb == "node");
    let mut rest = lines.clone();
    match rest.remove(line).as_slice() {
        [verb, name, ..] if verb == "submit" => rest.retain(|words| words.get(1) != Some(name)),
        [verb, ..] if verb == "node" || verb == "pool" => {
            let first = lines[..line].iter().filter(is_node).count() as u64 + 1;
            let own_nodes = if verb == "pool" { rest[line..].iter().take_while(is_node).count() } else { 0 };
            rest.drain(line..line + own_nodes);
            for _ in 0..own_nodes.max(1) {
                rest.iter_mut().flatten().for_each(|word| lower_above(word, "node", first));
            }
        }
        _ => {}
    }
    rest
}

fn split_number(word: &str) -> Option<(&str, u64)> {
    let (key, value) = word.split_once('=')?;
    Some((key, value.parse().ok()?))
}

/// Subtracts one from the value of `word` if it has the key `key` and its value is above `floor`.
fn lower_above(word: &mut String, key: &str, floor: u64) {
    if let Some((_, number)) = split_number(word).filter(|(found, number)| *found == key && *number > floor) {
        *word = format!("{key}={}", number - 1);
    }
}

#[test]
fn shrinking_drops_lines_and_words_and_lowers_numbers() {
    let text =
        "pool\nnode gpus=4\nnode gpus=2\nsubmit x gpus=3 protected\nsave x\ndrain node=2\nsubmit y time=700";
    let fails = |text: &str| {
        crate::case::ExploredCase::parse(text).is_ok() && text.contains("protected") && text.contains("drain")
    };
    assert_eq!(shrink(text, fails), "pool\nnode gpus=1\nsubmit x protected\ndrain node=1\n");
}
