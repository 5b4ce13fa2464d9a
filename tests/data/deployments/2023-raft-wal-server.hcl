server           = true
bootstrap_expect = 1
data_dir         = "DIR/data"
bind_addr        = "ADDRESS"
client_addr      = "ADDRESS"
server_rejoin_age_max = "168h"

raft_logstore {
  backend           = "wal"
  disable_log_cache = true
  verification {
    enabled  = true
    interval = "60s"
  }
  wal {
    segment_size_mb = 64
  }
}

limits {
  http_max_conns_per_client = 500
  rpc_client_timeout        = "60s"
  request_limits {
    mode       = "permissive"
    read_rate  = 500
    write_rate = 200
  }
}

dns_config {
  recursor_strategy = "random"
}

xds {
  update_max_per_second = 250
}
