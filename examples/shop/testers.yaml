# Sends requests with the header `x-canary: yes` to v2. Only callers with Envoy follow it.
apiVersion: concord.dev/v1alpha1
kind: ConsulConfigEntry
metadata: {name: api-router}
spec:
  cluster: {name: consul, namespace: default}
  kind: service-router
  name: api
  entry:
    Routes:
      - Match: {HTTP: {Header: [{Name: x-canary, Exact: "yes"}]}}
        Destination: {ServiceSubset: v2}
