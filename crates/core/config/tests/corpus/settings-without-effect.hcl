data_dir = "/d"
ports { grpc = 8502 grpc_tls = 8503 }
addresses { grpc = "10.0.0.5" }
segments = [{ name = "a" }]
locality { region = "r" zone = "z" }
retry_join = ["provider=vsphere category_name=x", "provider=aws tag_kye=x"]
connect { proxy { allow_managed_root = true } }
service { name = "a" connect { proxy {} } }
