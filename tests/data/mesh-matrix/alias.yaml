# Service of the destination on the machine.
apiVersion: v1
kind: Service
metadata: {name: $SERVICE, namespace: matrix}
spec: {type: ExternalName, externalName: $SERVICE.virtual.consul, ports: [{port: 8080}]}
