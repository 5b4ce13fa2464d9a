# Two web servers that respond with the name of their pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
spec:
  replicas: 2
  selector:
    matchLabels: {app: hello}
  template:
    metadata:
      labels: {app: hello}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: hello
          image: busybox:stable
          command: [sh, -c, 'echo "Hello from $HOSTNAME" > /tmp/index.html && exec httpd -f -p 8080 -h /tmp']
          readinessProbe: # becomes the health of the instance
            httpGet: {path: /, port: 8080}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m}
---
apiVersion: v1
kind: Service
metadata:
  name: hello
  annotations:
    concord.dev/service-sync: "true" # see sync.yaml
spec:
  selector: {app: hello}
  ports:
    - port: 8080
