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
    team: a
  annotations:
    example.test/owner: b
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
    team: a
  annotations:
    example.test/owner: b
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
      "log_json": true,
      "data_dir": "/consul/data",
      "bind_addr": "0.0.0.0",
      "client_addr": "0.0.0.0",
      "ports": {
        "http": 8500,
        "dns": 8600,
        "server": 8300,
        "serf_lan": 8301,
        "https": 8501
      },
      "retry_join": [
        "consul-server.prod.svc",
        "10.9.0.1"
      ],
      "retry_interval": "500ms",
      "auto_reload_config": true,
      "disable_keyring_file": true,
      "telemetry": {
        "disable_hostname": true,
        "prometheus_retention_time": "1m"
      },
      "recursors": [
        "10.96.0.10"
      ],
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
      "acl": {
        "enabled": true,
        "default_policy": "deny",
        "down_policy": "extend-cache"
      },
      "server": true,
      "leave_on_terminate": false,
      "ui_config": {
        "enabled": true
      },
      "performance": {
        "raft_multiplier": 1
      },
      "limits": {
        "kv_max_value_size": 1024
      }
    }
  bootstrap.json: |
    {
      "bootstrap_expect": 5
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
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
type: Opaque
data:
  secret.json: ewogICJlbmNyeXB0IjogImEyVjUiLAogICJlbmNyeXB0X2Fsc28iOiBbCiAgICAiYjJ4ayIKICBdLAogICJhY2wiOiB7CiAgICAidG9rZW5zIjogewogICAgICAiYWdlbnQiOiAiYWdlbnQiLAogICAgICAiaW5pdGlhbF9tYW5hZ2VtZW50IjogIm1hbmFnZW1lbnQiCiAgICB9CiAgfQp9Cg==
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
    team: a
  annotations:
    example.test/owner: b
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
  - name: https
    port: 8501
    targetPort: 8501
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
    team: a
  annotations:
    example.test/internal: 'true'
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  type: LoadBalancer
  selector:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
  ports:
  - name: http
    port: 8500
    targetPort: 8500
    protocol: TCP
  - name: https
    port: 8501
    targetPort: 8501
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
    team: a
  annotations:
    example.test/owner: b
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
  clusterIP: 10.96.0.53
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
    team: a
  annotations:
    example.test/owner: b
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
  - name: https
    port: 8501
    targetPort: 8501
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
    team: a
  annotations:
    example.test/owner: b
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
    team: a
  annotations:
    example.test/owner: b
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
      "log_json": true,
      "data_dir": "/consul/data",
      "bind_addr": "0.0.0.0",
      "client_addr": "0.0.0.0",
      "ports": {
        "http": 8500,
        "dns": 8600,
        "server": 8300,
        "serf_lan": 8301,
        "https": 8501,
        "grpc": 8502
      },
      "retry_join": [
        "consul-server.prod.svc",
        "10.9.0.1"
      ],
      "retry_interval": "500ms",
      "auto_reload_config": true,
      "disable_keyring_file": true,
      "telemetry": {
        "disable_hostname": true,
        "prometheus_retention_time": "1m"
      },
      "recursors": [
        "10.96.0.10"
      ],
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
      "acl": {
        "enabled": true,
        "default_policy": "deny",
        "down_policy": "extend-cache"
      },
      "server": false,
      "leave_on_terminate": false,
      "node_id_from_name": true,
      "node_meta": {
        "rack": "a",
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
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
type: Opaque
data:
  secret.json: ewogICJlbmNyeXB0IjogImEyVjUiLAogICJlbmNyeXB0X2Fsc28iOiBbCiAgICAiYjJ4ayIKICBdLAogICJhY2wiOiB7CiAgICAidG9rZW5zIjogewogICAgICAiYWdlbnQiOiAiYWdlbnQiCiAgICB9CiAgfQp9Cg==
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: consul-server-tls
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: server
    app.kubernetes.io/managed-by: concord-operator
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  secretName: consul-server-tls
  commonName: server.dc1.consul
  dnsNames:
  - server.dc1.consul
  - localhost
  - consul
  - consul.prod
  - consul.prod.svc
  - '*.consul-server.prod.svc'
  ipAddresses:
  - 127.0.0.1
  - ::1
  duration: 2160h
  renewBeforePercentage: 33
  usages:
  - digital signature
  - key encipherment
  - server auth
  - client auth
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: internal
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: consul-client-tls
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: client
    app.kubernetes.io/managed-by: concord-operator
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  secretName: consul-client-tls
  commonName: client.dc1.consul
  dnsNames:
  - client.dc1.consul
  - localhost
  - consul-agent
  - consul-agent.prod
  - consul-agent.prod.svc
  ipAddresses:
  - 127.0.0.1
  - ::1
  duration: 2160h
  renewBeforePercentage: 33
  usages:
  - digital signature
  - key encipherment
  - server auth
  - client auth
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: internal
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
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  maxUnavailable: 2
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
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
spec:
  serviceName: consul-server
  replicas: 5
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
        team: a
      annotations:
        concord.dev/config-hash: 32e19ceaa3977524
        example.test/owner: b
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
        image: registry.test/concord:1.2.3
        imagePullPolicy: Always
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
            cpu: '2'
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
      imagePullSecrets:
      - name: login
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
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
      priorityClassName: high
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
          storage: 20Gi
      storageClassName: fast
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
    team: a
  annotations:
    example.test/owner: b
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
      maxUnavailable: 3
  template:
    metadata:
      labels:
        app.kubernetes.io/name: concord
        app.kubernetes.io/instance: consul
        app.kubernetes.io/component: client
        app.kubernetes.io/managed-by: concord-operator
        team: a
      annotations:
        concord.dev/config-hash: c056ebcd14a2aa76
        example.test/owner: b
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
        image: registry.test/concord:1.2.3
        imagePullPolicy: Always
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
          hostPort: 8500
        - name: dns
          containerPort: 8600
          protocol: UDP
          hostPort: 8600
        - name: dns-tcp
          containerPort: 8600
          protocol: TCP
          hostPort: 8600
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
      imagePullSecrets:
      - name: login
      initContainers:
      - name: give-data
        image: concord:0.1.0
        imagePullPolicy: Always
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
      nodeSelector:
        agents: yes
      tolerations:
      - operator: Exists
---
apiVersion: v1
kind: Service
metadata:
  name: consul-mesh
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: mesh
    app.kubernetes.io/managed-by: concord-operator
    team: a
  annotations:
    example.test/owner: b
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
    app.kubernetes.io/component: mesh
  ports:
  - name: metrics
    port: 9102
    targetPort: 9102
    protocol: TCP
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: consul-mesh
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: mesh
    app.kubernetes.io/managed-by: concord-operator
    team: a
  annotations:
    example.test/owner: b
  namespace: prod
  ownerReferences:
  - apiVersion: concord.dev/v1alpha1
    controller: true
    kind: ConsulCluster
    name: consul
    uid: 2f7c0a52-0000-4000-8000-000000000001
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: consul-mesh
  labels:
    app.kubernetes.io/name: concord
    app.kubernetes.io/instance: consul
    app.kubernetes.io/component: mesh
    app.kubernetes.io/managed-by: concord-operator
    team: a
  annotations:
    example.test/owner: b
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
      app.kubernetes.io/component: mesh
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: concord
        app.kubernetes.io/instance: consul
        app.kubernetes.io/component: mesh
        app.kubernetes.io/managed-by: concord-operator
        team: a
      annotations:
        example.test/owner: b
    spec:
      serviceAccountName: consul-mesh
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostPID: true
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
      - name: helper
        image: registry.test/concord:1.2.3
        imagePullPolicy: Always
        args:
        - connect
        - node-proxy
        - -helper
        - -node-address=$(NODE_ADDRESS)
        - -refuse-plaintext
        - -cluster=prod/consul
        - -cni-bin-dir=/host/cni/bin
        - -cni-net-dir=/host/cni/net.d
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext:
          runAsNonRoot: false
          runAsUser: 0
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
            add:
            - NET_ADMIN
            - SYS_ADMIN
            - SYS_PTRACE
          appArmorProfile:
            type: Unconfined
        volumeMounts:
        - name: sockets
          mountPath: /run/concord
        - name: cni-bin
          mountPath: /host/cni/bin
        - name: cni-net
          mountPath: /host/cni/net.d
        - name: cni-socket
          mountPath: /run/concord-mesh
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
        env:
        - name: NODE_ADDRESS
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        restartPolicy: Always
      containers:
      - name: proxy
        image: registry.test/concord:1.2.3
        imagePullPolicy: Always
        args:
        - connect
        - node-proxy
        - -node=$(NODE_NAME)
        - -metrics-addr=0.0.0.0:9102
        - -login-method=concord-mesh
        - -bearer-token-file=/var/run/secrets/kubernetes.io/serviceaccount/consul
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: sockets
          mountPath: /run/concord
        - name: credentials
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
        env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: CONSUL_HTTP_ADDR
          value: http://consul-agent.prod.svc:8500
        - name: CONCORD_MESH_SERVICE
          value: consul-mesh.prod.svc
        ports:
        - name: metrics
          containerPort: 9102
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /metrics
            port: metrics
          periodSeconds: 2
      volumes:
      - name: sockets
        emptyDir:
          medium: Memory
      - name: credentials
        projected:
          sources:
          - serviceAccountToken:
              path: token
          - configMap:
              name: kube-root-ca.crt
              items:
              - key: ca.crt
                path: ca.crt
          - serviceAccountToken:
              audience: concord/prod/consul
              expirationSeconds: 600
              path: consul
      - name: cni-bin
        hostPath:
          path: /opt/cni/bin
          type: DirectoryOrCreate
      - name: cni-net
        hostPath:
          path: /etc/cni/net.d
          type: DirectoryOrCreate
      - name: cni-socket
        hostPath:
          path: /run/concord-mesh
          type: DirectoryOrCreate
      priorityClassName: system-node-critical
      nodeSelector:
        agents: yes
      tolerations:
      - operator: Exists
      imagePullSecrets:
      - name: login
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
    team: a
  annotations:
    example.test/owner: b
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
    team: a
  annotations:
    example.test/owner: b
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
# must not exist: v1 ConfigMap consul-coredns-snippet
