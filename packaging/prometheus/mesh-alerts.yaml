# Alerting rules for the node proxies of the mesh on Kubernetes, scraped as the job consul-mesh with the label node.
# The operator installs them if the Prometheus operator runs.
groups:
  - name: consul-mesh
    rules:
      - alert: ConsulMeshUnprotected
        expr: >-
          max by (node, reason) (concord_mesh_problem{job="consul-mesh"}) > 0
          or min by (node) (up{job="consul-mesh"}) == 0
          or absent(up{job="consul-mesh"})
          or label_replace(min(concord_mesh_nodes{job="consul-mesh"}) > sum(max by (node) (concord_mesh_pods{job="consul-mesh"} > bool 0)), "reason", "NoProxy", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node proxy does not protect its node, or does not report.
          runbook: docs/reference/mesh-kubernetes.md#status
