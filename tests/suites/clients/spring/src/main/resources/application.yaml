spring:
  application.name: shop
  config.import: "consul:"
  cloud.consul:
    config.watch.delay: 100
    discovery:
      prefer-ip-address: true
      ip-address: ${server.address}
      health-check-interval: 1s
