title: Catalog
introduction: |
  The catalog lists all nodes and service instances of a datacenter, whether they are healthy or not. To find instances that you can call, use the [health endpoints](health.md).

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  consul agent -dev -node=n1 > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->
parameters:
  '{service}': Name of the service.
  '{node}': Name of the node.
added_parameters:
- limit
- after

endpoints:
- name: PUT /v1/catalog/register
  parameters:
    node-meta: '**Concord only.** `KEY:VALUE` that is added to `NodeMeta`; can be repeated.'
  permission: '`node:write` to create or change the node, and `service:write` for the service'
  about: |-
    Use this endpoint for machines without an agent, such as a managed database. Checks that you register here are not run, unless you enable [external checks](../../guides/agentless.md#external-nodes). A registration that changes nothing causes no Raft write, so you can repeat it often.

    > [!WARNING]
    > An agent owns its node's catalog entries. It removes any service that you add to that node through the catalog, and restores any service that you remove. [Register services with the agent](agent-services.md) instead.
  example: |
    $ curl -X PUT localhost:8500/v1/catalog/register -d '{
      "Node": "db-host", "Address": "10.0.0.9",
      "Service": {"Service": "db", "Port": 5432, "Tags": ["primary"], "Connect": {"Native": true}}
    }'
    true

- name: GET /v1/catalog/datacenters
  permission: none
  about: This endpoint works without a leader.
  example: |
    $ curl localhost:8500/v1/catalog/datacenters
    [
        "dc1"
    ]

- name: GET /v1/catalog/nodes
  permission: '`node:read`; nodes that the token cannot read are omitted'
  example: |
    $ curl localhost:8500/v1/catalog/nodes | jq -c '.[] | {Node, Address}'
    {"Node":"db-host","Address":"10.0.0.9"}
    {"Node":"n1","Address":"127.0.0.1"}

- name: GET /v1/catalog/services
  permission: '`service:read`; services that the token cannot read are omitted'
  about: Each service is listed with the tags of all its instances. The `consul` service represents
    the servers.
  example: |
    $ curl localhost:8500/v1/catalog/services
    {
        "consul": [],
        "db": [
            "primary"
        ]
    }

- name: GET /v1/catalog/service/{service}
  permission: '`service:read` and `node:read`; rows that the token cannot read are omitted'
  about: Connect to `ServiceAddress`, or to `Address` if that is empty. For an unknown service, the
    list is empty.
  example: |
    $ curl 'localhost:8500/v1/catalog/service/db?tag=primary' | jq '.[] | {Node, Address, ServiceAddress, ServicePort}'
    {
      "Node": "db-host",
      "Address": "10.0.0.9",
      "ServiceAddress": "",
      "ServicePort": 5432
    }

- name: GET /v1/catalog/connect/{service}
  permission: '`service:read` and `node:read`; rows that the token cannot read are omitted'
  about: These are the service's sidecar proxies, native instances and terminating gateways.
  example: |
    $ curl localhost:8500/v1/catalog/connect/db | jq -c '.[] | {Address, ServicePort}'
    {"Address":"10.0.0.9","ServicePort":5432}

- name: GET /v1/catalog/node/{node}
  permission: '`service:read` and `node:read`; rows that the token cannot read are omitted'
  about: For an unknown node, the response is `null` with status 200.
  example: |
    $ curl localhost:8500/v1/catalog/node/db-host | jq .Services.db.Port
    5432

- name: GET /v1/catalog/node-services/{node}
  permission: '`service:read` and `node:read`; rows that the token cannot read are omitted'
  response: an object with the `Node` and the list `Services`, in the formats of [NodeServices](#nodeservices).
  example: |
    $ curl localhost:8500/v1/catalog/node-services/db-host | jq '.Services[].Service'
    "db"

- name: GET /v1/catalog/gateway-services/{gateway}
  permission: '`service:read` for the gateway and the services'
  about: The list comes from the gateway's `ingress-gateway` or `terminating-gateway` entry, with
    wildcards expanded.
  parameters:
    '{gateway}': Service name of the gateway.
  example: |
    $ curl -X PUT localhost:8500/v1/config \
      -d '{"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}]}'
    true
    $ curl localhost:8500/v1/catalog/gateway-services/exit | jq '.[].Service.Name'
    "db"

- name: PUT /v1/catalog/deregister
  permission: '`node:write`, or `service:write` for an instance or its check'
  about: If you specify only `Node`, the node is removed with all its services, checks and sessions.
  example: |
    $ curl -X PUT localhost:8500/v1/catalog/deregister -d '{"Node": "db-host", "ServiceID": "db"}'
    true
