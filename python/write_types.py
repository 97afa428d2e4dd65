"""Writes `tidegate/types.py` from the OpenAPI document of the program; `make python-types` runs it."""

import json
import keyword
from pathlib import Path
from typing import Any

import tidegate

#: The schemas that the client names. Those that they refer to come with them.
ROOTS = """ElementView Explanation KeepAnswer NodeView OutputView PoolView Preview Problem RunChange RunDetails RunStatus
RunSummary StatusView Touched UserView AssetView TrackedRun ScheduleStatus EndpointStatus TrialView""".split()
ROOTS += ["DataCopied", "DataEntry", "DataLineage", "PoolShareView", "GpuView", "SaveView"]

HEAD = '''"""The bodies of the REST API, which `/openapi.json` describes. `make python-types` writes this file."""

from typing import Any, Literal

from typing_extensions import NotRequired, TypedDict'''

PLAIN = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"}


def definitions(document: Any) -> dict[str, str]:
    """The source of each type, after that of the types that it uses."""
    written: dict[str, str] = {}

    def named(name: str) -> str:
        if name not in written:
            schema = document["components"]["schemas"][name]
            parts = schema.get("allOf", [schema])
            if "allOf" in schema or "properties" in schema:
                bases = ", ".join(annotation(part) for part in parts if "$ref" in part) or "TypedDict"
                written[name] = "\n    ".join([f"class {name}({bases}):", *(line for part in parts for line in fields(part))])
            else:
                written[name] = f"{name} = {annotation(schema)}"
        return name

    def fields(schema: Any) -> list[str]:
        # A class cannot have keys such as `$schema`.
        kinds = {
            key: annotation(of)
            for key, of in schema.get("properties", {}).items()
            if key.isidentifier() and not keyword.iskeyword(key)
        }
        return [
            f"{key}: {kind}" if key in schema.get("required", []) else f"{key}: NotRequired[{kind}]" for key, kind in kinds.items()
        ]

    def annotation(schema: Any) -> str:
        kind = schema.get("type")
        if "$ref" in schema:
            return named(schema["$ref"].rpartition("/")[2])
        if "enum" in schema:
            return f"Literal{json.dumps(schema['enum'])}"
        if "oneOf" in schema or isinstance(kind, list):
            choices = map(annotation, schema.get("oneOf") or [{**schema, "type": one} for one in kind])
            return " | ".join(sorted(choices, key=lambda choice: choice == "None"))
        if kind == "array":
            return f"list[{annotation(schema.get('items') or {})}]"
        if kind == "object":
            values = schema.get("additionalProperties")
            return f"dict[str, {annotation(values) if isinstance(values, dict) else 'Any'}]"
        return PLAIN.get(kind, "Any")

    for root in ROOTS:
        named(root)
    return written


if __name__ == "__main__":
    with tidegate.up() as server:
        types = definitions(server.request("GET", "/openapi.json"))
    Path(__file__).with_name("tidegate").joinpath("types.py").write_text("\n\n".join([HEAD, *types.values()]))
