title: Services and checks of an agent
introduction: |
  Applications register with the agent on their machine. The agent runs their [health checks](../../guides/health.md), and keeps the catalog up to date.
  These endpoints only cover the instances registered with that agent, so send later requests to the same agent, unless the servers use [shared registrations](../../guides/agentless.md). To find instances in the whole cluster, use the [health endpoints](health.md).

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  consul agent -dev -node=n1 > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->
parameters:
  '{id}': ID of the instance, or of the check in paths with `/check/`.
  format: '`text` returns only the status.'
added_parameters:
- address

endpoints:
- name: PUT /v1/agent/service/register
  permission: '`service:write` for the service, and for the destination of a proxy'
  about: The agent stores the definition, so it survives a restart. Registering the same ID again
    updates the instance. Unless you specify check IDs, the instance's checks get the ID
    `service:ID`, or `service:ID:1` and so on if there are several.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/service/register -d '{
      "Name": "web", "ID": "web-1", "Port": 8080, "Tags": ["v1"],
      "Check": {"TTL": "10m", "Status": "passing"}
    }'

- name: GET /v1/agent/services
  permission: '`service:read`; instances that the token cannot read are omitted'
  about: The response is keyed by instance ID.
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
  about: Proxies use this endpoint to watch their own definition. It blocks on a `hash` instead of
    an index, because local data has no Raft index. For a proxy or gateway, the response includes
    the settings from `proxy-defaults` and `service-defaults`. The agent caches these settings; if
    it has no cached copy and no server answers, the request fails. An unknown ID gets status 404.
  example: |
    $ curl localhost:8500/v1/agent/service/web-1 | jq '{Service, Port}'
    {
      "Service": "web",
      "Port": 8080
    }

- name: GET /v1/agent/health/service/id/{id}
  permission: '`service:read`'
  about: A load balancer can use this URL as its health check. An instance in maintenance mode also
    gets status 503, and an unknown ID gets 404.
  response: an object with the worst status as `AggregatedStatus`, the instance as `Service`, and
    its `Checks` together with the node's checks.
  example: |
    $ curl 'localhost:8500/v1/agent/health/service/id/web-1?format=text'
    passing

- name: GET /v1/agent/health/service/name/{name}
  permission: '`service:read`'
  about: The least healthy instance determines the status code.
  parameters:
    '{name}': Name of the service.
  response: a list with `AggregatedStatus`, `Service` and `Checks` for each instance.
  example: |
    $ curl localhost:8500/v1/agent/health/service/name/web | jq '.[].AggregatedStatus'
    "passing"

- name: PUT /v1/agent/service/maintenance/{id}
  parameters:
    node: '**Concord only.** Name of the agent that the request is meant for. Any other agent
      answers with status 409, for example behind a load balancer.'
  permission: '`service:write`'
  about: '[Maintenance mode](../../guides/maintenance.md) adds a critical check, which takes the
    instance out of DNS until you turn maintenance mode off.'
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/service/maintenance/web-1?enable=true&reason=upgrade'
    $ curl -X PUT 'localhost:8500/v1/agent/service/maintenance/web-1?enable=false'

- name: PUT /v1/agent/check/register
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: 'A check without a `ServiceID` belongs to the node: while it is critical, all services on
    the node count as unhealthy.'
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/register \
      -d '{"ID": "queue", "Name": "Queue length", "ServiceID": "web-1", "TTL": "10m"}'

- name: PUT /v1/agent/check/pass/{id}
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: This request is the application's heartbeat, and resets the TTL. If the response has status
    404, register again.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/pass/queue

- name: PUT /v1/agent/check/warn/{id}
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: This also resets the TTL. By default, the instance stays in DNS.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/check/warn/queue?note=growing'

- name: PUT /v1/agent/check/fail/{id}
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: The instance is removed from DNS without waiting for the TTL to expire.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/check/fail/queue?note=full'

- name: PUT /v1/agent/check/update/{id}
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: Use this form if the output is too long for a URL.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/update/queue -d '{"Status": "passing", "Output": "3 jobs wait"}'

- name: GET /v1/agent/checks
  permission: '`node:read`, and `service:read` for checks of services; checks that the token cannot
    read are omitted'
  about: The response contains each check's latest output. New output can take up to
    `check_update_interval` to reach the catalog, unless the status changes too or the output comes
    from a probe's first failure.
  example: |
    $ curl localhost:8500/v1/agent/checks | jq '.queue | {Status, Output}'
    {
      "Status": "passing",
      "Output": "3 jobs wait"
    }

- name: PUT /v1/agent/check/deregister/{id}
  permission: '`service:write` for the check''s service, or `node:write` for a node check'
  about: This ends any sessions that depend on the check.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/check/deregister/queue

- name: PUT /v1/agent/service/deregister/{id}
  parameters:
    node: '**Concord only.** Name of the agent that the request is meant for. Any other agent
      answers with status 409, for example behind a load balancer.'
  permission: '`service:write`'
  about: Its checks and its sidecar are removed too. A service from a configuration file is
    registered again at the next reload, unless you remove it from the file.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/service/deregister/web-1
