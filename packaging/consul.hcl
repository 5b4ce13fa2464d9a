# Configuration of the agent. It reads all .hcl and .json files in this directory; `consul validate /etc/consul.d` checks them.
data_dir = "/var/lib/consul"

# Addresses of other agents.
# retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]

# On the three or five servers:
# server           = true
# bootstrap_expect = 3

# Needed if the machine has several private addresses.
# bind_addr = "10.0.0.1"
