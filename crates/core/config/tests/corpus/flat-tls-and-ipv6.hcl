# The flat `verify_incoming` does not apply to gRPC, and the default bind address follows the advertised one.
data_dir = "/d"
advertise_addr = "fd00::1"
verify_incoming = true
ca_file = "/tls/ca.pem"
cert_file = "/tls/cert.pem"
key_file = "/tls/key.pem"
