# Client agent beside a Vault server that stores its data in Consul.
server     = false
datacenter = "dc1"
node_name  = "vault-1"
data_dir   = "DIR/data"
bind_addr  = "ADDRESS"
client_addr = "ADDRESS"

retry_join = ["ADDRESS"]

log_level     = "DEBUG"
enable_syslog = false

acl_enforce_version_8 = true

service {
  id                  = "vault:ADDRESS:8200"
  name                = "vault"
  port                = 8200
  tags                = ["standby"]
  enable_tag_override = true

  check {
    CheckID       = "vault:ADDRESS:8200:vault-sealed-check"
    Name          = "Vault Sealed Status"
    HTTP          = "https://ADDRESS:8200/v1/sys/health?standbyok=true"
    TLSSkipVerify = true
    Interval      = "10s"
  }
}
