---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
data:
  agent.json: |
    {
      "datacenter": "dc2",
      "domain": "consul",
      "log_level": "INFO",
      "log_json": false,
      "data_dir": "/consul/data",
      "bind_addr": "0.0.0.0",
      "client_addr": "0.0.0.0",
      "ports": {
        "http": 8500,
        "dns": 8600,
        "server": 8300,
        "serf_lan": 8301
      },
      "retry_join": [
        "consul-server.prod.svc"
      ],
      "retry_interval": "500ms",
      "auto_reload_config": true,
      "disable_keyring_file": true,
      "telemetry": {
        "disable_hostname": true,
        "prometheus_retention_time": "1m"
      },
      "tls": {
        "defaults": {
          "ca_file": "/consul/tls/ca.crt",
          "cert_file": "/consul/tls/tls.crt",
          "key_file": "/consul/tls/tls.key",
          "verify_outgoing": true
        },
        "internal_rpc": {
          "verify_incoming": true,
          "verify_server_hostname": true
        }
      },
      "primary_datacenter": "dc1",
      "acl": {
        "enabled": true,
        "default_policy": "deny",
        "down_policy": "extend-cache",
        "enable_token_replication": true
      },
      "server": true,
      "leave_on_terminate": false,
      "ui_config": {
        "enabled": true
      },
      "performance": {
        "raft_multiplier": 1
      },
      "retry_join_wan": [
        "consul-server.east.svc",
        "10.9.0.2"
      ],
      "retry_interval_wan": "1s"
    }
  bootstrap.json: |
    {
      "bootstrap_expect": 1
    }
---
apiVersion: v1
kind: Secret
metadata:
  name: consul-server-settings
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
type: Opaque
data:
  secret.json: ewogICJlbmNyeXB0IjogImEyVjUiLAogICJlbmNyeXB0X2Fsc28iOiBbCiAgICAiYjJ4ayIKICBdLAogICJhY2wiOiB7CiAgICAidG9rZW5zIjogewogICAgICAiYWdlbnQiOiAiYWdlbnQiLAogICAgICAicmVwbGljYXRpb24iOiAibWFuYWdlbWVudCIKICAgIH0KICB9Cn0K
---
apiVersion: v1
kind: Service
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  - name: rpc
    port: 8300
    targetPort: 8300
    protocol: TCP
  - name: serf-lan-tcp
    port: 8301
    targetPort: 8301
    protocol: TCP
  - name: serf-lan-udp
    port: 8301
    targetPort: 8301
    protocol: UDP
---
apiVersion: v1
kind: Service
metadata:
  name: consul
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
---
apiVersion: v1
kind: Service
metadata:
  name: consul-dns
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: dns
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  selector:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
  ports:
  - name: dns
    port: 53
    targetPort: dns
    protocol: UDP
  - name: dns-tcp
    port: 53
    targetPort: dns-tcp
    protocol: TCP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  serviceName: consul-server
  replicas: 1
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: concord
      app.kubernetes.io/instance: consul
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: concord
        app.kubernetes.io/instance: consul
        app.kubernetes.io/component: server
        app.kubernetes.io/managed-by: concord-operator
      annotations:
        concord.dev/config-hash: ed895c016152e372
    spec:
      serviceAccountName: consul-server
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: consul
        image: concord:0.1.0
        imagePullPolicy: IfNotPresent
        args:
        - agent
        - -config-dir=/consul/config
        - -node=$(NODE_NAME)
        - -advertise=$(POD_IP)
        env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        ports:
        - name: http
          containerPort: 8500
          protocol: TCP
        - name: dns
          containerPort: 8600
          protocol: UDP
        - name: dns-tcp
          containerPort: 8600
          protocol: TCP
        - name: serf-lan-tcp
          containerPort: 8301
          protocol: TCP
        - name: serf-lan-udp
          containerPort: 8301
          protocol: UDP
        - name: rpc
          containerPort: 8300
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /v1/agent/ready
            port: http
          periodSeconds: 1
          timeoutSeconds: 1
          failureThreshold: 5
        livenessProbe:
          httpGet:
            path: /v1/agent/version
            port: http
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
          limits:
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: config
          mountPath: /consul/config
          readOnly: true
        - name: data
          mountPath: /consul/data
        - name: tls
          mountPath: /consul/tls
          readOnly: true
        lifecycle:
          preStop:
            sleep:
              seconds: 2
      volumes:
      - name: config
        projected:
          sources:
          - configMap:
              name: consul-server
          - secret:
              name: consul-server-settings
      - name: tls
        secret:
          secretName: consul-server-tls
          items:
          - key: ca.crt
            path: ca.crt
          - key: tls.crt
            path: tls.crt
          - key: tls.key
            path: tls.key
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: concord
                  app.kubernetes.io/instance: consul
                  app.kubernetes.io/component: server
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: concord
            app.kubernetes.io/instance: consul
            app.kubernetes.io/component: server
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
      labels:
        app.kubernetes.io/name: concord
        app.kubernetes.io/instance: consul
        app.kubernetes.io/component: server
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: concord
      app.kubernetes.io/instance: consul
      app.kubernetes.io/component: server
  endpoints:
  - port: http
    path: /v1/agent/metrics
    params:
      format:
      - prometheus
    interval: 30s
    authorization:
      type: Bearer
      credentials:
        name: consul-agent-acl-token
        key: token
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: consul-server
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  groups:
  - name: prod.consul
    rules:
    - alert: ConsulNoLeader
      expr: absent(consul_server_isLeader{namespace="prod",service="consul-server"} == 1)
      for: 1m
      labels:
        severity: critical
        cluster: consul
      annotations:
        summary: The cluster has no leader, so writes fail.
        runbook: docs/alerts.md#consulnoleader
    - alert: ConsulServerDown
      expr: up{namespace="prod",service="consul-server"} == 0
      for: 5m
      labels:
        severity: warning
        cluster: consul
      annotations:
        summary: A server does not respond.
        runbook: docs/alerts.md#consulserverdown
    - alert: ConsulServersUnhealthy
      expr: min(consul_autopilot_healthy{namespace="prod",service="consul-server"}) == 0
      for: 10m
      labels:
        severity: warning
        cluster: consul
      annotations:
        summary: A server is unhealthy. Another failure may stop the cluster.
        runbook: docs/alerts.md#consulserversunhealthy
    - alert: ConsulCertificateExpires
      expr: min(consul_agent_tls_cert_expiry{namespace="prod",service="consul-server"}) < 7 * 24 * 3600
      for: 1h
      labels:
        severity: warning
        cluster: consul
      annotations:
        summary: The certificate of a server expires within a week.
        runbook: docs/alerts.md#consulcertificateexpires
    - alert: ConsulStateDiverged
      expr: max(consul_raft_state_diverged{namespace="prod",service="consul-server"}) > 0
      for: 1m
      labels:
        severity: critical
        cluster: consul
      annotations:
        summary: The states of the servers differ. The log of the leader names the server to replace.
        runbook: docs/alerts.md#consulstatediverged
    - alert: ConsulDiskFull
      expr: consul_raft_storage_full{namespace="prod",service="consul-server"} == 1
      for: 1m
      labels:
        severity: critical
        cluster: consul
      annotations:
        summary: The disk of a server is full, so it accepts no writes.
        runbook: docs/alerts.md#consuldiskfull
    - alert: ConsulStorageDamaged
      expr: consul_raft_storage_damaged{namespace="prod",service="consul-server"} > 0 unless consul_raft_storage_damaged{namespace="prod",service="consul-server"} == consul_raft_storage_damaged{namespace="prod",service="consul-server"} offset 1h
      labels:
        severity: warning
        cluster: consul
      annotations:
        summary: A server found damaged files in the last hour.
        runbook: docs/alerts.md#consulstoragedamaged
# must not exist: v1 Service consul-agent
# must not exist: v1 ServiceAccount consul-client
# must not exist: v1 ConfigMap consul-client
# must not exist: v1 Secret consul-client-settings
# must not exist: policy/v1 PodDisruptionBudget consul-server
# must not exist: apps/v1 DaemonSet consul-client
# must not exist: v1 Service consul-mesh
# must not exist: v1 ServiceAccount consul-mesh
# must not exist: apps/v1 DaemonSet consul-mesh
