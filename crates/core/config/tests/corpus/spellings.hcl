DataDir = "/d"
bind_addr = "10.0.0.5"
retry_join = "10.0.0.1"
ports { http = "8501" }
DNSConfig { AllowStale = "false" }
ACL = [{ Enabled = "true", DefaultPolicy = "deny" }]
service {
  name = "web"
  port = "80"
  tags = "blue"
  check {
    http = "http://localhost/"
    interval = "10s"
    header { Accept = "text/plain" }
  }
}
