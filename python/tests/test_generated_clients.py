"""The clients of `make clients` compile with the programs of the manual, which print what it shows."""

import os
import runpy
import shutil
import subprocess
from pathlib import Path

import pytest
from conftest import REPOSITORY, blocks, skipped

CLIENTS = runpy.run_path(str(REPOSITORY / "packaging/clients.py"))
PAGE = "reference/clients.md"
PRINTED = dict(zip(["typescript", "java", "csharp"], blocks(PAGE, "printed"), strict=True))


@pytest.fixture
def generate(client):
    def generate(language, *programs, even_in_ci=False):
        for program in ["java", *programs]:
            if not shutil.which(program):
                skipped(f"{program} is missing", even_in_ci=even_in_ci)
        CLIENTS["generate"](client.request("GET", "/openapi.json"), language, Path(language).absolute())

    return generate


@pytest.fixture
def printed_by(client):
    return lambda *command: subprocess.check_output(command, env=os.environ | client.variables(), text=True)


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def test_the_typescript_client_covers_the_lifecycle_of_a_run(generate, printed_by):
    generate("typescript", "node", "tsc")
    write("src/train.sh", 'echo "training at rate $1"; printf "a model" > outputs/model.txt')
    write("life.ts", blocks(PAGE, "ts")[0].replace('"tidegate-client"', '"./typescript/src"'))
    types = Path(shutil.which("tsc")).resolve().parents[2] / "@types"
    options = ["--strict", "--skipLibCheck", "--target", "es2022", "--module", "commonjs", "--typeRoots", types, "--types", "node"]
    subprocess.check_call(["tsc", *options, "life.ts"])
    assert printed_by("node", "life.js") == PRINTED["typescript"]


def test_the_java_client_compiles_and_submits_a_run(generate, printed_by):
    generate("java", "javac", even_in_ci=True)
    write("Hello.java", blocks(PAGE, "java")[0])
    # The generator's archive has all libraries of the client but this annotation, so the test needs no registry of Maven.
    write("Generated.java", "package javax.annotation; public @interface Generated { String value(); String comments(); }")
    sources = [*Path().glob("*.java"), *Path("java/src/main").rglob("*.java")]
    libraries = f"classes:{CLIENTS['fetch_generator']()}"
    quickly = [f"-J{option}" for option in CLIENTS["SHORT_RUN"]]
    subprocess.check_call(["javac", *quickly, "-proc:none", "-cp", libraries, "-d", "classes", *sources])
    assert printed_by("java", "-cp", libraries, "Hello") == PRINTED["java"]


def test_the_csharp_client_is_generated_and_submits_if_a_compiler_exists(generate, printed_by, monkeypatch):
    generate("csharp", even_in_ci=True)
    assert "SubmitRunAsync" in Path("csharp/src/Tidegate/Api/RunsApi.cs").read_text()
    monkeypatch.setenv("DOTNET_CLI_TELEMETRY_OPTOUT", "1")
    monkeypatch.setenv("DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE", "1")
    if not shutil.which("dotnet") or "Microsoft.AspNetCore.App 10." not in printed_by("dotnet", "--list-runtimes"):
        skipped("the client is not compiled: .NET 10 is missing", even_in_ci=True)
    write("hello/Hello.cs", blocks(PAGE, "csharp")[0])
    # ASP.NET has all libraries of the client but that for its optional retries, so the test needs no registry of NuGet.
    write(
        "hello/hello.csproj",
        """<Project Sdk="Microsoft.NET.Sdk.Web">
        <PropertyGroup><TargetFramework>net10.0</TargetFramework><ImplicitUsings>enable</ImplicitUsings></PropertyGroup>
        <ItemGroup><Compile Include="../csharp/src/Tidegate/**/*.cs" Exclude="../**/IHttpClientBuilderExtensions.cs" /></ItemGroup>
        </Project>""",
    )
    subprocess.check_call(["dotnet", "build", "hello", "--source=.", "--disable-build-servers", "-o", "built", "-clp:ErrorsOnly"])
    assert printed_by("dotnet", "built/hello.dll") == PRINTED["csharp"]
