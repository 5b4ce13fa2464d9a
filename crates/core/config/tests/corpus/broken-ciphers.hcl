data_dir = "/var/lib/consul"
tls_cipher_suites = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305, TLS_RSA_WITH_RC4_128_SHA"
tls { https { tls_cipher_suites = "TLS_ECDHE_RSA_WITH_AES_128_GCM" } }
