server           = true
bootstrap_expect = 3
data_dir         = "DIR/data"
bind_addr        = "ADDRESS"
client_addr      = "ADDRESS"
license_path     = "DIR/consul.hclic"
partition        = "default"
read_replica     = false

segments = [
  { name = "alpha", bind = "ADDRESS", advertise = "ADDRESS", port = 8303 }
]

audit {
  enabled = true
  sink "file" {
    type               = "file"
    format             = "json"
    path               = "DIR/audit.json"
    delivery_guarantee = "best-effort"
    rotate_duration    = "24h"
    rotate_max_files   = 15
  }
}

reporting {
  license {
    enabled = false
  }
}

snapshot_agent {
  snapshot {
    interval = "1h"
  }
}
