# Members know each other by IP address. That of a Pod changes, so each controller has a Service.
apiVersion: v1
kind: Service
metadata: {name: controller-1, namespace: tidegate}
spec:
  selector: {statefulset.kubernetes.io/pod-name: controller-1}
  publishNotReadyAddresses: true
  ports: [{name: https, port: 8770}, {name: members, port: 8771, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: controller-2, namespace: tidegate}
spec:
  selector: {statefulset.kubernetes.io/pod-name: controller-2}
  publishNotReadyAddresses: true
  ports: [{name: https, port: 8770}, {name: members, port: 8771, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: controller-3, namespace: tidegate}
spec:
  selector: {statefulset.kubernetes.io/pod-name: controller-3}
  publishNotReadyAddresses: true
  ports: [{name: https, port: 8770}, {name: members, port: 8771, protocol: UDP}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: controller, namespace: tidegate}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: controller}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: controller, namespace: tidegate}
spec:
  serviceName: controller
  replicas: 3
  ordinals: {start: 1}
  # None is ready before a majority runs.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: controller}}
  template:
    metadata:
      labels: {app: controller}
    spec:
      serviceAccountName: controller
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start would open the keys to the group, and the controller would refuse them.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: controller}}}
      containers:
        - name: controller
          image: tidegate
          command: [sh, -ec]
          args:
            - |
              trap exit TERM
              umask 077
              n=${HOSTNAME##*-}
              address=$(printenv CONTROLLER_${n}_SERVICE_HOST) || { echo "Service controller-$n is missing"; exit 1; }
              cat - /config/providers.toml >/tmp/controller.toml <<END
              data = "/data/controller"
              listen = "0.0.0.0:8771"
              advertise = "$address:8771"
              http = "0.0.0.0:8770"
              http_url = "https://$address:8770"
              END
              if [ ! -d /data/bundle ]; then
                echo "this volume is new: waiting for c$n.join in the Secret bundles"
                until [ -e /bundles/c$n.join ]; do sleep 1; done
                mkdir -p /data/new
                cp /bundles/c$n.join /bundles/c$n.token /data/new
                mv /data/new /data/bundle
              fi
              exec tidegate controller run --config /tmp/controller.toml --join /data/bundle
          env: [{name: HOME, value: /tmp}]
          ports: [{name: https, containerPort: 8770}, {name: members, containerPort: 8771, protocol: UDP}]
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 8770, path: /readyz}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: bundles, mountPath: /bundles, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: config, configMap: {name: controller}}
        - {name: bundles, secret: {secretName: bundles, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
