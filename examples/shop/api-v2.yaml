# The next version of api. It has a bug: its price is wrong.
apiVersion: apps/v1
kind: Deployment
metadata: {name: api-v2}
spec:
  selector:
    matchLabels: {app: api, version: v2}
  template:
    metadata:
      labels: {app: api, version: v2}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: api
          image: busybox:stable
          workingDir: /tmp
          command: [sh, -ec]
          args:
            - |
              mkdir -p cgi-bin
              cat > cgi-bin/index.cgi <<'EOF'
              #!/bin/sh
              printf 'Content-Type: text/plain\r\n\r\n'
              item=`wget -q -O - http://db:8080` && echo "api v2: $item costs 400" || echo "db is unreachable"
              EOF
              chmod +x cgi-bin/index.cgi
              exec httpd -f -p 8080
          ports:
            - containerPort: 8080
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 3
          resources:
            requests: {cpu: 20m}
