"""Describes the Python package from its source, so that the check needs none of the package's dependencies."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from facts import REQUIRES, Fact

Function = ast.FunctionDef | ast.AsyncFunctionDef


@cache
def parse(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


def resolve(path: Path, name: str) -> Iterator[tuple[Path, ast.stmt]]:
    """Yields the definitions of a module's name, following relative imports. Overloads give several."""
    for node in parse(path).body:
        if isinstance(node, ast.ClassDef | Function) and node.name == name:
            yield path, node
    for inner in ast.walk(parse(path)):
        if isinstance(inner, ast.ImportFrom) and inner.level and inner.module:
            module = path.parents[inner.level - 1].joinpath(*inner.module.split("."))
            for alias in inner.names:
                if (alias.asname or alias.name) == name:
                    yield from resolve(module / "__init__.py" if module.is_dir() else module.with_suffix(".py"), alias.name)


def read_function(function: Function) -> Iterator[str]:
    decorators = {ast.unparse(decorator) for decorator in function.decorator_list}
    if decorators & {"property", "cached_property", "functools.cached_property"}:
        return
    arguments = function.args
    positional = [argument for argument in arguments.posonlyargs + arguments.args if argument.arg not in ("self", "cls")]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults + arguments.kw_defaults
    for index, (argument, default) in enumerate(zip(positional + arguments.kwonlyargs, defaults, strict=True)):
        name = f"argument {index + 1}" if argument in arguments.posonlyargs else argument.arg
        if name.startswith("_"):
            continue
        yield f"accepts {name}"
        if argument in arguments.args:
            yield f"argument {index + 1} is {name}"
        if default is None and "overload" not in decorators:
            yield REQUIRES + name
        elif isinstance(default, ast.Constant) and default.value is not ...:
            yield f"{name} defaults to {default.value!r}"
    yield from (f"accepts {stars}" for stars, rest in (("*", arguments.vararg), ("**", arguments.kwarg)) if rest)


def find_members(path: Path, definition: ast.ClassDef) -> dict[str, list[Function]]:
    """Maps each member of a class to its definitions as a method. An attribute has none."""
    inherited: dict[str, list[Function]] = {}
    for base in definition.bases:
        for base_path, node in resolve(path, ast.unparse(base).split("[")[0]):
            if isinstance(node, ast.ClassDef) and node is not definition:
                inherited = find_members(base_path, node) | inherited
    own: dict[str, list[Function]] = {}
    for node in definition.body:
        if isinstance(node, Function):
            own.setdefault(node.name, []).append(node)
        elif isinstance(node, ast.AnnAssign | ast.Assign):
            own.setdefault(ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0]), [])
    for inner in ast.walk(definition):
        if isinstance(inner, ast.Attribute) and isinstance(inner.ctx, ast.Store) and ast.unparse(inner.value) == "self":
            own.setdefault(inner.attr, [])
    return inherited | own


def read_definition(subject: str, path: Path, node: ast.stmt) -> Iterator[Fact]:
    if isinstance(node, Function):
        yield from (Fact(subject, statement) for statement in read_function(node))
    elif isinstance(node, ast.ClassDef):
        for name, methods in find_members(path, node).items():
            if not name.startswith("_") or (name.endswith("__") and name != "__repr__" and methods):
                yield Fact(subject, f"has {name}")
                for method in methods:
                    yield from read_definition(f"{subject}.{name}", path, method)


def describe(source: Path) -> set[Fact]:
    root, types = source / "python/tidegate/__init__.py", source / "python/tidegate/types.py"
    # The package marks its exports for type checkers with `import Name as Name`.
    names = [node.name for node in ast.walk(parse(root)) if isinstance(node, ast.alias) and node.asname == node.name]
    facts = {Fact("tidegate", f"has {name}") for name in names}
    for name in names:
        for path, node in resolve(root, name):
            facts.update(read_definition(f"tidegate.{name}", path, node))
    # These types are generated from the REST API, whose record has their fields.
    return facts | {Fact("tidegate.types", f"has {node.name}") for node in parse(types).body if isinstance(node, ast.ClassDef)}
