data_dir = "/d"
bind_addr = "10.0.0.5"
acl { enabled = true }
Acl { enabled = false }
service {
  name = "web"
  enable_tag_override = false
  EnableTagOverride = true
}
