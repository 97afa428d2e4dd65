# Three controllers that make Pods their nodes: `kubectl apply -k .`, as docs/operate/kubernetes.md describes.
resources: [rights.yaml, controllers.yaml]
images:
  - {name: tidegate, newName: registry.example/tidegate, newTag: "1"}
configMapGenerator:
  - {name: controller, namespace: tidegate, files: [providers.toml, pod.yaml]}
