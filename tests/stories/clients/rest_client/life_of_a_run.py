"""The whole life of a run, with the client that was generated from /openapi.json."""

import sys
from pathlib import Path

from tidegate_client import AuthenticatedClient
from tidegate_client.api.blobs import missing, put_blob
from tidegate_client.api.runs import file, list_outputs, list_runs, logs, show_run, submit_run, wait
from tidegate_client.models import Job, JobInputs, JobOutput, JobOutputs, MissingBlobs, RunState, SubmitRequest, WaitUntil
from tidegate_client.types import File

url, token, code = sys.argv[1:]
client = AuthenticatedClient(base_url=url, token=token, raise_on_unexpected_status=True)

blobs = {path.name: path for path in Path("blobs").iterdir()}
for digest in missing.sync(client=client, body=MissingBlobs(digests=list(blobs))).digests:
    with blobs[digest].open("rb") as content:
        response = put_blob.sync_detailed(digest, client=client, body=File(payload=content))
        assert response.status_code == 201, response

job = Job(
    command="python3 train.py ${{inputs.epochs}} ${{outputs.model}}",
    environment="host",
    code=code,
    inputs=JobInputs.from_dict({"epochs": 3}),
    outputs=JobOutputs.from_dict({"model": {"type": "uri_folder"}}),
)
accepted = submit_run.sync(client=client, body=SubmitRequest(name="flowers", job=job))
assert accepted.name == "flowers" and not accepted.known, accepted

assert [run.name for run in list_runs.sync(client=client, limit=10).items] == ["flowers"]

status = wait.sync("flowers", client=client, until=WaitUntil.ENDED, timeout_s=60)
assert status.state == RunState.COMPLETED, status

printed = logs.sync("flowers", client=client)
assert printed == "training for 3 epochs\n", printed

outputs = {output.name: output.files for output in list_outputs.sync("flowers", client=client).items}
assert outputs["model"] == 1, outputs
model = file.sync("flowers", "model/model.txt", client=client)
assert model.payload.read() == b"a model"
assert show_run.sync("flowers", client=client).exit_code == 0
