# A program on the address of a node. No Service leads to it, so only the catalog knows it.
apiVersion: v1
kind: Pod
metadata: {name: machine, namespace: outside}
spec:
  hostNetwork: true
  containers:
    - {name: echo, image: "concord-test/echo:1", env: [{name: POD_NAME, value: machine}]}
