# The entrance of the shop: a Gateway, its route to web, and the intention for these calls.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: storefront}
spec:
  gatewayClassName: concord
  listeners:
    - {name: http, port: 80, protocol: HTTP}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs:
    - name: storefront
  rules:
    - backendRefs:
        - {name: web, port: 8080}
---
apiVersion: concord.dev/v1alpha1
kind: ConsulIntention
metadata: {name: storefront-to-web}
spec:
  cluster: {name: consul, namespace: default}
  source: storefront
  destination: web
  action: allow
