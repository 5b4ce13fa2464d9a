# Settings that all three servers share. The package's consul.hcl sets the data directory.
server           = true
bootstrap_expect = 3 # elect the first leader when three servers have joined

ui_config {
  enabled = true
}

# Agents encrypt their connections, and only accept certificates of your authority.
tls {
  internal_rpc {
    ca_file                = "/etc/consul.d/tls/consul-agent-ca.pem"
    cert_file              = "/etc/consul.d/tls/server.pem"
    key_file               = "/etc/consul.d/tls/server-key.pem"
    verify_incoming        = true
    verify_outgoing        = true
    verify_server_hostname = true
  }
}

# Requests can only do what their token allows.
acl {
  enabled        = true
  default_policy = "deny"
}
