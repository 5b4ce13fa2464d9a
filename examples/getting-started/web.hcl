# An instance of the service `web`. It is healthy while the URL responds with a status of 2xx.
service {
  name = "web"
  port = 8080

  check {
    http     = "http://127.0.0.1:8080/"
    interval = "2s"
  }
}
