# An echo server. It responds with the name of its pod, waits for `?delay=`, and has a WebSocket at /ws.
apiVersion: apps/v1
kind: Deployment
metadata: {name: $NAME, namespace: $NAMESPACE}
spec:
  selector:
    matchLabels: {app: $NAME}
  template:
    metadata:
      labels: {app: $NAME}
      annotations: $ANNOTATIONS
    spec:
      containers:
        - name: echo
          image: concord-test/echo:1
          env: [{name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          ports: [{containerPort: 3000}]
          readinessProbe: {httpGet: {path: /health, port: 3000}, periodSeconds: 2, timeoutSeconds: 20}
          # The server exits at once on SIGTERM, before any load balancer can know.
          lifecycle: {preStop: {sleep: {seconds: 15}}}
          resources: {requests: {cpu: 50m}}
---
apiVersion: v1
kind: Service
metadata: {name: $NAME, namespace: $NAMESPACE}
spec: {selector: {app: $NAME}, ports: [{port: 8080, targetPort: 3000}]}
