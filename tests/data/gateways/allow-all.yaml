# The official suite knows no intentions, so its backends in the mesh need this one.
apiVersion: concord.dev/v1alpha1
kind: ConsulIntention
metadata: {name: allow-all}
spec: {cluster: {name: consul}, source: "*", destination: "*", action: allow}
