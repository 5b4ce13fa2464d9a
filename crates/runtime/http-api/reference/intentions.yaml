title: Intentions
introduction: |
  An intention allows or denies calls from one service of the [mesh](../../guides/mesh.md) to another. The most specific matching intention applies; if none matches, the default policy applies.
  These endpoints edit individual sources in the `service-intentions` [config entries](config.md). Prefer the `exact` endpoints; the ID-based endpoints exist for older clients.

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  consul agent -dev -node=n1 > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->
parameters:
  '{id}': UUID of the intention.
  source: Name of the calling service.

endpoints:
- name: PUT /v1/connect/intentions/exact
  permission: '`intentions:write` for the destination'
  about: Either name can be `*`. Set `Action` to allow or deny connections, or `Permissions` to
    allow or deny individual HTTP requests.
  example: |
    $ curl -X PUT 'localhost:8500/v1/connect/intentions/exact?source=web&destination=db' -d '{"Action": "deny"}'
    true

- name: GET /v1/connect/intentions/exact
  permission: '`intentions:read` for the source or the destination'
  about: 'Wildcards are not evaluated: without an intention for exactly these names, the status is 404.'
  example: |
    $ curl 'localhost:8500/v1/connect/intentions/exact?source=web&destination=db' | jq '{Action, Precedence}'
    {
      "Action": "deny",
      "Precedence": 9
    }

- name: GET /v1/connect/intentions/check
  permission: '`service:read` for the destination'
  about: The result takes into account wildcards and the default policy. An intention with
    `Permissions` counts as a denial, because there is no request to examine.
  response: an object with the boolean `Allowed`.
  example: |
    $ curl 'localhost:8500/v1/connect/intentions/check?source=web&destination=db'
    {
        "Allowed": false
    }

- name: GET /v1/connect/intentions/match
  permission: '`intentions:read` for each name'
  about: The lists include wildcards, and are sorted by precedence.
  parameters:
    name: Name of a service; can be repeated.
  example: |
    $ curl 'localhost:8500/v1/connect/intentions/match?by=destination&name=db' | jq -c '.db[] | {SourceName, Action}'
    {"SourceName":"web","Action":"deny"}

- name: GET /v1/connect/intentions
  permission: '`intentions:read` for the source or the destination; intentions that the token cannot
    read are omitted'
  example: |
    $ curl localhost:8500/v1/connect/intentions | jq -c '.[] | {SourceName, DestinationName, Action}'
    {"SourceName":"web","DestinationName":"db","Action":"deny"}

- name: POST /v1/agent/connect/authorize
  permission: '`service:write` for the target'
  about: A native service calls this endpoint for each new connection. The endpoint only evaluates
    intentions, so verify the certificate first.
  example: |
    $ curl -X POST localhost:8500/v1/agent/connect/authorize -d '{
      "Target": "db", "ClientCertURI": "spiffe://example.consul/ns/default/dc/dc1/svc/web"
    }' | jq .Authorized
    false

- name: DELETE /v1/connect/intentions/exact
  permission: '`intentions:write` for the destination'
  about: A wildcard intention or the default policy then applies.
    [Open connections](../mesh.md#intentions) that lose access end.
  example: |
    $ curl -X DELETE 'localhost:8500/v1/connect/intentions/exact?source=web&destination=db'
    true

- name: POST /v1/connect/intentions
  permission: '`intentions:write` for the destination'
  about: The request fails if an intention between the two services already exists.
  example: |
    $ id=$(curl -X POST localhost:8500/v1/connect/intentions \
      -d '{"SourceName": "web", "DestinationName": "api", "Action": "allow"}' | jq -r .ID)

- name: PUT /v1/connect/intentions/{id}
  permission: '`intentions:write` for the destination'
  example: |
    $ curl -X PUT localhost:8500/v1/connect/intentions/$id \
      -d '{"SourceName": "web", "DestinationName": "api", "Action": "deny"}'
    {
        "ID": "c51c571f-..."
    }

- name: GET /v1/connect/intentions/{id}
  permission: '`intentions:read` for the source or the destination'
  example: |
    $ curl localhost:8500/v1/connect/intentions/$id | jq .Action
    "deny"

- name: DELETE /v1/connect/intentions/{id}
  permission: '`intentions:write` for the destination'
  example: |
    $ curl -X DELETE localhost:8500/v1/connect/intentions/$id
    true
