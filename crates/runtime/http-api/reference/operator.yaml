title: Servers, snapshots and gossip keys
introduction: |
  These endpoints administer a cluster as a whole. [Server recovery](../../operations/recovery.md) explains when to use them.

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  old=$(consul keygen) new=$(consul keygen)
  consul agent -dev -node=n1 -encrypt="$old" > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->

endpoints:
- name: GET /v1/status/leader
  permission: none
  about: Without a leader, the response is `""`, still with status 200.
  example: |
    $ curl localhost:8500/v1/status/leader
    "127.0.0.1:8300"

- name: GET /v1/status/peers
  permission: none
  about: The list includes voters that are down.
  example: |
    $ curl localhost:8500/v1/status/peers
    [
        "127.0.0.1:8300"
    ]

- name: GET /v1/operator/raft/configuration
  permission: '`operator:read`'
  about: Add `stale` to see the members even while the cluster has no leader.
  example: |
    $ curl localhost:8500/v1/operator/raft/configuration | jq '.Servers[] | {Node, Address, Leader, Voter}'
    {
      "Node": "n1",
      "Address": "127.0.0.1:8300",
      "Leader": true,
      "Voter": true
    }

- name: GET /v1/operator/autopilot/health
  permission: '`operator:read`'
  about: The status is 429 if a server is unhealthy. Before you stop a server, check that `FailureTolerance` is at least 1.
  example: |
    $ curl localhost:8500/v1/operator/autopilot/health | jq '{Healthy, FailureTolerance}'
    {
      "Healthy": true,
      "FailureTolerance": 0
    }

- name: GET /v1/operator/autopilot/state
  permission: '`operator:read`'
  about: The response adds roles and zones to the health information, and has status 200 even if a
    server is unhealthy.
  example: |
    $ curl localhost:8500/v1/operator/autopilot/state | jq '.Servers[] | {Name, Status}'
    {
      "Name": "n1",
      "Status": "leader"
    }

- name: GET /v1/operator/autopilot/configuration
  permission: '`operator:read`'
  example: |
    $ curl localhost:8500/v1/operator/autopilot/configuration | tee autopilot.json
    {
        "CleanupDeadServers": true,
        "LastContactThreshold": "200ms",
        "MaxTrailingLogs": 250,
        "MinQuorum": 0,
        "ServerStabilizationTime": "10s",
        "RedundancyZoneTag": "",
        "DisableUpgradeMigration": false,
        "UpgradeVersionTag": "",
        "CreateIndex": 4,
        "ModifyIndex": 4
    }

- name: PUT /v1/operator/autopilot/configuration
  permission: '`operator:write`'
  about: Omitted fields become zero or false, so read the settings, change them and send all of them back.
  example: |
    $ curl -X PUT localhost:8500/v1/operator/autopilot/configuration \
      -d "$(jq '.ServerStabilizationTime = "0s"' autopilot.json)"
    true

- name: GET /v1/operator/usage
  permission: '`operator:read`'
  response: |-
    an object whose `Usage` has these numbers for each datacenter:

    - `Nodes`, `Services`, `ServiceInstances`: all nodes, service names and instances.
    - `ConnectServiceInstances`: proxies, gateways and native instances, by kind.
    - `BillableServiceInstances`: the instances that belong neither to the servers nor to the mesh.
  example: |
    $ curl localhost:8500/v1/operator/usage | jq '.Usage.dc1 | {Nodes, Services}'
    {
      "Nodes": 1,
      "Services": 1
    }

- name: GET /v1/snapshot
  permission: '`acl:write`'
  about: |-
    With `stale`, the request works without a leader, but the snapshot can miss the latest writes.

    > [!WARNING]
    > A [snapshot](../../operations/snapshots.md) contains all tokens and keys, unencrypted.
  response: a gzip archive with the whole state.
  example: |
    $ curl localhost:8500/v1/snapshot -o backup.snap

- name: PUT /v1/snapshot
  permission: '`acl:write`'
  about: |-
    If the archive is invalid, nothing changes. Access that you have revoked after the snapshot
    [stays revoked](../../operations/snapshots.md#access-after-a-restore), and a restore that would lock
    out running agents gets status 400. The response lists the differences from the snapshot, and is
    empty if there are none. With `dry-run`, the response is the same and nothing changes.

    > [!WARNING]
    > All other writes after the snapshot are lost.
  request: an archive from Concord or Consul.
  example: |
    $ curl -X PUT localhost:8500/v1/snapshot --data-binary @backup.snap

- name: POST /v1/operator/takeover
  permission: '`acl:write`'
  about: Ends the [standby](../../operations/snapshots.md#drills-and-recoveries) of a cluster that has
    restored the snapshot of other servers. Returns `false` if the cluster is not in standby.
  example: |
    $ curl -X POST localhost:8500/v1/operator/takeover
    false

- name: POST /v1/operator/keyring
  permission: '`keyring:write`'
  about: 'This is the first step of a [rotation](../../operations/gossip-encryption.md): all members
    then accept the key. Each step fails if a member does not respond; repeat the failed step before
    you continue.'
  request: an object with the `Key` in base64.
  example: |
    $ curl -X POST localhost:8500/v1/operator/keyring -d '{"Key": "'$new'"}'

- name: PUT /v1/operator/keyring
  permission: '`keyring:write`'
  about: Members then encrypt with this key. The key must already be installed.
  request: an object with the `Key` in base64.
  example: |
    $ curl -X PUT localhost:8500/v1/operator/keyring -d '{"Key": "'$new'"}'

- name: DELETE /v1/operator/keyring
  permission: '`keyring:write`'
  about: The primary key cannot be removed.
  request: an object with the `Key` in base64.
  example: |
    $ curl -X DELETE localhost:8500/v1/operator/keyring -d '{"Key": "'$old'"}'

- name: GET /v1/operator/keyring
  permission: '`keyring:read`'
  response: |-
    a list with one object for each gossip pool:

    - `Datacenter`, `WAN`: the pool. `Segment` is always empty.
    - `NumNodes`: the number of its members.
    - `Keys`, `PrimaryKeys`: for each key, how many members have it, and how many encrypt with it.
  example: |
    $ curl 'localhost:8500/v1/operator/keyring?local-only=true'
    [
        {
            "WAN": false,
            "Datacenter": "dc1",
            "Segment": "",
            "Keys": {
                "Zo7crW...": 1
            },
            "PrimaryKeys": {
                "Zo7crW...": 1
            },
            "NumNodes": 1
        }
    ]

- name: POST /v1/operator/server-secret/rotate
  added: true
  permission: '`operator:write`'
  about: The leader does this every 30 days. Call this endpoint if a
    [server's disk was exposed](../../operations/security.md#the-secret-of-the-servers).
  example: |
    $ curl -X POST localhost:8500/v1/operator/server-secret/rotate

- name: GET /v1/operator/replication
  added: true
  permission: '`operator:read`'
  response: |-
    the `PrimaryDatacenter`, and in `Copies` one object for each kind of replicated data:

    - `Name`, `SourceDatacenter`: the data, such as `acl-tokens` or `kv/PREFIX`, and its origin.
    - `Index`, `LagMs`: the source index that replication has reached, and the lag in milliseconds.
    - `LastSuccess`, `LastError`, `LastErrorMessage`: the times of the last success and the last error, and the cause of that error.
  example: |
    $ curl localhost:8500/v1/operator/replication
    {
        "PrimaryDatacenter": "dc1",
        "Copies": []
    }

- name: POST /v1/operator/replication/accept
  added: true
  permission: '`operator:write`'
  about: |-
    Replication pauses if its source has [lost its data](../../guides/datacenters.md#rebuilt-sources). This request resumes replication.

    > [!WARNING]
    > The request deletes any replicated data that the source no longer has.
  parameters:
    source: Name of the rebuilt datacenter.
  not_run: needs a datacenter that has lost its data
  example: |
    $ curl -X POST 'localhost:8500/v1/operator/replication/accept?source=dc1'

- name: POST /v1/operator/raft/transfer-leader
  permission: '`operator:write`'
  about: The example first adds a second server; repeat the request until that server is a voter.
  parameters:
    id: ID of the new leader; by default, the leader chooses one.
  response: an object with `Success`.
  example: |
    $ consul agent -server -node=n2 -data-dir=n2 -bind=127.0.0.2 -client=127.0.0.2 -encrypt="$new" -retry-join=127.0.0.1 > n2.log &
    $ curl -X POST localhost:8500/v1/operator/raft/transfer-leader
    {
        "Success": true
    }

- name: DELETE /v1/operator/raft/peer
  permission: '`operator:write`'
  about: Use this endpoint for a failed server that autopilot has not removed, and specify either
    `id` or `address`. The request needs a leader, so it cannot repair a cluster that has lost its
    majority. A server that is still running is added again.
  example: |
    $ curl -X DELETE '127.0.0.2:8500/v1/operator/raft/peer?address=127.0.0.1:8300'
