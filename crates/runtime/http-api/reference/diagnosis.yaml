title: History and diagnosis
introduction: |
  These endpoints answer the first questions of an incident: what is wrong, what has changed, and who causes the load. The pages on [diagnosis](../../operations/diagnosis.md) and the [history](../../operations/history.md) have the matching commands.

  The examples build on each other. They start from this setup, in which the agent needs a moment to start:

  ```sh
  consul agent -dev -node=n1 > agent.log & sleep 2
  curl -X PUT localhost:8500/v1/agent/service/register -d '{"Name": "web", "Port": 8080, "Check": {"TTL": "1m"}}'
  ```
  <!-- run: curl localhost:8500/v1/health/node/n1 | grep serfHealth -->

endpoints:
- name: GET /v1/operator/diagnosis
  added: true
  permission: '`operator:read`'
  about: 'Read `Status` for the result: a problem of the cluster does not make the request fail.'
  example: |
    $ curl localhost:8500/v1/operator/diagnosis | jq -c keys
    ["Agent","Findings","Status"]

- name: GET /v1/agent/dns/{name}
  added: true
  permission: '`service:read` and `node:read`; rows that the token cannot read are omitted'
  about: Send it to the agent that answers your DNS queries, because its settings and its token for DNS decide.
  parameters:
    '{name}': DNS name, or just the name of a service.
  example: |
    $ curl localhost:8500/v1/agent/dns/web | jq '.Instances[] | {Node, excluded: (.Exclusions != [])}'
    {
      "Node": "n1",
      "excluded": true
    }

- name: GET /v1/agent/connect/call
  added: true
  permission: '`service:read` for both services and their proxies, and `node:read`; what the token cannot read is `unknown`'
  about: Without `method`, `path` and `header`, it covers all requests. It sends no request to the destination.
  parameters:
    source: Name of the calling service or gateway.
  example: |
    $ curl 'localhost:8500/v1/agent/connect/call?source=web&destination=db' | jq -r '.Findings[0].Cause'
    web is registered, but has no proxy in the mesh

- name: GET /v1/history
  added: true
  permission: read access to each object, and `operator:read` to see the callers; other entries are omitted
  about: The newest entry comes first. It works without a leader. If the history is disabled, the status is 404.
  parameters:
    name: Returns only the changes of this object, such as a key, the ID of an instance, or `KIND/NAME` of a config entry.
    recurse: Treats `name` as a prefix.
    service: Returns only the changes of this service, with its instances, sidecars, checks, intentions and config entries.
    node: Returns only the changes of this node, its instances and its checks.
    before: Returns older entries; pass `Next` of the previous page.
    after: Returns newer entries, the oldest first; pass an `ID`, or `End` of the previous page.
    limit: Largest number of entries; 100 by default, at most 1,000.
  example: |
    $ curl -X PUT localhost:8500/v1/kv/color -d blue
    true
    $ curl 'localhost:8500/v1/history?kind=key&name=color' | jq '.Entries[] | {Kind, Name, Change}'
    {
      "Kind": "key",
      "Name": "color",
      "Change": "created"
    }

- name: GET /v1/operator/top
  added: true
  permission: '`operator:read`'
  about: Use it to find the program behind an [overload](../limits.md#overload).
  parameters:
    limit: Largest number of callers; 10 by default.
  example: |
    $ curl 'localhost:8500/v1/operator/top?sort=watches' | jq '{WindowSeconds, Agents}'
    {
      "WindowSeconds": 30,
      "Agents": [
        "n1"
      ]
    }
