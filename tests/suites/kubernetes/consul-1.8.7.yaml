# The real Consul with the same topology as a ConsulCluster, for comparison: three servers with volumes and a client
# agent on each node, joined through a headless Service, with the fastest Raft timing, and leaving on termination as in
# its Helm chart.
apiVersion: v1
kind: Service
metadata: {name: plain-server, labels: {app: plain}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: plain, role: server}
  ports: [{name: http, port: 8500}]
---
apiVersion: v1
kind: Service
metadata: {name: plain, labels: {app: plain}}
spec:
  selector: {app: plain, role: server}
  ports: [{name: http, port: 8500}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: plain, labels: {app: plain}}
data:
  agent.json: |
    {
      "data_dir": "/consul/data", "bind_addr": "0.0.0.0", "client_addr": "0.0.0.0",
      "retry_join": ["plain-server.default.svc"], "retry_interval": "1s", "leave_on_terminate": true,
      "performance": {"raft_multiplier": 1}, "disable_update_check": true
    }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: plain-server, labels: {app: plain}}
spec:
  serviceName: plain-server
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: plain, role: server}}
  template:
    metadata: {labels: {app: plain, role: server}}
    spec:
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: plain, role: server}}}
      containers:
        - name: consul
          image: ${IMAGE}
          imagePullPolicy: Never
          args: [agent, -server, -bootstrap-expect=3, -config-dir=/consul/config, -node=$(NAME), -advertise=$(IP)]
          env:
            # For snapshots; the image has no /tmp.
            - {name: TMPDIR, value: /consul/data}
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          readinessProbe: {httpGet: {path: /v1/status/leader, port: 8500}, periodSeconds: 1}
          volumeMounts:
            - {name: config, mountPath: /consul/config}
            - {name: data, mountPath: /consul/data}
      volumes: [{name: config, configMap: {name: plain}}]
  volumeClaimTemplates:
    - metadata: {name: data, labels: {app: plain}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: plain-client, labels: {app: plain}}
spec:
  selector: {matchLabels: {app: plain, role: client}}
  template:
    metadata: {labels: {app: plain, role: client}}
    spec:
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      containers:
        - name: consul
          image: ${IMAGE}
          imagePullPolicy: Never
          args: [agent, -config-dir=/consul/config, -node=$(NAME), -advertise=$(IP)]
          env:
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          readinessProbe: {httpGet: {path: /v1/status/leader, port: 8500}, periodSeconds: 1}
          volumeMounts:
            - {name: config, mountPath: /consul/config}
            - {name: data, mountPath: /consul/data}
      volumes: [{name: config, configMap: {name: plain}}, {name: data, emptyDir: {}}]
