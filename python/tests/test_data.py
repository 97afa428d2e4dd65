"""Data assets and datastores."""

from pathlib import Path

import pytest

import tidegate


def test_data_goes_from_a_folder_to_a_run_and_back(client: tidegate.LocalServer, tmp_path: Path) -> None:
    (tmp_path / "a.txt").write_text("one\n")
    own = "azureml://datastores/workspaceblobstore/paths/python/"
    assert client.copy_data(tmp_path / "a.txt", own)["to"] == own + "a.txt"
    assert [(file["path"], file["size"]) for file in client.list_data("workspaceblobstore/python")] == [("a.txt", 4)]
    assert client.register_data("words", own)["version"] == "1"
    assert "words" in [version["name"] for version in client.data_assets()]

    run = client.submit("grep one ${{inputs.words}}/a.txt", input={"words": "azureml:words@latest"})
    run.wait()
    assert [(use["name"], use["state"]) for use in client.data_lineage("words")["used_by"]] == [(run.name, "Completed")]
    client.copy_data("azureml:words:1", tmp_path / "back")
    assert (tmp_path / "back/a.txt").read_text() == "one\n"

    with pytest.raises(tidegate.Refused, match="datastores.allow"):
        client.put_datastore("scratch", type="folder", path=str(tmp_path))
    assert [store["name"] for store in client.datastores()] == ["workspaceblobstore"]
