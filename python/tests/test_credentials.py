"""Credentials stay on the user's machine, also where the library packs files itself."""

import importlib
import sys
from pathlib import Path

import pytest

import tidegate
from tidegate.functions import modules


@pytest.fixture
def package(folder: Path) -> Path:
    package = folder / "with_key"
    package.mkdir()
    for name in ("__init__.py", "words.txt", "id_ed25519"):
        (package / name).touch()
    return package


def test_private_keys_are_excluded_from_an_uploaded_directory(
    client: tidegate.Client, package: Path, caplog: pytest.LogCaptureFixture
) -> None:
    address = client.upload({"code": package})
    assert "credentials are not uploaded: id_ed25519" in caplog.text
    (package / "id_ed25519").unlink()
    assert client.upload({"code": package}) == address
    (package / "words.txt").unlink()
    assert client.upload({"code": package}) != address


def test_uploading_the_home_directory_is_refused(client: tidegate.Client, home: Path) -> None:
    with pytest.raises(tidegate.TidegateError, match="cannot be uploaded"):
        client.upload({"code": home})
    with pytest.raises(tidegate.TidegateError, match="cannot be uploaded"):
        client.submit({"command": "true", "code": str(home)})


def test_private_keys_are_excluded_from_an_uploaded_package(package: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(package.parent)
    importlib.import_module(package.name)
    try:
        packed = {name for name in modules._collect_sources() if name.startswith(package.name)}
    finally:
        del sys.modules[package.name]
    assert packed == {"with_key/__init__.py", "with_key/words.txt"}
