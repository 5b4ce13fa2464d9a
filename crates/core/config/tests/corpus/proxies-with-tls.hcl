# A client agent that serves Envoy proxies with TLS. They have no certificate of the agents, so only RPC requires one.
data_dir = "/d"
verify_incoming_rpc = true
ports { grpc_tls = 8503 }
tls {
  defaults { ca_file = "/ca.pem" cert_file = "/agent.pem" key_file = "/agent.key" }
}
