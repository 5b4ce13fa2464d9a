# The Gateway is in the namespace of the cluster, whose routes can name any service of the mesh.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: gateway-caller}
spec: {gatewayClassName: concord, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: ReferenceGrant
metadata: {name: routes, namespace: matrix}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default}]
  to: [{group: "", kind: Service}]
