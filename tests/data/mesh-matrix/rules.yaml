# The columns of cells.txt. Each destination has the versions v1 and v2; `standby` is a further service.
#
# entries:  config entries of each destination, by kind. They are added to those of the first rule.
# outcomes: meaning of each word in the column.
#   answers: all results of the calls, by path. `failed` is a refused connection or a status of 5xx.
#   status:  text in the condition Effective of an entry, which begins with `True: ` or `False: `.
- name: none
  entries:
    service-defaults: {Protocol: http}
    service-resolver:
      Subsets: &subsets
        v1: {Filter: Service.Meta.version == v1}
        v2: {Filter: Service.Meta.version == v2}
    service-intentions:
      Sources:
        - {Name: plain-caller, Action: allow}
        - {Name: envoy-caller, Action: allow}
        - {Name: machine-caller, Action: allow}
        - {Name: traefik, Action: allow}
        - {Name: gateway-caller, Action: allow}
  outcomes:
    "yes": {answers: {/: [v1, v2]}, status: {service-defaults: "True: "}}
    closed: &closed {answers: {/: [failed]}}

- name: denial
  entries:
    service-intentions:
      Sources:
        - {Name: plain-caller, Action: deny}
        - {Name: envoy-caller, Action: deny}
        - {Name: machine-caller, Action: deny}
        - {Name: traefik, Action: deny}
        - {Name: gateway-caller, Action: deny}
  outcomes:
    reset: {answers: {/: [failed]}, status: {service-intentions: "True: "}}
    "403": {answers: {/: ["403"]}, status: {service-intentions: "True: "}}
    closed: *closed

- name: HTTP intention
  entries:
    service-intentions:
      Sources:
        - Name: plain-caller
          Permissions: &permissions
            - {Action: deny, HTTP: {PathPrefix: /special}}
            - {Action: allow, HTTP: {PathPrefix: /}}
        - {Name: envoy-caller, Permissions: *permissions}
        - {Name: machine-caller, Permissions: *permissions}
        - {Name: traefik, Permissions: *permissions}
        - {Name: gateway-caller, Permissions: *permissions}
  outcomes:
    "yes": {answers: {/: [v1, v2], /special: ["403"]}, status: {service-intentions: "True: "}}
    denies all: {answers: {/: [failed], /special: [failed]}, status: {service-intentions: "False: pods of $SERVICE without Envoy deny"}}
    closed: *closed

- name: split
  entries:
    service-splitter:
      Splits: [{Weight: 50, ServiceSubset: v2}, {Weight: 50, Service: standby}]
  outcomes:
    "yes": {answers: {/: [standby, v2]}}
    direct: {answers: {/: [v1, v2]}, status: {service-splitter: single pods}}
    closed: *closed

- name: route
  entries:
    service-router:
      Routes: [{Match: {HTTP: {PathPrefix: /special}}, Destination: {ServiceSubset: v2}}]
  outcomes:
    "yes": {answers: {/: [v1, v2], /special: [v2]}}
    needs Envoy: {answers: {/special: [v1, v2]}, status: {service-router: $CALLER}}
    direct: {answers: {/special: [v1, v2]}, status: {service-router: single pods}}
    closed: *closed

- name: failover
  unhealthy: true
  entries:
    service-resolver: {Subsets: *subsets, Failover: {"*": {Service: standby}}}
  outcomes:
    "yes": {answers: {/: [standby]}}
    direct: {answers: {/: [v1, v2]}, status: {service-resolver: single pods}}
    no address: {answers: {/: [failed]}, or: {/: ["404"]}, status: {service-resolver: single pods}}
    closed: *closed

# All calls of a cell share one connection.
- name: gRPC
  connection: Grpc
  entries:
    service-defaults: {Protocol: grpc}
  outcomes:
    "yes": {answers: {/: [v1, v2]}}
    needs Envoy: {answers: {/: [v1]}, or: {/: [v2]}, status: {service-defaults: $CALLER}}
    direct: {answers: {/: [v1]}, or: {/: [v2]}, status: {service-defaults: single pods}}
    closed: *closed
