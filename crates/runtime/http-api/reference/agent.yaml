title: Agent
introduction: |
  These endpoints inspect and control only the agent that receives the request. ACL rules for `agent` refer to that agent's node name. [Services and checks](agent-services.md) have their own page.

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  consul agent -dev -node=n1 -hcl='enable_debug = true' > agent.log &
  consul agent -node=n2 -data-dir=n2 -bind=127.0.0.2 -client=127.0.0.2 > n2.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->
parameters:
  wan: With `true`, uses the WAN pool, which contains the servers of all datacenters. Omit it for
    the local pool.

endpoints:
- name: GET /v1/agent/self
  permission: '`agent:read`. The `registration` rule together with `node:read` grants access to
    everything except `DebugConfig`'
  about: Client libraries use this endpoint to get the node and datacenter names.
  response: |-
    an object with these fields:

    - `Config`: `NodeName`, `NodeID`, `Datacenter`, `PrimaryDatacenter`, `Version`, and whether the agent is a `Server`.
    - `DebugConfig`: the effective settings, without secrets.
    - `Member`, `Coord`, `Meta`: the agent's gossip member record, network coordinate and node metadata.
    - `Stats`: the counters that `consul info` prints.
    - `xDS`: the gRPC ports, and the supported versions of Envoy.
  example: |
    $ curl localhost:8500/v1/agent/self | jq '.Config | {NodeName, Datacenter, Server}'
    {
      "NodeName": "n1",
      "Datacenter": "dc1",
      "Server": true
    }

- name: GET /v1/agent/version
  permission: none
  about: This endpoint does not depend on the servers, which makes it a good liveness probe.
  response: an object whose `HumanVersion` is the version of Consul's API that the agent follows, with its `BuildDate`. `SHA` and `FIPS`
    are empty.
  example: |
    $ curl localhost:8500/v1/agent/version | jq .HumanVersion
    "2.0.0"

- name: GET /v1/agent/ready
  added: true
  permission: none
  about: Use it as a [readiness probe](../../operations/recovery.md#readiness).
  parameters:
    stale: Reports the agent as ready even without a leader, as long as stale reads work.
  response: status 200 with `ready`, or 503 with the reason.
  example: |
    $ curl localhost:8500/v1/agent/ready
    ready

- name: PUT /v1/agent/cut-off
  added: true
  permission: '`agent:write`'
  about: The Kubernetes operator sends this request to an isolated server, which cannot detect by
    itself that the other servers still work.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/cut-off

- name: PUT /v1/agent/join/{address}
  permission: '`agent:write`'
  about: The agent only needs one member's address to discover all the others. It tries to join only
    once; for a permanent setup, use `retry_join`.
  parameters:
    '{address}': Host of a member, optionally with its gossip port.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/join/127.0.0.2

- name: GET /v1/agent/members
  permission: '`node:read`; members that the token cannot read are omitted'
  about: The list comes from the agent's own gossip state, so it is available without a leader and
    can briefly differ between agents.
  example: |
    $ curl localhost:8500/v1/agent/members | jq -c 'sort_by(.Name)[] | {Name, Addr, Status}'
    {"Name":"n1","Addr":"127.0.0.1","Status":1}
    {"Name":"n2","Addr":"127.0.0.2","Status":1}

- name: PUT /v1/agent/leave
  permission: '`agent:write`'
  about: The node and its services are removed from the catalog, and its sessions end. A server also gives up its vote.
    If it cannot, the status is 500 and the server keeps running.
  example: |
    $ curl -X PUT 127.0.0.2:8500/v1/agent/leave

- name: PUT /v1/agent/force-leave/{node}
  permission: '`operator:write`'
  about: Use this endpoint for a machine that will not return, which otherwise stays listed for 72
    hours. An agent that is still running rejoins.
  parameters:
    '{node}': Name of the member; in the WAN pool `NODE.DATACENTER`.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/force-leave/n2?prune'

- name: PUT /v1/agent/maintenance
  parameters:
    node: '**Concord only.** Name of the agent that the request is meant for. Any other agent
      answers with status 409, for example behind a load balancer.'
  permission: '`node:write`'
  about: '[Maintenance mode](../../guides/maintenance.md) takes all services on the node out of DNS
    until you turn maintenance mode off.'
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/maintenance?enable=true&reason=reboot'
    $ curl -X PUT 'localhost:8500/v1/agent/maintenance?enable=false'

- name: PUT /v1/agent/reload
  permission: '`agent:write`'
  about: This applies services, checks and the other [reloadable settings](../configuration.md). If
    the files are invalid, the response has status 500 and lists the errors. If all settings are in
    force, it has no body. Otherwise, its status is still 200, and its body names the settings that
    need a restart, as in `{"NeedsRestart":[{"Key":"acl.default_policy","ProtectsAccess":true}]}`.
  example: |
    $ curl -X PUT localhost:8500/v1/agent/reload

- name: GET /v1/agent/metrics
  permission: '`agent:read`'
  about: '[Metrics](../metrics.md) describes each metric.'
  parameters:
    format: '`prometheus` returns the Prometheus text format. That output is empty until you set
      `telemetry.prometheus_retention_time`.'
  response: the `Gauges`, `Counters` and `Samples` (timings) of the interval that began at `Timestamp`, each with its `Name` and `Labels`.
  example: |
    $ curl localhost:8500/v1/agent/metrics | jq -c keys
    ["Counters","Gauges","Points","Samples","Timestamp"]

- name: GET /v1/agent/metrics/stream
  permission: '`agent:read`'
  response: one line of JSON every ten seconds, in the format above, until you disconnect.
  example: |
    $ curl localhost:8500/v1/agent/metrics/stream -N > metrics.jsonl &

- name: GET /v1/agent/monitor
  permission: '`agent:read`'
  about: You can request a more verbose level than the agent uses for its own log.
  response: new log lines, until you disconnect.
  example: |
    $ curl 'localhost:8500/v1/agent/monitor?loglevel=debug' -N > debug.log &

- name: PUT /v1/agent/log-level
  added: true
  permission: '`agent:write`'
  about: The next reload or restart restores the configured level.
  response: an object with the new `Level`.
  example: |
    $ curl -X PUT 'localhost:8500/v1/agent/log-level?level=warn'
    {
        "Level": "WARN"
    }

- name: GET /v1/agent/log-level
  added: true
  permission: '`agent:read`'
  response: an object with the current `Level`.
  example: |
    $ curl localhost:8500/v1/agent/log-level
    {
        "Level": "WARN"
    }

- name: GET /v1/agent/host
  permission: '`operator:read`'
  about: '`consul debug` adds this to its archive.'
  response: the `Memory`, `CPU`, `Disk` and operating system (`Host`) of the machine, with the `CollectionTime` and any `Errors`.
  example: |
    $ curl localhost:8500/v1/agent/host | jq -c keys
    ["CPU","CollectionTime","Disk","Errors","Host","Memory"]

- name: GET /debug/pprof/{profile}
  permission: '`operator:read`; without ACLs, the setting `enable_debug`'
  about: Unlike in Consul, profiles have no call stacks.
  parameters:
    '{profile}': '`profile` for CPU time by thread, `heap` for memory by mapping, or `cmdline`.'
    seconds: Duration of a CPU profile; 30 by default.
  response: a file for `go tool pprof`; text for `cmdline`.
  example: |
    $ curl localhost:8500/debug/pprof/heap -o heap.pprof

- name: GET /v1/openapi.json
  added: true
  permission: none
  about: Use it to [generate a client](../openapi.md).
  response: an OpenAPI 3.1 document.
  example: |
    $ curl localhost:8500/v1/openapi.json | jq .info.title
    "Concord"
