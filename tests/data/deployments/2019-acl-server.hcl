datacenter         = "dc1"
primary_datacenter = "dc1"
data_dir           = "DIR/data"
server             = true
bootstrap_expect   = 3
bind_addr          = "ADDRESS"
client_addr        = "ADDRESS"
encrypt            = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="
retry_join         = ["ADDRESS"]

ca_file                = "DIR/ca.pem"
cert_file              = "DIR/cert.pem"
key_file               = "DIR/key.pem"
verify_incoming        = true
verify_outgoing        = true
verify_server_hostname = true

tls_prefer_server_cipher_suites = true

acl {
  enabled                  = true
  default_policy           = "deny"
  down_policy              = "extend-cache"
  enable_token_persistence = true
  tokens {
    master       = "6d1b9c5e-0000-4000-8000-000000000001"
    agent_master = "6d1b9c5e-0000-4000-8000-000000000001"
  }
}
