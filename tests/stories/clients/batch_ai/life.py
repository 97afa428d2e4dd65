"""The life of a workspace, a file server, a cluster and jobs, with either client of Batch AI."""

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import requests
from azure.core.exceptions import HttpResponseError
from azure.core.pipeline.policies import HeadersPolicy
from azure.mgmt import batchai
from azure.mgmt.batchai import models as m
from msrest.authentication import BasicTokenAuthentication
from msrest.exceptions import ClientException

URL = os.environ["URL"]
IS_OLD = hasattr(batchai, "BatchAIManagementClient")
AT = ("group", os.environ["WORKSPACE"])
SHARE = "$AZ_BATCHAI_MOUNT_ROOT/my-nfs"


def connect(token: str) -> Any:
    if IS_OLD:
        return batchai.BatchAIManagementClient(BasicTokenAuthentication({"access_token": token}), "s", base_url=URL)
    policy = HeadersPolicy({"Authorization": f"Bearer {token}"})
    return batchai.BatchAI(object(), "s", base_url=URL, authentication_policy=policy)


def do(group: Any, verb: str, *arguments: Any) -> Any:
    return getattr(group, verb if IS_OLD else f"begin_{verb}")(*AT, *arguments).result()


def refused(expected: str, call: Callable[..., Any], *arguments: Any) -> None:
    message = "it was accepted"
    try:
        call(*arguments)
    except (ClientException, HttpResponseError) as error:
        message = str(error)
    assert expected in message, message


def until(check: Callable[[], Any]) -> Any:
    while not (found := check()):
        time.sleep(0.1)
    return found


def job(line: str, prefix: str = SHARE, nodes: int = 1) -> Any:
    return m.JobCreateParameters(
        cluster=m.ResourceId(id=cluster.id),
        node_count=nodes,
        std_out_err_path_prefix=prefix,
        output_directories=[m.OutputDirectory(id="MODEL", path_prefix=prefix, path_suffix="models")],
        secrets=[m.EnvironmentVariableWithSecretValue(name="KEY", value="sesame")],
        custom_toolkit_settings=m.CustomToolkitSettings(command_line=line),
    )


def ended(name: str) -> Any:
    until(lambda: client.jobs.get(*AT, "e", name).execution_state in ("succeeded", "failed"))
    return client.jobs.get(*AT, "e", name)


def files(name: str, output: str, directory: str = ".") -> dict[str, str]:
    options = m.JobsListOutputFilesOptions(outputdirectoryid=output, directory=directory, max_results=1)
    return {file.name: file.download_url for file in client.jobs.list_output_files(*AT, "e", name, options)}


def own(path: str) -> str:
    token = {"Authorization": f"Bearer {os.environ['TOKEN']}"}
    response = requests.get(f"{URL}/api/v1/{path}?workspace={AT[1]}", headers=token)
    response.raise_for_status()
    return response.text


client = connect(os.environ["TOKEN"])
operator = connect(os.environ["OPERATOR"])
do(client.workspaces, "create", "eastus" if IS_OLD else m.WorkspaceCreateParameters(location="eastus"))
client.workspaces.update(*AT, {"a": "b"} if IS_OLD else m.WorkspaceUpdateParameters(tags={"a": "b"}))
assert [(space.name, space.location, space.tags) for space in operator.workspaces.list()] == [(AT[1], "eastus", {"a": "b"})]
assert [space.name for space in client.workspaces.list_by_resource_group("group")] == [AT[1]]
refused("AuthorizationFailed", operator.clusters.get, "group", "default", "default")
assert "Microsoft.BatchAI/workspaces/clusters/write" in [action.name for action in client.operations.list()]

user = m.UserAccountSettings(admin_user_name="ada", admin_user_password="sesame")
disks = m.DataDisks(disk_size_in_gb=10, disk_count=1, storage_account_type="Standard_LRS")
ssh = m.SshConfiguration(user_account_settings=user)
wanted = m.FileServerCreateParameters(vm_size="STANDARD_D1", ssh_configuration=ssh, data_disks=disks)
server = do(client.file_servers, "create", "nfs", wanted)
assert [server.name for server in client.file_servers.list_by_workspace(*AT)] == ["nfs"]
folder = Path(server.mount_settings.mount_point)

mount = m.FileServerReference(file_server=m.ResourceId(id=server.id), relative_mount_path="my-nfs")
wanted = m.ClusterCreateParameters(
    vm_size="STANDARD_D1",
    user_account_settings=user,
    scale_settings=m.ScaleSettings(manual=m.ManualScaleSettings(target_node_count=1)),
    node_setup=m.NodeSetup(
        setup_task=m.SetupTask(command_line=f"echo set up >{folder}/setup", std_out_err_path_prefix=SHARE),
        mount_volumes=m.MountVolumes(file_servers=[mount]),
    ),
)
refused("for the whole cluster to set `setup`", do, operator.clusters, "create", "c", wanted)
cluster = do(client.clusters, "create", "c", wanted)
assert "no account is made" in str(cluster.additional_properties["warnings"])
assert cluster.user_account_settings.as_dict() == {"admin_user_name": "ada"}
until(lambda: client.clusters.get(*AT, "c").node_state_counts.idle_node_count == 1)
assert len(list(client.clusters.list_remote_login_information(*AT, "c"))) == 1
usages = {usage.name.localized_value: usage.current_value for usage in client.usages.list("eastus")}
assert usages["Total Cluster Dedicated Regional vCPUs"] == 1, usages
scale = m.ScaleSettings(auto_scale=m.AutoScaleSettings(minimum_node_count=0, maximum_node_count=2))
operator.clusters.update(*AT, "c", scale if IS_OLD else m.ClusterUpdateParameters(scale_settings=scale))
assert [pool.scale_settings.auto_scale.maximum_node_count for pool in client.clusters.list_by_workspace(*AT)] == [2]
other = m.UnmanagedFileSystemReference(mount_command="true", relative_mount_path="x")
wanted.node_setup.mount_volumes.unmanaged_file_systems = [other]
refused("for the whole cluster to set `mounts`", do, operator.clusters, "create", "c", wanted)

refused("ExperimentNotFound", do, client.jobs, "create", "e", "j", job("true"))
do(client.experiments, "create", "e")
wanted = job("true")
wanted.mount_volumes = m.MountVolumes(unmanaged_file_systems=[other])
refused("a job cannot bring a mount command", do, client.jobs, "create", "e", "j", wanted)
assert "batchai." not in own("secrets")

line = f"cat {SHARE}/setup; cd $AZ_BATCHAI_OUTPUT_MODEL; mkdir deep; echo $KEY >'deep/a b'"
for name, prefix in [("mounted", SHARE), ("kept", "$AZ_BATCHAI_MOUNT_ROOT/none")]:
    for _ in range(2):
        do(client.jobs, "create", "e", name, job(line, prefix))
    done = ended(name)
    assert (done.execution_state, done.execution_info.exit_code) == ("succeeded", 0), done.as_dict()
    assert "sesame" not in str(done.as_dict()) + own(f"runs/e--{name}")
    assert requests.get(files(name, "stdouterr")["stdout.txt"]).text == "set up\n"
    assert files(name, "MODEL") == {"deep": None}
    assert requests.get(files(name, "MODEL", "deep")["a b"]).text == "sesame\n"
    assert (folder / done.job_output_directory_path_segment / "models/deep").exists() == (prefix == SHARE)
    refused("JobExists", do, client.jobs, "create", "e", name, job("true"))

    do(client.jobs, "delete", "e", name)
    refused("JobNotFound", client.jobs.get, *AT, "e", name)
    do(client.jobs, "create", "e", name, job("trap 'echo saved; exit' TERM; echo begun; sleep 600 & wait", prefix))
    link = until(lambda name=name: files(name, "stdouterr").get("stdout.txt"))
    until(lambda link=link: requests.get(link, headers={"Range": "bytes=2-"}).text == "gun\n")
    assert requests.get(link, headers={"Range": "bytes=6-"}).status_code == 416
    assert len(list(client.jobs.list_remote_login_information(*AT, "e", name))) == 1
    do(client.jobs, "terminate", "e", name)
    assert client.jobs.get(*AT, "e", name).execution_info.errors[0].code == "JobTerminated"
    assert requests.get(link, headers={"Range": "bytes=6-"}).text == "saved\n"

do(client.jobs, "create", "e", "bad", job("exit 3", nodes=2))
assert ended("bad").execution_info.exit_code == 3
listed = client.jobs.list_by_experiment(*AT, "e", m.JobsListByExperimentOptions(max_results=2))
assert [entry.name for entry in listed] == ["bad", "kept", "mounted"]

do(client.experiments, "delete", "e")
assert not list(client.experiments.list_by_workspace(*AT))
assert "e--" not in own("runs") + own("secrets")
do(client.clusters, "delete", "c")
refused("ClusterNotFound", client.clusters.get, *AT, "c")
do(client.workspaces, "delete")
refused("WorkspaceNotFound", client.workspaces.get, *AT)
assert "nfs" not in own("datastores")
