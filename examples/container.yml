# A command in a container image. Its node needs podman or docker.
#   tidegate submit examples/container.yml --stream
$schema: https://azuremlschemas.azureedge.net/latest/commandJob.schema.json
command: echo "$GREETING from $(. /etc/os-release; echo $NAME)"
environment:
  image: docker.io/library/debian:12-slim
resources:
  shm_size: 2g                          # of /dev/shm; without it, the command has that of its node
  docker_args: [--env, GREETING=hello]  # also --ipc=host, --network=host, --gpus; others are refused
