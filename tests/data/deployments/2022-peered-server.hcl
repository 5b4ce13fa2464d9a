datacenter       = "dc1"
server           = true
bootstrap_expect = 1
data_dir         = "DIR/data"
bind_addr        = "ADDRESS"
client_addr      = "ADDRESS"
addresses {
  grpc_tls = "ADDRESS"
}
ports {
  grpc     = 8502
  grpc_tls = 8503
}
peering {
  enabled = true
}
connect {
  enabled = true
}
config_entries {
  bootstrap = [
    {
      kind = "proxy-defaults"
      name = "global"
      config {
        protocol = "http"
      }
    }
  ]
}
