# The template of a node. Tidegate adds the name, the command, the resources and two volumes.
apiVersion: v1
kind: Pod
metadata:
  name: node
spec:
  # The notice of an eviction.
  terminationGracePeriodSeconds: 60
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: node
      image: docker.io/library/python:3.12-slim
      env:
        - {name: HOME, value: /tmp}
        - {name: USER, value: tidegate}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: shm, mountPath: /dev/shm}
  volumes:
    # Data loaders need more than the usual 64 MiB.
    - {name: shm, emptyDir: {medium: Memory}}
