# Run by `cargo xtask alerts`.
rule_files: [mesh-alerts.yaml]
tests:
  - name: a rollout in which the new proxy waits for a minute
    interval: 30s
    input_series:
      - {series: 'up{job="consul-mesh",node="a",pod="old"}', values: 1+0x12 0 0 stale}
      - {series: 'up{job="consul-mesh",node="a",pod="new"}', values: _x10 0 0 0 1+0x60}
      - {series: 'concord_mesh_problem{job="consul-mesh",node="a",pod="old",reason="ProxyOutdated"}', values: 0+0x10 1 1 stale}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
  - name: a missing plugin and a silent node
    interval: 30s
    input_series:
      - {series: 'up{job="consul-mesh",node="a"}', values: 1+0x60}
      - {series: 'up{job="consul-mesh",node="b"}', values: 0+0x60}
      - {series: 'concord_mesh_problem{job="consul-mesh",node="a",reason="PluginMissing"}', values: 1+0x60}
    promql_expr_test:
      - expr: count by (node, reason) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{node="a",reason="PluginMissing"}', value: 1}
          - {labels: '{node="b"}', value: 1}
  - name: the only node with pods loses its proxy
    interval: 30s
    input_series:
      - {series: 'up{job="consul-mesh",node="empty"}', values: 1+0x60}
      - {series: 'concord_mesh_nodes{job="consul-mesh",node="empty"}', values: 1+0x60}
      - {series: 'concord_mesh_pods{job="consul-mesh",node="empty",state="protected"}', values: 0+0x60}
      - {series: 'concord_mesh_pods{job="consul-mesh",node="a",state="protected"}', values: 4+0x20 stale}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
      - expr: count by (reason) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{reason="NoProxy"}', value: 1}]
