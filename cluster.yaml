# Three servers, a client agent on each node, and names under .consul resolved in every pod.
# Outside of the namespace default, Patch needs a trusted namespace: see docs/operator-permissions.md.
apiVersion: concord.dev/v1alpha1
kind: ConsulCluster
metadata:
  name: consul
spec:
  dns:
    coreDNS:
      mode: Patch # adds a marked block to CoreDNS's configuration and removes it with the cluster
