"""Describes the REST API from the OpenAPI document that a server publishes."""

import json
import re
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from facts import REQUIRES, Fact
from sandbox import TIMEOUT_SECONDS, open_sandbox

Json = dict[str, Any]


def find_schemas(document: Json, part: str) -> set[str]:
    """Returns the names of all schemas that this part of any operation leads to."""
    found: set[str] = set()
    pending = [operation.get(part) for operations in document["paths"].values() for operation in operations.values()]
    while pending:
        names = set(re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(pending.pop()))) - found
        found |= names
        pending += [document["components"]["schemas"][name] for name in names]
    return found


def read_schema(schema: Json, place: str, *, is_sent: bool, is_received: bool) -> Iterator[str]:
    def descend(inner: Json, suffix: str = "") -> Iterator[str]:
        return read_schema(inner, place + suffix, is_sent=is_sent, is_received=is_received)

    types = schema.get("type", [])
    kinds = [types] if isinstance(types, str) else [*types]
    kinds += [schema["$ref"].rsplit("/", 1)[1]] if "$ref" in schema else []
    kinds += [json.dumps(value) for value in schema.get("enum", [])]
    yield from (f"{place} may be {kind}" for kind in kinds if kind != "null" or is_sent)
    if "default" in schema:
        yield f"{place} defaults to {json.dumps(schema['default'])}"
    for name in schema.get("required", []):
        if is_sent:
            yield f"{REQUIRES}{place}.{name}"
        if is_received:
            yield f"{place}.{name} is always present"
    for name, inner in schema.get("properties", {}).items():
        yield from list(descend(inner, f".{name}")) or [f"{place}.{name} may be anything"]
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            yield from descend(schema[key], "[]")
    for inner in schema.get("allOf", []):
        yield from descend(inner)
    for inner in schema.get("oneOf", []) + schema.get("anyOf", []):
        # A new alternative has requirements of its own, which bind no existing caller.
        yield from (statement for statement in descend(inner) if not statement.startswith(REQUIRES))


def read_operation(operation: Json) -> Iterator[str]:
    yield f"is named {operation['operationId']}"
    # Generated clients take parameters by position, so a new one must come last.
    for index, parameter in enumerate(operation.get("parameters", [])):
        yield f"parameter {index + 1} is {parameter['name']} in {parameter['in']}"
        yield from read_schema(parameter.get("schema", {}), parameter["name"], is_sent=True, is_received=False)
        if parameter.get("required"):
            yield REQUIRES + parameter["name"]
    body = operation.get("requestBody", {})
    if body.get("required"):
        yield REQUIRES + "a body"
    for media, content in body.get("content", {}).items():
        yield f"accepts {media}"
        yield from read_schema(content.get("schema", {}), "body", is_sent=True, is_received=False)
    for status, response in operation["responses"].items():
        if status.startswith("2"):
            yield f"answers {status}"
            for content in response.get("content", {}).values():
                yield from read_schema(content.get("schema", {}), status, is_sent=False, is_received=True)


def read_document(document: Json) -> Iterator[Fact]:
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            yield from (Fact(f"{method.upper()} {path}", statement) for statement in read_operation(operation))
    sent, received = find_schemas(document, "requestBody"), find_schemas(document, "responses")
    for name, schema in document["components"]["schemas"].items():
        statements = read_schema(schema, "$", is_sent=name in sent, is_received=name in received)
        yield from (Fact(f"schema {name}", statement) for statement in statements)


def describe(program: Path) -> set[Fact]:
    with open_sandbox(program) as sandbox, sandbox.serve():
        context = json.loads(sandbox.run("tidegate", "context", "export"))
        headers = {"Authorization": f"Bearer {context['token']}"}
        request = urllib.request.Request(f"{context['servers'][0]}/openapi.json", headers=headers)
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(request, timeout=TIMEOUT_SECONDS) as response:
            return set(read_document(json.load(response)))
