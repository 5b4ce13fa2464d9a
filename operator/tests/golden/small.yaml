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
      "datacenter": "lab",
      "domain": "example.test",
      "log_level": "DEBUG",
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
      "server": true,
      "leave_on_terminate": false,
      "ui_config": {
        "enabled": true
      },
      "performance": {
        "raft_multiplier": 1
      }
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
  secret.json: e30K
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
        concord.dev/config-hash: f7136cf5b7e0cdcd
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
      - name: data
        emptyDir: {}
# must not exist: v1 Service consul-dns
# must not exist: v1 Service consul-agent
# must not exist: v1 ServiceAccount consul-client
# must not exist: v1 ConfigMap consul-client
# must not exist: v1 Secret consul-client-settings
# must not exist: policy/v1 PodDisruptionBudget consul-server
# must not exist: apps/v1 DaemonSet consul-client
# must not exist: v1 Service consul-mesh
# must not exist: v1 ServiceAccount consul-mesh
# must not exist: apps/v1 DaemonSet consul-mesh
# must not exist: v1 ConfigMap consul-coredns-snippet
