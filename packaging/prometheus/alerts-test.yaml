# Run by `cargo xtask alerts`. Each test compares all alerts that fire.
rule_files: [alerts.yaml]
tests:
  - name: a healthy cluster, also during an election
    interval: 30s
    input_series:
      - {series: 'up{job="consul-servers",instance="a"}', values: 1+0x240}
      - {series: 'consul_server_isLeader{job="consul-servers",instance="a"}', values: 1+0x238 0 0}
      - {series: 'consul_autopilot_healthy{job="consul-servers",instance="a"}', values: 1+0x240}
      - {series: 'consul_agent_tls_cert_expiry{job="consul-servers",instance="a"}', values: 700000+0x240}
      - {series: 'consul_state_bytes{job="consul-servers",instance="a"}', values: 79+0x240}
      - {series: 'consul_admission_rejected{job="consul-servers",instance="a",class="background"}', values: 0+1x240}
      - {series: 'consul_state_quota_bytes{job="consul-servers",instance="a"}', values: 100+0x240}
      - {series: 'consul_raft_storage_full{job="consul-servers",instance="a"}', values: 0+0x240}
      - {series: 'consul_raft_storage_damaged{job="consul-servers",instance="a"}', values: 1+0x240}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h, exp_samples: []}
  - name: everything fails
    interval: 30s
    input_series:
      - {series: 'up{job="consul-servers",instance="b"}', values: 0+0x240}
      - {series: 'consul_server_isLeader{job="consul-servers",instance="a"}', values: 0+0x240}
      - {series: 'consul_autopilot_healthy{job="consul-servers",instance="a"}', values: 0+0x240}
      - {series: 'consul_agent_tls_cert_expiry{job="consul-servers",instance="a"}', values: 600000+0x240}
      - {series: 'consul_state_bytes{job="consul-servers",instance="a"}', values: 81+0x240}
      - {series: 'consul_admission_rejected{job="consul-servers",instance="a",class="watch"}', values: 0+1x240}
      - {series: 'consul_state_quota_bytes{job="consul-servers",instance="a"}', values: 100+0x240}
      - {series: 'consul_raft_storage_full{job="consul-servers",instance="a"}', values: 1+0x240}
      - {series: 'consul_raft_storage_damaged{job="consul-servers",instance="a"}', values: _x200 1+0x40}
      - {series: 'consul_raft_state_diverged{job="consul-servers",instance="a"}', values: 1+0x240}
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="ConsulNoLeader"}', value: 1}
          - {labels: '{alertname="ConsulServerDown"}', value: 1}
          - {labels: '{alertname="ConsulServersUnhealthy"}', value: 1}
          - {labels: '{alertname="ConsulCertificateExpires"}', value: 1}
          - {labels: '{alertname="ConsulStateDiverged"}', value: 1}
          - {labels: '{alertname="ConsulDiskFull"}', value: 1}
          - {labels: '{alertname="ConsulStorageDamaged"}', value: 1}
          - {labels: '{alertname="ConsulStateQuota"}', value: 1}
          - {labels: '{alertname="ConsulOverloaded"}', value: 1}
