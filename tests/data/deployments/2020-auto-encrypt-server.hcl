server           = true
bootstrap_expect = 3
data_dir         = "DIR/data"
bind_addr        = "ADDRESS"
client_addr      = "SECOND"
addresses {
  http  = "ADDRESS"
  https = "ADDRESS"
  dns   = "ADDRESS"
  grpc  = "ADDRESS"
}
ports {
  https = 8501
  grpc  = 8502
}
verify_incoming_rpc    = true
verify_outgoing        = true
verify_server_hostname = true
ca_file                = "DIR/ca.pem"
cert_file              = "DIR/cert.pem"
key_file               = "DIR/key.pem"
auto_encrypt {
  allow_tls = true
}
