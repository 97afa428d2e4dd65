"""Describes the command line. The completion script has all commands and flags, and the man pages have the defaults."""

import re
from collections.abc import Iterator
from pathlib import Path

from facts import REQUIRES, Fact
from sandbox import ReleaseError, Sandbox, open_sandbox


def read_completions(script: str) -> Iterator[Fact]:
    names = {"tidegate": "tidegate"}
    edges = re.findall(r'^ +(tidegate\w*),([\w-]+)\)\n +cmd="(\w+)"', script, re.MULTILINE)
    for parent, word, child in sorted(edges, key=lambda edge: len(edge[0])):
        names.setdefault(child, f"{names[parent]} {word}")
        yield Fact(f"{names[parent]} {word}", "exists")
    blocks = dict(re.findall(r"^ {8}(tidegate\w*)\)\n(.*?)^ {12};;", script, re.MULTILINE | re.DOTALL))
    for key, block in blocks.items():
        for flag in re.findall(r'(?<=[" ])-[\w-]+', block.splitlines()[0]):
            yield Fact(names[key], f"accepts {flag}")
        for flag, values in re.findall(r'(--[\w-]+)\)\n +COMPREPLY=\(\$\(compgen -W "([^"]*)"', block):
            yield from (Fact(names[key], f"{flag} may be {value}") for value in values.split())


def read_man_page(page: str) -> Iterator[Fact]:
    text = re.sub(r"\\f[BIR]|\\\(ga|\\&", "", page).replace("\\-", "-")
    synopsis = re.search(r"^\.SH SYNOPSIS\n(tidegate(?: [a-z][\w-]*)*)(.*)", text, re.MULTILINE)
    if not synopsis:
        raise ReleaseError(f"a man page has no synopsis:\n{page[:400]}")
    command, usage = synopsis.groups()
    while (shorter := re.sub(r"\[[^][]*\]", "", usage)) != usage:
        usage = shorter
    required = re.findall(r"(--[\w-]+ )?<[^>]*>", usage)
    yield from (Fact(command, REQUIRES + flag.strip()) for flag in required if flag)
    yield from (Fact(command, f"{REQUIRES}argument {index + 1}") for index in range(required.count("")))
    for heading, description in re.findall(r"^\.TP\n(.*)\n((?:(?!\.TP|\.SH).*\n)*)", text, re.MULTILINE):
        default = re.search(r"\[default: ([^]]*)\]", heading + description)
        if default:
            flag = re.search(r"--[\w-]+", heading)
            # A default that is described in words may be reworded, so only its numbers count.
            values = re.findall(r"\d[\w.:]*", default[1]) if " " in default[1] else [default[1]]
            yield from (Fact(command, f"{flag[0] if flag else heading.split()[0]} defaults to {value}") for value in values)


def describe(program: Path) -> set[Fact]:
    with open_sandbox(program) as sandbox:
        facts = set(read_completions(sandbox.run("tidegate", "completions", "bash")))
        sandbox.run("tidegate", "man", "man")
        for page in (sandbox.directory / "man").iterdir():
            facts.update(read_man_page(page.read_text(encoding="utf-8")))
    return facts


def select_public(program: Path, facts: set[Fact]) -> set[Fact]:
    """Leaves out the commands that only the program itself starts, and the repetitions of global options."""
    with open_sandbox(program) as sandbox:
        listed = sandbox.run("tidegate", "help") + sandbox.run("tidegate", "help", "run")
    public = set(re.findall(r"^  ([a-z][\w-]*)  ", listed, re.MULTILINE))
    root = {fact for fact in facts if fact.subject == "tidegate"}
    inherited = {fact.statement for fact in root if not fact.statement.startswith(REQUIRES)}
    return root | {fact for fact in facts - root if fact.subject.split()[1] in public and fact.statement not in inherited}


def is_accepted(sandbox: Sandbox, fact: Fact) -> bool:
    if fact.statement == "exists":
        return sandbox.try_run(*fact.subject.split(), "--help").returncode == 0
    if not fact.statement.startswith("accepts "):
        return False
    # If the flag takes a value, the parser either asks for it or takes the first `--help`.
    result = sandbox.try_run(*fact.subject.split(), fact.statement.split()[1], "--help", "--help")
    return result.returncode == 0 or "a value is required" in result.stderr


def find_hidden_aliases(program: Path, missing: set[Fact]) -> set[Fact]:
    """Returns the commands and flags that the parser still accepts, although completions no longer offer them."""
    with open_sandbox(program) as sandbox:
        return {fact for fact in missing if is_accepted(sandbox, fact)}
