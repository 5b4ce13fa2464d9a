# Three servers, a client agent on each node, and names under .consul resolved in every pod.
# Outside of the namespace default, Patch needs a trusted namespace: see docs/reference/operator-permissions.md.
# For production, start from examples/production.yaml instead.
apiVersion: concord.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: consul
spec:
  acl:
    enabled: true
    onlyIfNew: true # ACLs cannot be turned off again, so an existing cluster without them refuses this file
    anonymous: Applications # discovery, registration, keys and sessions need no token; administration does
  tls:
    http: Both # HTTP on port 8500; the operator and backups use HTTPS on port 8501
  dns:
    coreDNS:
      mode: Patch # adds a marked block to CoreDNS's configuration and removes it with the cluster
