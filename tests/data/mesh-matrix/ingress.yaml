# One host name at the ingress controller for each address of a destination.
apiVersion: v1
kind: Service
metadata: {name: $SERVICE-service, namespace: matrix}
spec: {type: ExternalName, externalName: $SERVICE.service.consul, ports: [{port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: $SERVICE-virtual, namespace: matrix}
spec: {type: ExternalName, externalName: $SERVICE.virtual.consul, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: $SERVICE, namespace: matrix}
spec:
  ingressClassName: traefik
  rules:
    - host: $SERVICE
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $SERVICE, port: {number: 8080}}}}]}
    - host: $SERVICE-pods
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $SERVICE-pods, port: {number: 8080}}}}]}
    - host: $SERVICE.service.consul
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $SERVICE-service, port: {number: 8080}}}}]}
    - host: $SERVICE.virtual.consul
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $SERVICE-virtual, port: {number: 8080}}}}]}
