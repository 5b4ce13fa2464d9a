datacenter       = "dc1"
server           = true
bootstrap_expect = 1
data_dir         = "DIR/data"
bind_addr        = "ADDRESS"
client_addr      = "ADDRESS"

auto_reload_config = true

ports {
  http     = 8500
  https    = 8501
  grpc_tls = 8503
}

tls {
  defaults {
    ca_file         = "DIR/ca.pem"
    cert_file       = "DIR/cert.pem"
    key_file        = "DIR/key.pem"
    verify_incoming = true
    verify_outgoing = true
    tls_min_version = "TLSv1_2"
  }
  internal_rpc {
    verify_server_hostname = true
  }
  https {
    verify_incoming = false
  }
  grpc {
    verify_incoming = false
    use_auto_cert   = false
  }
}

acl {
  enabled        = true
  default_policy = "deny"
  tokens {
    initial_management = "6d1b9c5e-0000-4000-8000-000000000001"
    agent_recovery     = "6d1b9c5e-0000-4000-8000-000000000001"
  }
}
