# Services of a destination with pods.
apiVersion: v1
kind: Service
metadata:
  name: $SERVICE
  namespace: matrix
  annotations: {traefik.ingress.kubernetes.io/service.nativelb: "true"}
spec: {selector: {app: $SERVICE}, ports: [{port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: $SERVICE-pods, namespace: matrix}
spec: {clusterIP: None, selector: {app: $SERVICE}, ports: [{port: 8080}]}
