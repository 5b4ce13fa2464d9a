# The calls that the shop needs. All others stay denied.
apiVersion: concord.dev/v1alpha1
kind: ConsulIntention
metadata: {name: web-to-api}
spec:
  cluster: {name: consul, namespace: default}
  source: web
  destination: api
  action: allow
---
apiVersion: concord.dev/v1alpha1
kind: ConsulIntention
metadata: {name: api-to-db}
spec:
  cluster: {name: consul, namespace: default}
  source: api
  destination: db
  action: allow
