# Cluster of the matrix and the gateways: closed by default, and reachable for machines.
apiVersion: concord.dev/v1alpha1
kind: ConsulCluster
metadata: {name: consul}
spec:
  server: {replicas: 1, network: HostPort}
  networkPolicy: {agents: [{cidr: 0.0.0.0/0}]}
  acl: {enabled: true}
  tls: {http: Both}
  dns: {coreDNS: {mode: Patch}}
  mesh: {enabled: true, plaintext: Refused, envoyImage: $ENVOY_IMAGE}
  # The conformance suite sets the label key2.
  gatewayAPI: {enabled: true, replicas: 1, serviceType: ClusterIP, allowedInfrastructureKeys: [key2]}
