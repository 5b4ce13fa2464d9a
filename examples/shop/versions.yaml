# Names the versions of api, and sends all calls to v1.
apiVersion: concord.dev/v1alpha1
kind: ConsulConfigEntry
metadata: {name: api-defaults}
spec:
  cluster: {name: consul, namespace: default}
  kind: service-defaults
  name: api
  entry:
    Protocol: http # splitters and routers need it
---
apiVersion: concord.dev/v1alpha1
kind: ConsulConfigEntry
metadata: {name: api-resolver}
spec:
  cluster: {name: consul, namespace: default}
  kind: service-resolver
  name: api
  entry:
    DefaultSubset: v1
    Subsets:
      v1: {Filter: Service.Meta.version == v1}
      v2: {Filter: Service.Meta.version == v2}
