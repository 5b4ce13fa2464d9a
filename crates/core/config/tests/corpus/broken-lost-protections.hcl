data_dir = "/d"
partition = "p"
acl { msp_disable_bootstrap = true }
service { name = "a" namespace = "team" partition = "default" }
