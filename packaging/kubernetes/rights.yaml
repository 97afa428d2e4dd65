# Who may create Pods in a namespace can read its Secrets and volumes, so nodes have a namespace of their own.
apiVersion: v1
kind: Namespace
metadata:
  name: tidegate
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: Namespace
metadata:
  name: tidegate-nodes
  labels: {pod-security.kubernetes.io/enforce: baseline}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: controller, namespace: tidegate}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tidegate, namespace: tidegate-nodes}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [create, delete, get, list]}
  - {apiGroups: [""], resources: [pods/log], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [create, list, delete]}
  - {apiGroups: [""], resources: [resourcequotas], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tidegate, namespace: tidegate-nodes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tidegate}
subjects:
  - {kind: ServiceAccount, name: controller, namespace: tidegate}
