title: Services and checks of an agent
introduction: |
  Applications register with the agent on their machine. The agent runs their [health checks](../../guides/health.md), and keeps the catalog up to date.
  These endpoints only know the instances of that agent, so send later requests to the same one, unless the servers have [shared registrations](../../guides/agentless.md). To find instances in the whole cluster, use the [health endpoints](health.md).

  The examples build on each other. They start from this setup, in which the agent needs a moment to start:

  ```sh
  consul agent -dev -node=n1 > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->
parameters:
  '{id}': ID of the instance, or of the check in paths with `/check/`.
  format: '`text` returns only the status.'

endpoints:
- name: PUT /v1/agent/service/register
  permission: '`service:write` for the service, and for the destination of a proxy'
  about: The agent stores the definition, so it survives a restart. Registering the same ID again updates the instance. Unless you name
    them, its checks get the ID `service:ID`, or `service:ID:1` and so on if there are several.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/service/register -d '{
      "Name": "web", "ID": "web-1", "Port": 8080, "Tags": ["v1"],
      "Check": {"TTL": "10m", "Status": "passing"}
    }'

- name: GET /v1/agent/services
  permission: '`service:read`; other instances are omitted'
  about: The keys of the response are the IDs of the instances.
  example: |
    $ curl localhost:8500/v1/agent/services
    {
        "web-1": {
            "ID": "web-1",
            "Service": "web",
            "Tags": [
                "v1"
            ],
            "Meta": {},
            "Port": 8080,
            "Address": "",
            "Weights": {
                "Passing": 1,
                "Warning": 1
            },
            "EnableTagOverride": false,
            "Datacenter": "dc1"
        }
    }

- name: GET /v1/agent/service/{id}
  permission: '`service:read`'
  about: Proxies use it to follow their own definition. It blocks on a `hash` instead of an index, because local data has no Raft index.
    For a proxy or gateway, the response includes the settings from `proxy-defaults` and `service-defaults`. The agent caches them;
    if it has none and no server answers, the request fails. An unknown ID gets status 404.
  example: |
    $ curl localhost:8500/v1/agent/service/web-1 | jq '{Service, Port}'
    {
      "Service": "web",
      "Port": 8080
    }

- name: GET /v1/agent/health/service/id/{id}
  permission: '`service:read`'
  about: A load balancer can use this URL as its health check. Maintenance mode also gives 503, and an unknown ID 404.
  response: an object with the worst status as `AggregatedStatus`, the instance as `Service`, and its `Checks` together with the checks
    of the node.
  example: |
    $ curl 'localhost:8500/v1/agent/health/service/id/web-1?format=text'
    passing

- name: GET /v1/agent/health/service/name/{name}
  permission: '`service:read`'
  about: The worst instance decides the status code.
  parameters:
    '{name}': Name of the service.
  response: a list with `AggregatedStatus`, `Service` and `Checks` for each instance.
  example: |
    $ curl localhost:8500/v1/agent/health/service/name/web | jq '.[].AggregatedStatus'
    "passing"

- name: PUT /v1/agent/service/maintenance/{id}
  permission: '`service:write`'
  about: '[Maintenance mode](../../guides/maintenance.md) adds a critical check, which takes the instance out of DNS until you switch
    it off.'
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/service/maintenance/web-1?enable=true&reason=upgrade'
    $ curl -X PUT 'localhost:8500/v1/agent/service/maintenance/web-1?enable=false'

- name: PUT /v1/agent/check/register
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: 'A check without a `ServiceID` belongs to the node: while it is critical, all services of the node count as unhealthy.'
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/register \
      -d '{"ID": "queue", "Name": "Queue length", "ServiceID": "web-1", "TTL": "10m"}'

- name: PUT /v1/agent/check/pass/{id}
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: This is the heartbeat of an application, and restarts the TTL. If it gets status 404, register again.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/pass/queue

- name: PUT /v1/agent/check/warn/{id}
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: It restarts the TTL. By default, the instance stays in DNS.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/check/warn/queue?note=growing'

- name: PUT /v1/agent/check/fail/{id}
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: The instance leaves DNS without waiting for the TTL.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/check/fail/queue?note=full'

- name: PUT /v1/agent/check/update/{id}
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: Use this form if the output is too long for a URL.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/update/queue -d '{"Status": "passing", "Output": "3 jobs wait"}'

- name: GET /v1/agent/checks
  permission: '`node:read`, and `service:read` for checks of services; other checks are omitted'
  about: It has their latest output. The catalog gets a new output up to `check_update_interval` later, unless the status changes too, or it is the first failure of a probe.
  example: |
    $ curl localhost:8500/v1/agent/checks | jq '.queue | {Status, Output}'
    {
      "Status": "passing",
      "Output": "3 jobs wait"
    }

- name: PUT /v1/agent/check/deregister/{id}
  permission: '`service:write` for its service, or `node:write` for a check of the node'
  about: Sessions that depend on the check end.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/deregister/queue

- name: PUT /v1/agent/service/deregister/{id}
  permission: '`service:write`'
  about: Its checks and its sidecar are removed too. A service from a configuration file returns at the next reload, unless you remove
    it there.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/service/deregister/web-1
