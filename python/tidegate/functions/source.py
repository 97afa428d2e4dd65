"""Reads from the text of a module or script what it binds and changes. Nothing is executed."""

import ast
import functools
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from types import ModuleType
from typing import Any

#: The names in `a.b[0].c`. `ANY` stands for a name that is only known at run time.
Chain = tuple[str, ...]
ANY = "*"
#: In place of the name of a function, for the code that an import executes.
AT_IMPORT = ""

_MUTATORS = set("add append appendleft clear discard extend insert pop popitem remove reverse setdefault sort update".split())


def _read_chain(node: ast.AST) -> Chain:
    match node:
        case ast.Name(name):
            return (name,)
        case ast.Attribute(value, name) if chain := _read_chain(value):
            return (*chain, ANY if name == "__dict__" else name)
        case ast.Subscript(value):
            return _read_chain(value)
        case ast.Call(ast.Name("globals" | "locals" | "vars"), arguments):
            return (*(_read_chain(arguments[0]) if arguments else ()), ANY)
    return ()


class Source(ast.NodeVisitor):
    """The facts of one text. In a module, `if __name__ == "__main__":` does not count."""

    def __init__(self, text: str | bytes, is_script: bool) -> None:
        self._is_script = is_script
        self._function = AT_IMPORT
        self._parameters = set[str]()
        self._globals = set[str]()
        self._classes: Chain = ()
        #: How often an import binds each name, or each attribute of a class.
        self.bindings = Counter[Chain]()
        self.imported = set[str]()
        self.read_at_import = set[str]()
        #: By function: what it assigns to or mutates, what it passes to a call, and the names that it calls.
        self.writes = defaultdict[str, set[Chain]](set)
        self.passes = defaultdict[str, set[Chain]](set)
        self.calls = defaultdict[str, set[str]](set)
        #: The writes whose value is more than an argument of their function.
        self.computes = defaultdict[str, set[Chain]](set)
        #: The names that are bound once, to a literal.
        self.literals: dict[Chain, object] = {}
        # A text that Python cannot read has no facts, so nothing in it counts as a literal.
        with suppress(SyntaxError, ValueError, RecursionError):
            self.visit(tree := ast.parse(text))
            self._collect_literals(tree.body, ())

    def _collect_literals(self, body: list[ast.stmt], classes: Chain) -> None:
        for statement in body:
            match statement:
                case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                    if self.bindings[(*classes, name)] == 1 and not name.startswith("__"):
                        with suppress(ValueError, TypeError):
                            self.literals[(*classes, name)] = ast.literal_eval(value)
                # A base class or another decorator may replace the attributes.
                case ast.ClassDef(name, [], [], inner, [] | [ast.Name("dataclass") | ast.Attribute(_, "dataclass")]):
                    if self.bindings[(*classes, name)] == 1:
                        self._collect_literals(inner, (*classes, name))

    def _write(self, chain: Chain, values: Iterable[ast.AST | None] = (None,)) -> None:
        if chain:
            self.writes[self._function].add(chain)
            if not all(value and _read_chain(value)[:1] and _read_chain(value)[0] in self._parameters for value in values):
                self.computes[self._function].add(chain)

    def _bind(self, name: str, value: ast.AST | None = None) -> None:
        if self._function == AT_IMPORT:
            self.bindings[(*self._classes, name)] += 1
        elif name in self._globals:
            self._write((name,), [value])
        else:
            self._parameters.discard(name)

    def visit_Assign(self, node: ast.Assign) -> None:
        self.visit(node.value)
        for target in node.targets:
            if isinstance(target, ast.Name):
                self._bind(target.id, node.value)
            elif isinstance(target, ast.Attribute | ast.Subscript):
                self._write(_read_chain(target), [node.value])
            else:
                self.visit(target)

    def visit_Name(self, node: ast.Name) -> None:
        if not isinstance(node.ctx, ast.Load):
            self._bind(node.id)
        elif self._function == AT_IMPORT:
            self.read_at_import.add(node.id)

    def visit_Attribute(self, node: ast.Attribute | ast.Subscript) -> None:
        if not isinstance(node.ctx, ast.Load):
            self._write(_read_chain(node))
        elif self._function == AT_IMPORT and isinstance(node, ast.Attribute):
            self.read_at_import.add(node.attr)
        self.generic_visit(node)

    def visit_Subscript(self, node: ast.Subscript) -> None:
        self.visit_Attribute(node)

    def visit_Call(self, node: ast.Call) -> None:
        values = [*node.args, *(keyword.value for keyword in node.keywords)]
        match node.func, node.args:
            case ast.Name("setattr" | "delattr"), [holder, name, *rest]:
                known = name.value if isinstance(name, ast.Constant) and isinstance(name.value, str) else ANY
                self._write((*_read_chain(holder), known), rest or [None])
            case ast.Name("exec"), _:
                self._write((ANY,))
            case ast.Attribute(holder, method), _ if method in _MUTATORS:
                self._write(_read_chain(holder), values or [None])
        self.calls[self._function].update(_read_chain(node.func)[-1:])
        self.passes[self._function].update(filter(None, map(_read_chain, values)))
        self.generic_visit(node)

    def visit_alias(self, node: ast.alias) -> None:
        if node.name == ANY:
            self._write((ANY,))
        self._bind(name := node.asname or node.name.partition(".")[0])
        if self._function == AT_IMPORT:
            self.imported.add(name)
            self.read_at_import.add(node.name)

    def visit_Global(self, node: ast.Global) -> None:
        self._globals.update(node.names)

    def visit_If(self, node: ast.If) -> None:
        match node.test:
            case ast.Compare(ast.Name("__name__"), [ast.Eq()], [ast.Constant("__main__")]) if not self._is_script:
                for statement in node.orelse:
                    self.visit(statement)
            case _:
                self.generic_visit(node)

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        self._bind(node.name)
        self.calls[self._function].update(name for decorator in node.decorator_list for name in _read_chain(decorator)[-1:])
        self._classes = (*self._classes, node.name)
        self.generic_visit(node)
        self._classes = self._classes[:-1]

    def visit_FunctionDef(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> None:
        self._bind(node.name)
        self.calls[self._function].update(name for decorator in node.decorator_list for name in _read_chain(decorator)[-1:])
        for part in (*node.decorator_list, node.args):
            self.visit(part)
        outer = self._function, self._parameters, self._globals
        # A constructor is called by the name of its class, and an inner function counts as part of the outer one.
        is_constructor = bool(self._classes) and node.name in ("__init__", "__post_init__")
        self._function = self._function or (self._classes[-1] if is_constructor else node.name)
        self._parameters = {item.arg for item in ast.walk(node.args) if isinstance(item, ast.arg)} - {"self", "cls"}
        self._globals = set()
        for statement in node.body:
            self.visit(statement)
        self._function, self._parameters, self._globals = outer

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> None:
        self.visit_FunctionDef(node)

    def list_own_state(self) -> set[Chain]:
        """What the module's functions change by themselves. A setter that only others call stores their values."""
        called = set[str]().union(*self.calls.values())
        functions = (name for name in self.writes if name != AT_IMPORT)
        found = ((name, (self.writes if name in called else self.computes).get(name, set())) for name in functions)
        # What a constructor stores in its object is no later change.
        return {chain for name, chains in found for chain in chains if chain[0] != "self" or not self._is_class(name)}

    def _is_class(self, name: str) -> bool:
        return any(chain[-2:] in ((name, "__init__"), (name, "__post_init__")) for chain in self.bindings)


@functools.lru_cache(maxsize=4096)
def parse(text: str | bytes, is_script: bool = False) -> Source:
    return Source(text, is_script)


def read_source(module: ModuleType, is_script: bool = False) -> Source:
    file = str(vars(module).get("__file__"))
    with suppress(OSError):
        if is_script or file.endswith(".py"):
            with open(file, "rb") as opened:
                return parse(opened.read(), is_script)
    return parse("")


def find_called(sources: Iterable[Source]) -> set[str]:
    """The names of the functions that the execution of these texts may call, and `AT_IMPORT`."""
    calls = [source.calls for source in sources]
    called = {AT_IMPORT}
    while more := {callee for found in calls for name in called & found.keys() for callee in found[name]} - called:
        called |= more
    return called


class Targets:
    """The variables of modules to which some chains lead."""

    def __init__(self) -> None:
        self._names = set[tuple[object, str]]()
        self._objects: dict[int, object] = {}

    def add(self, variables: Mapping[str, Any], chains: Iterable[Chain], only_objects: bool = False) -> None:
        """With `only_objects`, the variables cannot be assigned to, as when their values are passed to a function."""
        for chain in chains:
            holder = variables
            for name in (*chain, ANY):
                # A function may have imported the module.
                value = holder.get(name, sys.modules.get(name) if holder is variables else None)
                if type(value) is not ModuleType:
                    if not only_objects or name == ANY:
                        self._names.add((holder.get("__name__"), name))
                    if not issubclass(type(value), str | bytes | int | float | tuple | None):
                        self._objects[id(value)] = value
                    break
                holder = vars(value)

    def has(self, module: ModuleType, name: str) -> bool:
        """Whether a chain leads to the variable, or to its value by another name."""
        return self.has_name(module, name) or id(vars(module).get(name)) in self._objects

    def has_name(self, module: ModuleType, name: str) -> bool:
        return (module.__name__, name) in self._names
