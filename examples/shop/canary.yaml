# Gives v2 a tenth of the calls.
apiVersion: concord.dev/v1alpha1
kind: ConsulConfigEntry
metadata: {name: api-splitter}
spec:
  cluster: {name: consul, namespace: default}
  kind: service-splitter
  name: api
  entry:
    Splits:
      - {Weight: 90, ServiceSubset: v1}
      - {Weight: 10, ServiceSubset: v2}
