# A key that the operator writes, and restores if it is changed.
apiVersion: concord.dev/v1alpha1
kind: ConsulKV
metadata:
  name: color
spec:
  cluster: {name: consul}
  key: hello/color
  value: blue
