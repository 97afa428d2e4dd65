"""Online endpoints from Python."""

from pathlib import Path

import pytest

import tidegate
from tidegate.endpoint import option_words

SCRIPT = """
import json

def init():
    pass

def run(text):
    order = json.loads(text)
    return (word for word in order) if isinstance(order, list) else {"twice": 2 * order["x"]}
"""


def test_a_model_can_be_deployed_invoked_and_deleted(client: tidegate.LocalServer, folder: Path) -> None:
    (folder / "score.py").write_text(SCRIPT)
    client.put_pool("serving", size="Standard_D2s_v3", max_instances=1)
    endpoint = client.deploy(folder / "score.py", name="twice", script="score.py", pool="serving")
    assert endpoint.key and endpoint.invoke({"x": 2}) == {"twice": 4}
    assert b"".join(endpoint.stream(["a", "b"])) == b"ab"
    with pytest.raises(tidegate.Refused, match="500"):
        endpoint.invoke({})
    assert endpoint.status()["deployments"][0]["errors"] == 1
    client.deploy("twice", set={"scale_settings.max_instances": 2}, allow_origin=["https://a.example"], in_place=True)
    assert endpoint.status()["deployments"][0]["max_instances"] == 2
    assert endpoint.rollback()["deployments"][0]["max_instances"] == 1
    assert endpoint.set_traffic({})["traffic"] == {}
    with pytest.raises(tidegate.Refused, match="no deployment with traffic"):
        endpoint.invoke({"x": 2})
    assert client.endpoint("twice").invoke({"x": 3}, deployment="default") == {"twice": 6}
    endpoint.delete()
    assert not client.endpoints()


def test_a_path_can_be_a_value_in_a_dictionary_of_options(folder):
    assert option_words("env", {"CACHE": folder}) == [f"--env=CACHE={folder}"]
