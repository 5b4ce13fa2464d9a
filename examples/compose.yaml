# Three servers for development, without ACLs or encryption. Build the image first: docker build -t concord:0.1.0 .
name: concord

x-server: &server
  image: concord:0.1.0
  command: agent -server -bootstrap-expect=3 -retry-join=server-1 -retry-join=server-2 -retry-join=server-3 -client=0.0.0.0 -ui

services:
  server-1:
    <<: *server
    hostname: server-1
    volumes: ["server-1:/consul/data"]
    ports:
      - "127.0.0.1:8500:8500" # HTTP API and web UI
      - "127.0.0.1:8600:8600/udp" # DNS
      - "127.0.0.1:8600:8600/tcp"
  server-2:
    <<: *server
    hostname: server-2
    volumes: ["server-2:/consul/data"]
  server-3:
    <<: *server
    hostname: server-3
    volumes: ["server-3:/consul/data"]

volumes:
  server-1:
  server-2:
  server-3:
