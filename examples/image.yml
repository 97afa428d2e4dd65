# A command in a container image that its node builds from the folder `image`, with podman or docker.
#   tidegate submit examples/image.yml --stream
$schema: https://azuremlschemas.azureedge.net/latest/commandJob.schema.json
command: echo "$(. /etc/os-release; echo $NAME), jq $(jq --version)"
environment:
  build: {path: image}
