# Registers the pods of each Service in this namespace that has the annotation concord.dev/service-sync: "true".
apiVersion: concord.dev/v1alpha1
kind: ConsulCatalogSync
metadata:
  name: annotated
spec:
  cluster: {name: consul}
  toConsul:
    enabled: true
    services: Annotated
