"""Generates clients of the REST API: `clients.py FOLDER [LANGUAGE...]`. `make clients` runs it."""

import importlib.metadata
import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import tidegate

JAVA_NAMES = (
    "groupId=tidegate,artifactId=tidegate-client,invokerPackage=tidegate,apiPackage=tidegate.api,modelPackage=tidegate.model"
)
#: Options with which Java takes less time for a short program.
SHORT_RUN = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmn200m"]
#: The generator of OpenAPI Generator for each language, and its settings.
LANGUAGES = {
    "typescript": (
        "typescript-fetch",
        "npmName=tidegate-client,supportsES6=true,modelPropertyNaming=original,withoutRuntimeChecks=true",
    ),
    "java": ("java", f"library=native,openApiNullable=false,hideGenerationTimestamp=true,{JAVA_NAMES}"),
    "csharp": ("csharp", "packageName=Tidegate"),
}


def fetch_generator() -> Path:
    """The archive of OpenAPI Generator."""
    package = importlib.metadata.distribution("openapi-generator-cli")
    return Path(str(package.locate_file("openapi_generator_cli/openapi-generator.jar")))


def simplify(document: Any, language: str) -> Any:
    """The document without what the generator gets wrong."""
    document = json.loads(json.dumps(document))
    for operation in (operation for path in document["paths"].values() for operation in path.values()):
        for response in operation["responses"].values():
            # A client would accept events, get them, and fail to read them.
            response.get("content", {}).pop("text/event-stream", None)
    if language != "typescript":
        # The classes for a value such as "a string or a list" do not compile. It becomes any value.
        for schema in document["components"]["schemas"].values():
            if any(choice.get("type", "object") != "object" for choice in schema.get("oneOf", [])):
                del schema["oneOf"]
    return document


def generate(document: Any, language: str, folder: Path) -> None:
    """Replaces the folder by a client."""
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(parents=True)
    (folder / "openapi.json").write_text(json.dumps(simplify(document, language)))
    name, settings = LANGUAGES[language]
    command = ["java", *SHORT_RUN, "-jar", str(fetch_generator()), "generate", "-g", name, "-p", settings]
    command += ["-i", "openapi.json", "--global-property", "apiTests=false,modelTests=false,apiDocs=false,modelDocs=false"]
    done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{done.stdout[-4000:]}\ncannot generate the client for {language}")


if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(LANGUAGES):
        sys.exit(f"give a folder, and any of these languages: {', '.join(LANGUAGES)}")
    with tidegate.up() as server:
        described = server.request("GET", "/openapi.json")
    for wanted in sys.argv[2:] or LANGUAGES:
        generate(described, wanted, Path(sys.argv[1], wanted))
        print(Path(sys.argv[1], wanted))
