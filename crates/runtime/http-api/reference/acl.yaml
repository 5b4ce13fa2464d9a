title: ACL tokens, policies and roles
introduction: |
  A *policy* is a set of rules, a *role* groups policies, and a *token* grants both to its holder. The [guide](../../guides/acl.md) explains the rules. If ACLs are disabled, these endpoints return status 401.

  An update replaces the whole object, so send the fields that you want to keep. In Concord, you can add `?dry-run` to a request that changes a policy, role or token to [preview its effect](../../guides/acl.md#previewing-a-change).

  The examples build on each other and use the following setup. Give the agent a moment to start:

  ```sh
  consul agent -dev -node=n1 -hcl='acl { enabled = true default_policy = "deny" }' > agent.log &
  ```
  <!-- run: curl localhost:8500/v1/agent/ready -->
parameters:
  '{id}': UUID of the object; for a token, its `AccessorID`.
  '{name}': Name of the object.
  policy: Returns only objects linked to the policy with this ID.
  role: Returns only tokens linked to the role with this ID.
  authmethod: Returns only tokens that this auth method has created.
  servicename: Returns only tokens with a service identity for this service.

endpoints:
- name: PUT /v1/acl/bootstrap
  permission: none
  about: Bootstrapping only works once. Later requests get status 403, with the index that you need
    for a [reset](../../guides/acl.md#bootstrapping).
  request: optionally, an object with a UUID of your choice as `BootstrapSecret`.
  example: |
    $ secret=$(curl -X PUT localhost:8500/v1/acl/bootstrap | jq -r .SecretID)
    $ auth="X-Consul-Token: $secret"

- name: PUT /v1/acl/policy
  permission: '`acl:write`'
  about: The policy has no effect until you link it to a token or role.
  example: |
    $ policy=$(curl -H "$auth" -X PUT localhost:8500/v1/acl/policy \
      -d '{"Name": "web", "Rules": "key_prefix \"web/\" { policy = \"read\" }"}' | jq -r .ID)

- name: PUT /v1/acl/policy/{id}
  permission: '`acl:write`'
  about: The new rules apply to all tokens linked to the policy.
  example: |
    $ curl -H "$auth" -X PUT localhost:8500/v1/acl/policy/$policy \
      -d '{"Name": "web", "Rules": "key_prefix \"web/\" { policy = \"write\" }"}'
    {
        "ID": "913bf374-...",
        "Name": "web",
        "Description": "",
        "Rules": "key_prefix \"web/\" { policy = \"write\" }",
        "Hash": "Qaz142...",
        "CreateIndex": 13,
        "ModifyIndex": 14
    }

- name: GET /v1/acl/policy/{id}
  permission: '`acl:read`'
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/policy/$policy | jq -r .Rules
    key_prefix "web/" { policy = "write" }

- name: GET /v1/acl/policy/name/{name}
  permission: '`acl:read`'
  about: An unknown name gets status 404.
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/policy/name/web | jq -r .Rules
    key_prefix "web/" { policy = "write" }

- name: GET /v1/acl/policies
  permission: '`acl:read`'
  about: The list omits each policy's rules.
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/policies | jq 'map(.Name) | sort'
    [
      "builtin/global-read-only",
      "global-management",
      "web"
    ]

- name: PUT /v1/acl/role
  permission: '`acl:write`'
  about: With a role, you can later change the policies of many tokens in one place.
  example: |
    $ role=$(curl -H "$auth" -X PUT localhost:8500/v1/acl/role \
      -d '{"Name": "frontend", "Policies": [{"Name": "web"}]}' | jq -r .ID)

- name: PUT /v1/acl/role/{id}
  permission: '`acl:write`'
  example: |
    $ curl -H "$auth" -X PUT localhost:8500/v1/acl/role/$role -d '{
      "Name": "frontend", "Policies": [{"Name": "web"}], "ServiceIdentities": [{"ServiceName": "web"}]
    }' | jq .Name
    "frontend"

- name: GET /v1/acl/role/{id}
  permission: '`acl:read`'
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/role/$role | jq -c .ServiceIdentities
    [{"ServiceName":"web"}]

- name: GET /v1/acl/role/name/{name}
  permission: '`acl:read`'
  about: An unknown name gets status 404.
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/role/name/frontend | jq '.Policies[].Name'
    "web"

- name: GET /v1/acl/roles
  permission: '`acl:read`'
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/roles | jq '.[].Name'
    "frontend"

- name: PUT /v1/acl/token
  permission: '`acl:write`'
  about: 'Give the `SecretID` to the application. The `AccessorID` is not secret: it identifies the
    token in logs and in later requests.'
  example: |
    $ curl -H "$auth" -X PUT localhost:8500/v1/acl/token \
      -d '{"Description": "web", "Roles": [{"Name": "frontend"}]}' | tee token.json
    {
        "AccessorID": "623534e0-...",
        "SecretID": "276e1414-...",
        "Description": "web",
        "Roles": [
            {
                "ID": "3ea2a4f3-...",
                "Name": "frontend"
            }
        ],
        "Local": false,
        "CreateTime": "2026-12-31T...",
        "Hash": "V/IKxw...",
        "CreateIndex": 17,
        "ModifyIndex": 17
    }
    $ id=$(jq -r .AccessorID token.json) web=$(jq -r .SecretID token.json)

- name: GET /v1/acl/token/self
  permission: any valid token
  about: Use this endpoint to test a token. An unknown token gets status 403.
  example: |
    $ curl localhost:8500/v1/acl/token/self -H "X-Consul-Token: $web" | jq .Description
    "web"

- name: GET /v1/acl/explain
  added: true
  permission: none
  about: Use this endpoint when a request is denied, or if a list is unexpectedly empty. The
    resource `key_prefix` asks about all keys that begin with the name.
  example: |
    $ curl 'localhost:8500/v1/acl/explain?resource=key&name=db/password&access=read' -H "X-Consul-Token: $web"
    {
        "Allowed": false,
        "Rule": null,
        "Policy": null,
        "MinimalRule": "key \"db/password\" { policy = \"read\" }",
        "AccessorID": "623534e0-..."
    }

- name: PUT /v1/acl/token/{id}
  permission: '`acl:write`'
  about: The secret stays the same, so you do not have to update the applications that use the
    token.
  example: |
    $ curl -H "$auth" -X PUT localhost:8500/v1/acl/token/$id \
      -d '{"Description": "shop", "Policies": [{"Name": "web"}]}' | jq .Description
    "shop"

- name: GET /v1/acl/token/{id}
  permission: '`acl:read`; the secret is hidden without `acl:write`'
  about: As in Consul, an unknown ID gets status 403.
  example: |
    $ curl -H "$auth" "localhost:8500/v1/acl/token/$id?expanded" | jq -r '.ExpandedPolicies[].Rules'
    key_prefix "web/" { policy = "write" }

- name: PUT /v1/acl/token/{id}/clone
  permission: '`acl:write`'
  about: The copy has the same permissions and a new secret. To rotate a token, distribute the copy
    and then delete the original.
  request: optionally, an object with the `Description` of the copy.
  example: |
    $ curl -H "$auth" -X PUT localhost:8500/v1/acl/token/$id/clone \
      -d '{"Description": "shop, rotated"}' | jq .Description
    "shop, rotated"

- name: GET /v1/acl/tokens
  permission: '`acl:read`; secrets are hidden without `acl:write`'
  about: You can use only one filter at a time.
  parameters:
    limit: Returns at most this many tokens, sorted by their accessor ID.
    after: Starts the list after this accessor ID.
  example: |
    $ curl -H "$auth" "localhost:8500/v1/acl/tokens?policy=$policy" | jq 'map(.Description) | sort'
    [
      "shop",
      "shop, rotated"
    ]

- name: PUT /v1/agent/token/{kind}
  permission: '`agent:write`'
  about: The token takes effect immediately. It also applies after a restart, until its setting in
    the configuration changes.
  parameters:
    '{kind}': '`agent`, `default`, `dns`, `replication`, `config_file_service_registration` or `agent_recovery`, as in [`acl.tokens`](../configuration.md#access-control).'
  request: an object with the secret as `Token`.
  example: |
    $ dns=$(curl -H "$auth" -X PUT localhost:8500/v1/acl/token \
      -d '{"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}' | jq .SecretID)
    $ curl -H "$auth" -X PUT localhost:8500/v1/agent/token/dns -d '{"Token": '$dns'}'

- name: DELETE /v1/acl/token/{id}
  permission: '`acl:write`'
  about: Servers reject the token immediately; client agents and other datacenters
    [can take longer](../acl.md#revocation).
  example: |
    $ curl -H "$auth" -X DELETE localhost:8500/v1/acl/token/$id
    true

- name: DELETE /v1/acl/role/{id}
  permission: '`acl:write`'
  about: Tokens linked to the role stay valid, but lose the role's rules.
  example: |
    $ curl -H "$auth" -X DELETE localhost:8500/v1/acl/role/$role
    true

- name: DELETE /v1/acl/policy/{id}
  permission: '`acl:write`'
  about: Tokens and roles linked to the policy lose its rules, including its `deny` rules.
  example: |
    $ curl -H "$auth" -X DELETE localhost:8500/v1/acl/policy/$policy
    true

- name: GET /v1/acl/templated-policies
  permission: '`acl:read`'
  about: Templates provide the rules for common tasks, so that you do not have to write them.
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/templated-policies | jq keys
    [
      "builtin/api-gateway",
      "builtin/dns",
      "builtin/node",
      "builtin/nomad-client",
      "builtin/nomad-server",
      "builtin/service",
      "builtin/workload-identity"
    ]

- name: GET /v1/acl/templated-policy/name/{name}
  permission: '`acl:read`'
  example: |
    $ curl -H "$auth" localhost:8500/v1/acl/templated-policy/name/builtin/node | jq -r .Template
    node "{{.Name}}" { policy = "write" }
    service_prefix "" { policy = "read" }

- name: POST /v1/acl/templated-policy/preview/{name}
  permission: '`acl:read`'
  about: The policy is not stored.
  example: |
    $ curl -H "$auth" -X POST localhost:8500/v1/acl/templated-policy/preview/builtin/node \
      -d '{"Name": "n1"}' | jq -r .Rules
    node "n1" { policy = "write" }
    service_prefix "" { policy = "read" }

- name: GET /v1/acl/replication
  permission: none
  about: If creating or deleting a token has no effect in a secondary datacenter, check that
    datacenter's status.
  response: |-
    an object with these fields:

    - `Enabled`, `Running`: whether this datacenter replicates ACLs, from `SourceDatacenter`.
    - `ReplicationType`: `policies` for policies and roles, or `tokens` if global tokens are included.
    - `ReplicatedIndex`, `ReplicatedRoleIndex`, `ReplicatedTokenIndex`: the source index up to which policies, roles and tokens have been replicated.
    - `LastSuccess`, `LastError`, `LastErrorMessage`: the times of the last success and the last error, and the cause of that error.
  example: |
    $ curl localhost:8500/v1/acl/replication | jq .Enabled
    false
