# A cluster for production; docs/operations/production.md explains each choice. It needs three nodes.
# Outside of the namespace default, Patch needs a trusted namespace: see docs/reference/operator-permissions.md.
apiVersion: concord.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: consul
spec:
  server:
    replicas: 3
    spread: Required
  acl:
    enabled: true
    defaultPolicy: deny
    anonymous: None
    dnsToken: {} # lookups can find all nodes and services
  tls:
    http: Only
    minVersion: TLSv1_3
  networkPolicy:
    enabled: true # only agents reach RPC and gossip; add `clients` to restrict the API too
  metrics:
    monitor: Auto # a ServiceMonitor and alerts, if the Prometheus operator is installed
  dns:
    coreDNS:
      mode: Patch
---
# This volume ends with the namespace. To survive that, use store.s3: see docs/guides/operator-resources.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: consul-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: concord.dev/v1alpha1
kind: ConsulBackupSchedule
metadata:
  name: hourly
spec:
  cluster: {name: consul}
  schedule: "@hourly"
  keep: 48
  store:
    volume: {claim: consul-backups}
