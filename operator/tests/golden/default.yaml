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
      "datacenter": "dc1",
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
      "bootstrap_expect": 3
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
  secret.json: ewogICJlbmNyeXB0IjogImEyVjUiLAogICJlbmNyeXB0X2Fsc28iOiBbCiAgICAiYjJ4ayIKICBdCn0K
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
apiVersion: v1
kind: Service
metadata:
  name: consul-agent
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
    app.kubernetes.io/managed-by: concord-operator
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  internalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  - name: grpc
    port: 8502
    targetPort: 8502
    protocol: TCP
  - name: dns
    port: 8600
    targetPort: 8600
    protocol: UDP
  - name: dns-tcp
    port: 8600
    targetPort: 8600
    protocol: TCP
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: consul-client
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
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
  name: consul-client
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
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
      "datacenter": "dc1",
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
        "serf_lan": 8301,
        "grpc": 8502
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
      "server": false,
      "leave_on_terminate": false,
      "node_id_from_name": true,
      "node_meta": {
        "concord-cluster": "prod/consul"
      }
    }
---
apiVersion: v1
kind: Secret
metadata:
  name: consul-client-settings
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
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
  secret.json: ewogICJlbmNyeXB0IjogImEyVjUiLAogICJlbmNyeXB0X2Fsc28iOiBbCiAgICAiYjJ4ayIKICBdCn0K
---
apiVersion: policy/v1
kind: PodDisruptionBudget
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
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: concord
      app.kubernetes.io/instance: consul
      app.kubernetes.io/component: server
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
  replicas: 3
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
        concord.dev/config-hash: f92e2c6518fd497f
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
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: consul-client
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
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
      app.kubernetes.io/component: client
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: concord
        app.kubernetes.io/instance: consul
        app.kubernetes.io/component: client
        app.kubernetes.io/managed-by: concord-operator
      annotations:
        concord.dev/config-hash: 2b93efd4f34bf4f8
    spec:
      serviceAccountName: consul-client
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
              fieldPath: spec.nodeName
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
            cpu: 20m
            memory: 32Mi
          limits:
            memory: 256Mi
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
          subPathExpr: $(NODE_NAME)
        - name: tls
          mountPath: /consul/tls
          readOnly: true
      volumes:
      - name: config
        projected:
          sources:
          - configMap:
              name: consul-client
          - secret:
              name: consul-client-settings
      - name: tls
        secret:
          secretName: consul-client-tls
          items:
          - key: ca.crt
            path: ca.crt
          - key: tls.crt
            path: tls.crt
          - key: tls.key
            path: tls.key
      - name: data
        hostPath:
          path: /var/lib/concord/prod-consul
          type: DirectoryOrCreate
      initContainers:
      - name: give-data
        image: concord:0.1.0
        imagePullPolicy: IfNotPresent
        command:
        - /bin/consul-operator
        - give
        - /consul/data
        - ''
        - 2026-12-21T08:00:00Z
        env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
          limits:
            memory: 64Mi
        securityContext:
          runAsUser: 0
          runAsNonRoot: false
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
            add:
            - CHOWN
            - DAC_OVERRIDE
        volumeMounts:
        - name: data
          mountPath: /consul/data
          subPathExpr: $(NODE_NAME)
      tolerations:
      - operator: Exists
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: consul-coredns-snippet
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
data:
  Corefile: |
    consul:53 {
        errors
        cache 1
        forward . 10.96.0.53
    }
# must not exist: v1 Service consul-mesh
# must not exist: v1 ServiceAccount consul-mesh
# must not exist: apps/v1 DaemonSet consul-mesh
