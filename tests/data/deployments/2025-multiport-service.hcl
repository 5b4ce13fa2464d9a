data_dir    = "DIR/data"
bind_addr   = "ADDRESS"
client_addr = "ADDRESS"

service {
  name = "shop"
  ports = [
    { name = "http", port = 8080, default = true },
    { name = "metrics", port = 9102 }
  ]
  locality {
    region = "eu"
    zone   = "eu-1"
  }
  checks = [
    { name = "unit", os_service = "shop.service", interval = "30s" },
    { name = "port", tcp = "ADDRESS:8080", interval = "10s" }
  ]
}
