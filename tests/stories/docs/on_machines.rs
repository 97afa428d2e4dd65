//! A page about several machines: each block runs on the machines that the line above it names, as in `<!-- on c1 w1 -->`.
//!
//! The machines have the addresses 10.77.0.1, 10.77.0.2 and so on, in the order in which the page first names them. At first
//! each has nothing of Tidegate but its package in `/root`, where all commands run. A reader copies some lines from what
//! earlier commands have printed: see [`COPIED`].

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, bail, ensure};
use tidegate_tests::{
    CommandResult, TestHome,
    hosts::{TestMachine, TestMachines},
    tidegate_binary,
};

/// Words that stand for printed ones. A command with one of them is a line to paste: the last one that was printed in this form.
const COPIED: [&str; 2] = ["TOKEN", "FINGERPRINT"];

/// Names the command that fails. The lines of a block keep their numbers.
const PRELUDE: &str =
    r#"set -Eeo pipefail; exec 2>&1; trap 'echo "line $LINENO fails: $BASH_COMMAND"' ERR; cd /root;"#;

struct ManualBlock<'a> {
    /// The line number of its first line.
    line: usize,
    kind: &'a str,
    machines: Vec<&'a str>,
    text: String,
}

/// The blocks of commands and files that are not left out.
fn blocks(page: &str) -> Result<Vec<ManualBlock<'_>>> {
    let lines: Vec<&str> = page.lines().collect();
    let mut found = Vec::new();
    let mut at = 1;
    while at < lines.len() {
        let Some(kind) = lines[at].strip_prefix("```") else {
            at += 1;
            continue;
        };
        let length = lines[at + 1..].iter().take_while(|line| !line.starts_with("```")).count();
        let above = lines[at - 1];
        let text = lines[at + 1..=at + length].join("\n");
        if matches!(kind, "sh" | "toml" | "yaml") && !above.starts_with("<!-- not run: ") {
            let machines = above.strip_prefix("<!-- on ").and_then(|rest| rest.strip_suffix(" -->"));
            let machines = machines.with_context(|| {
                format!("line {}: the line above must be `<!-- on MACHINE... -->`", at + 1)
            })?;
            found.push(ManualBlock { line: at + 2, kind, machines: machines.split(' ').collect(), text });
        }
        at += length + 2;
    }
    Ok(found)
}

/// Runs all blocks of a page in their order, and returns what they printed.
pub(super) fn run(test: &str, page: &str) -> Result<Option<String>> {
    let blocks = blocks(page)?;
    let mut names: Vec<&str> = Vec::new();
    for name in blocks.iter().flat_map(|block| &block.machines) {
        if !names.contains(name) {
            names.push(name);
        }
    }
    let Some(machines) = TestMachines::empty(test, &names)? else { return Ok(None) };
    let package = package(&machines)?;
    for machine in machines.all() {
        machine.run(&format!("cp /shared/{package} /root"))?;
    }
    let mut output = String::new();
    for block in blocks {
        // Lines from earlier output are substituted once, so that all machines of the block run the same text.
        let text = with_copied_lines(&block.text, &output)?;
        for name in &block.machines {
            let printed = run_block(&block, &text, machines.get(name)?)
                .with_context(|| format!("the block in line {} on {name}", block.line))?;
            output.push_str(&printed);
        }
    }
    machines.finish();
    Ok(Some(output))
}

/// Puts printed lines in the places where a reader would.
fn with_copied_lines(text: &str, output: &str) -> Result<String> {
    let paste = |line: &str| {
        let args: Vec<&str> = line.split_whitespace().collect();
        if !args.iter().any(|arg| COPIED.contains(arg)) {
            return Ok(line.to_owned());
        }
        let fits = |printed: &&str| {
            let printed: Vec<&str> = printed.split_whitespace().collect();
            printed.len() == args.len()
                && args.iter().zip(printed).all(|(arg, printed)| *arg == printed || COPIED.contains(arg))
        };
        output
            .lines()
            .rfind(fits)
            .map(str::to_owned)
            .with_context(|| format!("no command has printed `{line}`"))
    };
    Ok(text.lines().map(paste).collect::<Result<Vec<_>>>()?.join("\n"))
}

fn run_block(block: &ManualBlock<'_>, text: &str, machine: &TestMachine) -> Result<String> {
    if block.kind != "sh" {
        let path = text.lines().next().and_then(|first| first.strip_prefix("# "));
        let path = path.context("the first line of a file must be a comment with its path")?;
        let write = format!("mkdir -p $(dirname {path}); cat > {path} <<'```'\n{text}\n```");
        return machine.run(&format!("cd /root; {write}"));
    }
    let ended = machine.output(&format!("{PRELUDE}{}{text}", "\n".repeat(block.line - 1)))?;
    let printed = String::from_utf8_lossy(&ended.stdout).into_owned();
    ensure!(ended.status.success(), "{printed}");
    Ok(printed)
}

/// Makes the Debian package in the folder that all machines share, and returns its name.
fn package(machines: &TestMachines) -> Result<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the tests are in the repository")?;
    let home = TestHome::new()?;
    let mut pack: Command = home.command(&root.join("packaging/deb.sh"));
    // Compression is disabled, because it would take most of the test's time.
    pack.env("DPKG_DEB_COMPRESSOR_TYPE", "none").arg(tidegate_binary()?).arg(machines.shared());
    CommandResult::run(&mut pack)?.succeeded()?;
    for entry in fs::read_dir(machines.shared())? {
        let name = entry?.file_name().display().to_string();
        if name.ends_with(".deb") {
            return Ok(name);
        }
    }
    bail!("packaging/deb.sh has made no package")
}

#[test]
fn code_blocks_are_assigned_to_the_machines_that_they_name() -> Result<()> {
    let page = "# Title\n\n<!-- on a b -->\n```sh\none\ntwo\n```\n\n```output\nx\n```\n<!-- not run: why -->\n```sh\nthree\n```\n";
    let found = blocks(page)?;
    let [block] = found.as_slice() else { panic!("{} blocks", found.len()) };
    assert_eq!((block.line, block.kind, block.text.as_str()), (5, "sh", "one\ntwo"));
    assert_eq!(block.machines, ["a", "b"]);
    assert!(blocks("# Title\n\n```sh\none\n```\n").is_err(), "no machine is named");
    Ok(())
}

#[test]
fn placeholder_lines_are_replaced_by_the_last_matching_output_line() -> Result<()> {
    let output = "worker join old\n  worker join new\ncontroller join other\n";
    assert_eq!(
        with_copied_lines("worker join TOKEN\necho A_TOKEN", output)?,
        "  worker join new\necho A_TOKEN"
    );
    assert!(with_copied_lines("worker join TOKEN --install", output).is_err(), "it was not printed");
    Ok(())
}
