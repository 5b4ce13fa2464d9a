# Client agent for a Nomad node whose jobs use the service mesh.
data_dir    = "DIR/data"
bind_addr   = "ADDRESS"
client_addr = "ADDRESS"
advertise_addr = "ADDRESS"

retry_join = ["provider=aws tag_key=consul-server tag_value=true region=eu-west-1"]

ports {
  grpc = 8502
}

connect {
  enabled = true
}

acl {
  enabled        = true
  default_policy = "allow"
  tokens {
    agent = "6d1b9c5e-0000-4000-8000-000000000001"
  }
}

telemetry {
  prometheus_retention_time = "24h"
  disable_hostname          = true
}
