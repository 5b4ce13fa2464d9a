datacenter  = "europe-west1"
data_dir    = "DIR/data"
bind_addr   = "ADDRESS"
client_addr = "ADDRESS"
retry_join  = ["provider=gce project_name=example tag_value=consul-server zone_pattern=europe-west1-.*"]
retry_join_wan = []

cache {
  entry_fetch_max_burst = 42
  entry_fetch_rate      = 0.333
}

rpc {
  enable_streaming = true
}

services = [
  {
    name = "payments"
    port = 9090
    connect = {
      sidecar_service = {
        proxy = {
          upstreams = [{ destination_name = "ledger", local_bind_port = 5000 }]
          transparent_proxy = { outbound_listener_port = 15001 }
        }
      }
    }
  }
]
