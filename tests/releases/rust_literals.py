"""Writes Rust code that builds, by literals, all structs and enum variants that a driver passes to the core."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from sandbox import ReleaseError

# A driver constructs these types, and all types in their fields.
ROOTS = ("Input", "Member", "Limits", "Restored", "Moment")
# A driver only passes these on, or the crate's documentation lets them change.
OPAQUE = {"State", "Loaded", "LeaderView", "PeerMessage", "ControllerCard", "FileSurvey"}
STANDARD = {"String", "Option", "Vec", "Box"}
COLLECTIONS = {"BTreeMap", "BTreeSet"}
# The core re-exports the other modules of tidegate-types under their own names.
REEXPORTED_IN = {"settings::": "command::"}
ITEM = re.compile(r"^((?:#\[.*\]\n)*)pub (struct|enum|type) (\w+)( \{\n(?:.*\n)*?\}|[( ].*;)", re.MULTILINE)


@dataclass
class Item:
    module: str
    kind: str
    name: str
    body: str
    is_exhaustive: bool


def read_items(directory: Path) -> Iterator[Item]:
    root = (directory / "lib.rs").read_text(encoding="utf-8")
    for path in sorted(directory.rglob("*.rs")):
        module = path.relative_to(directory).parts[0].removesuffix(".rs")
        text = re.sub(r"^ *//.*\n", "", path.read_text(encoding="utf-8"), flags=re.MULTILINE)
        # The crate's root exports the types of its private modules, and each module those of its submodules.
        prefix = f"{module}::" if f"pub mod {module};" in root else ""
        prefix = REEXPORTED_IN.get(prefix, prefix)
        for attributes, kind, name, body in ITEM.findall(text):
            body = re.sub(r"#\[(?!non_exhaustive).*?\]", "", " ".join(body.split()))
            yield Item(prefix, kind, name, body.strip(" ;="), "non_exhaustive" not in attributes)
        for name in re.findall(r"^id!\(\s*(?:#\[.*\]\s*)*(\w+)", text, re.MULTILINE):
            yield Item(prefix, "struct", name, "", is_exhaustive=False)


def split_list(text: str) -> list[str]:
    """Splits a list in brackets at its own commas."""
    parts, depth = [""], 0
    for char in text.strip()[1:-1]:
        depth += (char in "<([{") - (char in ">)]}")
        if char == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += char
    return [part.strip() for part in parts if part.strip()]


def list_constructors(item: Item) -> Iterator[tuple[str, str, bool]]:
    """Yields the name and fields of a struct, or those of each variant, and whether other crates can write its literal."""
    if item.kind == "struct":
        is_public = all(field.startswith("pub ") for field in split_list(item.body))
        yield item.name, item.body, item.is_exhaustive and is_public
    else:
        for variant in split_list(item.body):
            if parts := re.fullmatch(r"(#\[non_exhaustive\])? *(\w+) *([({].*)?(?:= .*)?", variant):
                yield f"{item.name}::{parts[2]}", parts[3] or "", not parts[1]
            else:
                raise ReleaseError(f"cannot read the variant `{variant}` of {item.name}")


class Generator:
    def __init__(self, *directories: Path) -> None:
        self.items = [item for directory in directories if directory.exists() for item in read_items(directory)]
        self.literals: dict[str, list[str]] = {"struct": [], "enum": []}
        self.visited: dict[str, Item] = {}

    def visit_type(self, text: str, module: str) -> str:
        """Visits the items in a type, and returns it with aliases expanded."""
        return re.sub(r"(?:\w+::)*\b([A-Z]\w*)", lambda match: self.visit(match[1], module), text)

    def visit(self, name: str, module: str) -> str:
        if name in STANDARD | COLLECTIONS:
            return name
        candidates = sorted((item for item in self.items if item.name == name), key=lambda item: item.module != module)
        if not candidates:
            raise ReleaseError(f"cannot find the type {name}, which `{module}` uses; add it to STANDARD or OPAQUE")
        item = candidates[0]
        if item.kind == "type":
            return self.visit_type(item.body, item.module)
        if name not in self.visited:
            self.visited[name] = item
            for constructor, fields, is_open in list_constructors(item):
                if not OPAQUE & set(re.findall(r"\w+", fields)):
                    arguments = self.build_arguments(item, fields)
                    if is_open:
                        self.literals[item.kind].append(f"const _: fn() -> {name} = || {constructor}{arguments};\n")
        return name

    def build_arguments(self, item: Item, fields: str) -> str:
        arguments = []
        for field in split_list(fields):
            if item.kind == "enum" or field.startswith("pub "):
                name, separator, kind = field.removeprefix("pub ").rpartition(": ")
                arguments.append(f"{name}{separator}any::<{self.visit_type(kind, item.module)}>()")
        return fields[:1] + ", ".join(arguments) + fields[-1:]

    def render(self, kind: str, commit: str) -> str:
        code = "".join(sorted(self.literals[kind]))
        used = set(re.findall(r"(?<![\w:])[A-Z]\w*", code))
        paths = [f"std::collections::{name}" for name in sorted(used & COLLECTIONS)]
        for module in sorted({item.module for item in self.visited.values()}):
            names = sorted(name for name in used & self.visited.keys() if self.visited[name].module == module)
            paths += [f"tidegate_scheduler::{module}{{{', '.join(names)}}}"] if names else []
        imports = "".join(f"use {path};\n" for path in [*paths, "super::any"])
        return (
            f"//! The {kind}s that a driver of release {commit} constructs. This file is generated and final.\n\n{imports}\n{code}"
        )


def record(source: Path, commit: str, paths: dict[str, Path]) -> None:
    generator = Generator(source / "scheduler/src", source / "scheduler/types/src")
    for name in ROOTS:
        generator.visit(name, "")
    for kind, path in paths.items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(generator.render(kind, commit))
        subprocess.run(["rustfmt", "--edition", "2024", path], check=True)
