# One host name at the Gateway for each kind of reference to a destination.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: $SERVICE}
spec:
  parentRefs: [{name: gateway-caller}]
  hostnames: [$SERVICE]
  rules: [{backendRefs: [{name: $SERVICE, namespace: matrix, port: 8080}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: $SERVICE-pods}
spec:
  parentRefs: [{name: gateway-caller}]
  hostnames: [$SERVICE-pods]
  rules: [{backendRefs: [{name: $SERVICE-pods, namespace: matrix, port: 8080}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: $SERVICE-mesh}
spec:
  parentRefs: [{name: gateway-caller}]
  hostnames: [$SERVICE-mesh]
  rules: [{backendRefs: [{group: concord.dev, kind: MeshService, name: $SERVICE}]}]
